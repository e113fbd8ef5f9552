//! The consequences of a request that its caller, or a person, has to agree to.

use alloc::string::String;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The header with which a client has a harmful request refused with `consent_required`. Its value is [`ASK`], or the `consent`
/// of that error, with which the same harms are accepted.
pub const CONSENT: &str = "Slipway-Consent";

/// The value of [`CONSENT`] that accepts nothing.
pub const ASK: &str = "ask";

/// One consequence of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Harm {
    /// Its kind.
    pub kind: HarmKind,
    /// A verb and its object, such as `delete app shop`.
    pub action: String,
    /// The words that the audit entry adds to the endpoint's own, such as `for good`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub remark: String,
}

/// The kind of a [`Harm`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HarmKind {
    /// Data, a copy of it or its history is deleted, replaced or cut off.
    Destroys,
    /// Something becomes less private.
    Exposes,
    /// People lose their way to sign in.
    LocksOut,
    /// The caller could get past the protection of an app afterwards.
    Controls,
}
