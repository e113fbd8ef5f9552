//! Error codes and hints for images that cannot be pulled or used.

use std::io;

use host_types::{ApiError, Code, Fault};

use crate::layout::LayoutError;
use crate::registry::{RegistryError, RequestError};
use crate::{ImageError, Layer, LayerError, SourceError};

impl From<SourceError> for ApiError {
    fn from(error: SourceError) -> ApiError {
        let invalid = ApiError::new(Code::ImageInvalid, os::text::chain(&error));
        match error {
            SourceError::Registry(error) => of_registry(&error),
            SourceError::Relay(error) => *error,
            SourceError::Layout(LayoutError::Several { .. }) => invalid.hint("choose one: --name NAME:TAG"),
            SourceError::Layout(LayoutError::Other { .. }) => {
                invalid.hint("`skopeo copy SOURCE oci-archive:FILE` converts any image")
            }
            SourceError::Layout(_) => invalid,
        }
    }
}

impl From<ImageError> for ApiError {
    fn from(error: ImageError) -> ApiError {
        let text = os::text::chain(&error);
        match error {
            ImageError::Source(error) => error.into(),
            ImageError::Read { source, .. } => {
                cause(&source).unwrap_or_else(|| ApiError::retryable(Code::RegistryFailed, text).hint("try again"))
            }
            ImageError::Platform { wanted, .. } => ApiError::new(Code::ImageInvalid, text)
                .hint(format!("build it for the cluster's hosts: --platform {wanted}")),
            _ => ApiError::new(Code::ImageInvalid, text),
        }
    }
}

/// The error of a registry or a relay that passed through a reader.
pub(crate) fn cause(error: &io::Error) -> Option<ApiError> {
    let inner = error.get_ref()?;
    inner.downcast_ref::<ApiError>().cloned().or_else(|| inner.downcast_ref().map(of_registry))
}

pub(crate) fn of_layer(layer: &Layer, error: &LayerError) -> ApiError {
    let text = format!("layer {} is not usable: {}", layer.digest().short(), os::text::chain(error));
    let damaged = || ApiError::retryable(Code::RegistryFailed, &text).hint("it was damaged in transit: try again");
    match error {
        LayerError::Read { source } => cause(source).unwrap_or_else(damaged),
        LayerError::OtherBytes { .. } => damaged(),
        _ => ApiError::new(Code::ImageInvalid, &text),
    }
}

fn of_registry(error: &RegistryError) -> ApiError {
    let text = os::text::chain(error);
    let failed = |hint: &str| ApiError::retryable(Code::RegistryFailed, &text).hint(hint);
    let transient = |fault: Fault| ApiError { retryable: true, ..fault.error(&text) };
    match error {
        RegistryError::Request(RequestError::Connect { .. } | RequestError::Transfer { .. }) => {
            transient(Fault::RegistryUnreachable)
        }
        RegistryError::Request(RequestError::Certificate { needs_ca: true, .. }) => {
            transient(Fault::RegistryCertificate)
        }
        RegistryError::Request(RequestError::Certificate { .. }) => transient(Fault::RegistryCertificate)
            .hint("check the registry's host name, or give the registry a valid certificate for it"),
        RegistryError::Request(RequestError::NoTls { .. }) | RegistryError::Redirect { .. } => {
            failed("on a trusted network, use --plain-http")
        }
        RegistryError::Denied { .. } => Fault::RegistryUnauthorized.error(&text),
        RegistryError::Missing { .. } => Fault::ImageNotFound.error(&text),
        RegistryError::Status { status: 429, .. } => failed("the registry limits pulls: wait, or log in"),
        RegistryError::Status { status: 500.., .. } => failed("try again later"),
        _ => ApiError::new(Code::RegistryFailed, &text),
    }
}
