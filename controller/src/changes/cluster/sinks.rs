//! Validates log sinks.

use api::sink_destination::SinkDestination;
use types::ApiError;
use types::sink::{Sink, SinkConfig};

/// The only kind. Flynn's hosts also feed its log aggregator, which there is none of here.
pub(crate) const KIND: &str = "syslog";

/// Characters before each message.
const TEMPLATE_CHARS_MAX: usize = 500;

/// Validate a sink of a backup.
pub(crate) fn check_stored(sink: &Sink) -> Result<(), ApiError> {
    check(&sink.kind, &SinkConfig { url: SinkDestination::decode(&sink.config.url).url, ..sink.config.clone() })
}

pub(crate) fn check(kind: &str, config: &SinkConfig) -> Result<(), ApiError> {
    if !["", KIND].contains(&kind) {
        return Err(ApiError::invalid("kind", "must be syslog, the only supported kind"));
    }
    config.target().map_err(|rule| ApiError::invalid("config.url", rule))?;
    let template = &config.template;
    if template.chars().count() > TEMPLATE_CHARS_MAX || template.chars().any(char::is_control) {
        let why = format!("must be at most {TEMPLATE_CHARS_MAX} characters of one line");
        return Err(ApiError::invalid("config.template", &why));
    }
    if template.contains("{{") {
        let why = "is a literal prefix for every message: placeholders are not supported";
        return Err(ApiError::invalid("config.template", why).hint("--structured adds the job and process type"));
    }
    Ok(())
}
