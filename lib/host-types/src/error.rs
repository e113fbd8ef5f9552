//! The error format of all APIs.

use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::string::String;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::fault::Fault;

/// An API error: the cause, advice, and whether to retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiError {
    /// The error category. It is stable, and meant for programs.
    pub code: Code,
    /// The specific error code, which `slipway explain` describes. Absent if only the category is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub fault: Option<Fault>,
    /// A human-readable description, in lower case without a final period.
    pub message: String,
    /// A suggested next step, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Whether the same request may succeed later. The field name is Flynn's.
    #[serde(default, rename = "retry")]
    pub retryable: bool,
    /// Machine-readable details, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<Box<ErrorDetail>>,
}

/// Machine-readable details of an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErrorDetail {
    /// The field with the invalid value.
    pub field: String,
    /// For `consent_required`, the consequences of the request.
    #[serde(skip_serializing_if = "alloc::vec::Vec::is_empty")]
    pub harms: alloc::vec::Vec<crate::harm::Harm>,
    /// The value of the header `Slipway-Consent` that accepts them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub consent: String,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident = $text:literal, $status:literal;)*) => {
        /// The category of an API error. Each has a fixed name and HTTP status.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
        pub enum Code {
            $($(#[$doc])* #[serde(rename = $text)] $variant,)*
        }

        impl Code {
            /// Every code, in the order of the catalogue.
            pub const ALL: &'static [Code] = &[$(Code::$variant,)*];

            /// The code's name in JSON.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Code::$variant => $text,)* }
            }

            /// The HTTP status of the error response.
            #[must_use]
            pub fn status(self) -> u16 {
                match self { $(Code::$variant => $status,)* }
            }
        }
    };
}

codes! {
    /// No object has this name or id.
    NotFound = "not_found", 404;
    /// The path is not an API endpoint.
    NoSuchEndpoint = "no_such_endpoint", 404;
    /// The endpoint does not support this method.
    MethodNotAllowed = "method_not_allowed", 405;
    /// The object already exists.
    ObjectExists = "object_exists", 409;
    /// The request conflicts with the object's state or with a concurrent change.
    Conflict = "conflict", 409;
    /// A precondition of the request is not met.
    PreconditionFailed = "precondition_failed", 412;
    /// The body is not the expected JSON.
    Syntax = "syntax_error", 400;
    /// A field has an invalid value.
    Validation = "validation_error", 400;
    /// The body is too large.
    TooLarge = "request_body_too_big", 400;
    /// The caller is not authenticated.
    Unauthorized = "unauthorized", 401;
    /// The caller lacks permission.
    Forbidden = "forbidden", 403;
    /// Too many requests are active or queued.
    RateLimited = "ratelimited", 429;
    /// A platform service is unreachable or not ready.
    Unavailable = "service_unavailable", 503;
    /// The operation timed out.
    Timeout = "timeout", 504;
    /// The store has no leader.
    StoreUnavailable = "store_unavailable", 503;
    /// The store's disk is full.
    StoreDiskFull = "store_disk_full", 507;
    /// The host has too little free disk space.
    DiskFull = "disk_full", 507;
    /// No host can run the job.
    NoCapacity = "no_capacity", 503;
    /// The job could not be started.
    StartFailed = "start_failed", 500;
    /// A layer could not be downloaded, unpacked or built.
    LayerFailed = "layer_failed", 500;
    /// A value is encrypted with a key that is not available.
    SecretKeyMissing = "secret_key_missing", 503;
    /// A value cannot be decrypted: it was modified, or belongs to another app.
    SecretDamaged = "secret_damaged", 500;
    /// No buildpack detected the app's language.
    NoBuildpack = "no_buildpack", 400;
    /// The buildpack's compile step failed.
    BuildFailed = "build_failed", 400;
    /// The Procfile is invalid or lacks a required process type.
    Procfile = "procfile_invalid", 400;
    /// The repository, slug or file exceeds its size limit.
    OverLimit = "over_limit", 413;
    /// The image registry is unreachable or returned an unexpected response.
    RegistryFailed = "registry_failed", 502;
    /// The image is corrupt, built for another platform, or has forbidden content.
    ImageInvalid = "image_invalid", 400;
    /// The deployment failed and was rolled back.
    DeployFailed = "deploy_failed", 500;
    /// Slipway does not support this feature of Flynn's API.
    NotSupported = "not_supported", 501;
    /// An internal error occurred; the log has details.
    Internal = "internal_error", 500;
    /// The category is unknown to this version.
    Unknown = "unknown_error", 500;
}

impl<'de> Deserialize<'de> for Code {
    /// Unknown codes become `Unknown`, so that errors from newer versions stay readable.
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Code, D::Error> {
        let text = String::deserialize(input)?;
        Ok(Code::ALL.iter().copied().find(|code| code.as_str() == text).unwrap_or(Code::Unknown))
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl ApiError {
    /// An error that a retry will not fix.
    #[must_use]
    pub fn new(code: Code, message: impl Into<String>) -> ApiError {
        ApiError { code, fault: None, message: message.into(), hint: None, retryable: false, detail: None }
    }

    /// A transient error.
    #[must_use]
    pub fn retryable(code: Code, message: impl Into<String>) -> ApiError {
        ApiError { retryable: true, ..ApiError::new(code, message) }
    }

    /// Set the hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> ApiError {
        self.hint = Some(hint.into());
        self
    }

    /// The most specific fault that is known for this error.
    #[must_use]
    pub fn fault(&self) -> Fault {
        let known = self.fault.filter(|fault| *fault != Fault::Unknown);
        known.or_else(|| Fault::stamped(&self.message)).unwrap_or_else(|| self.code.into())
    }

    /// The message for display, with the error code in its first line.
    #[must_use]
    pub fn told(&self) -> String {
        self.fault().stamp(&self.message)
    }

    /// The error's hint, or else the first advice of its catalogue entry.
    #[must_use]
    pub fn advice(&self) -> &str {
        self.hint.as_deref().or_else(|| self.fault().entry().todo.first().copied()).unwrap_or_default()
    }

    /// Append a line to the hint.
    #[must_use]
    pub fn also(self, hint: &str) -> ApiError {
        let all = alloc::format!("{}\n{hint}", self.advice());
        self.hint(all)
    }

    /// `KIND "NAME" not found`.
    #[must_use]
    pub fn not_found(kind: &str, name: &str) -> ApiError {
        Fault::missing(kind).error(alloc::format!("{kind} {name:?} not found"))
    }

    /// A validation error for `field`.
    #[must_use]
    pub fn invalid(field: &str, why: &str) -> ApiError {
        let mut message = field.to_owned();
        message.push(' ');
        message.push_str(why);
        ApiError {
            detail: Some(Box::new(ErrorDetail { field: field.to_owned(), ..ErrorDetail::default() })),
            ..ApiError::new(Code::Validation, message)
        }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl core::error::Error for ApiError {}
