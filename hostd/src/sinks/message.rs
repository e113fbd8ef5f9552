//! Formats a log line as syslog (RFC 5424), Logplex or JSON.

use api::controller::{LogMessage, LogStream};
use types::sink::{SinkConfig, SinkFormat, Transport};

/// Facility `user`, with the severities `err`, `notice` and `info`.
const PRIORITIES: [(LogStream, u8); 3] = [(LogStream::Stderr, 11), (LogStream::Init, 13), (LogStream::Stdout, 14)];

/// The enterprise number for structured data: the one reserved for documentation (RFC 5612).
const FIELDS: &str = "slipway@32473";

/// Maximum lengths of header fields (RFC 5424, 6).
const HOST_BYTES_MAX: usize = 255;
const APP_BYTES_MAX: usize = 48;

/// The encoding of the messages on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// Syslog, each message after its length (RFC 6587).
    Length,
    /// As `Length`, but the length includes a final newline, and no dash stands for absent structured data.
    Logplex,
    Newline,
    Json,
}

impl Framing {
    pub(super) fn of(format: SinkFormat, transport: Transport) -> Framing {
        match (format, transport) {
            (SinkFormat::Rfc6587, Transport::Stream) => Framing::Length,
            (SinkFormat::Rfc6587, Transport::Requests) => Framing::Logplex,
            (SinkFormat::Newline, _) => Framing::Newline,
            (SinkFormat::Json, _) => Framing::Json,
        }
    }
}

/// A line as the sink gets it. `app` is the name or id of its app.
pub(super) fn format(line: &LogMessage, app: &str, config: &SinkConfig, framing: Framing) -> Vec<u8> {
    let text = match framing {
        Framing::Json => {
            let mut fields = serde_json::json!(LogMessage { cursor: None, ..line.clone() });
            fields["app"] = app.into();
            fields["msg"] = format!("{}{}", config.template, line.msg).into();
            format!("{fields}\n")
        }
        Framing::Newline | Framing::Logplex => text(line, app, config, framing).replace('\n', " ") + "\n",
        Framing::Length => text(line, app, config, framing),
    };
    if matches!(framing, Framing::Length | Framing::Logplex) { format!("{} {text}", text.len()) } else { text }
        .into_bytes()
}

fn text(line: &LogMessage, app: &str, config: &SinkConfig, framing: Framing) -> String {
    let priority = PRIORITIES.iter().find(|(stream, _)| *stream == line.stream).map_or(14, |(_, number)| *number);
    let job = line.job_id.split_once('-').map_or("", |(_, uuid)| &uuid[..uuid.len().min(8)]);
    let process = if job.is_empty() { line.process_type.clone() } else { format!("{}.{job}", line.process_type) };
    let stream = match line.stream {
        LogStream::Stdout => "stdout",
        LogStream::Stderr => "stderr",
        LogStream::Init => "init",
    };
    let fields = match config.structured_data {
        true => format!("[{FIELDS} job=\"{}\" type=\"{}\" stream=\"{stream}\"] ", line.job_id, line.process_type),
        false if framing == Framing::Logplex => String::new(),
        false => "- ".to_owned(),
    };
    let (host, app) = (cut(&line.host_id, HOST_BYTES_MAX), cut(app, APP_BYTES_MAX));
    format!("<{priority}>1 {} {host} {app} {process} - {fields}{}{}", line.timestamp, config.template, line.msg)
}

/// Names are plain ASCII; an empty one is a dash.
fn cut(name: &str, most: usize) -> &str {
    if name.is_empty() { "-" } else { &name[..name.len().min(most)] }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(config: &SinkConfig, msg: &str) -> String {
        written_for(Transport::Stream, config, msg)
    }

    fn written_for(transport: Transport, config: &SinkConfig, msg: &str) -> String {
        let line = LogMessage {
            host_id: "host1".into(),
            job_id: "host1-0123456789ab".into(),
            msg: msg.into(),
            process_type: "web".into(),
            source: "app".into(),
            stream: LogStream::Stderr,
            timestamp: "2026-01-01T00:00:00.000Z".into(),
            cursor: Some("1.1.1.host1-0123456789ab".into()),
        };
        String::from_utf8(format(&line, "blog", config, Framing::of(config.format, transport))).unwrap()
    }

    #[test]
    fn logplex_counts_bytes_with_the_newline_and_has_no_nil_structured_data() {
        let frame = written_for(Transport::Requests, &SinkConfig::default(), "öh");
        assert_eq!(frame, "61 <11>1 2026-01-01T00:00:00.000Z host1 blog web.01234567 - öh\n");
    }

    #[test]
    fn lines_are_told_in_every_form() {
        let usual = SinkConfig::default();
        assert_eq!(written(&usual, "oh"), "61 <11>1 2026-01-01T00:00:00.000Z host1 blog web.01234567 - - oh");
        let newline = SinkConfig { format: SinkFormat::Newline, template: "key ".into(), ..usual.clone() };
        let text = "<11>1 2026-01-01T00:00:00.000Z host1 blog web.01234567 - - key a b\n";
        assert_eq!(written(&newline, "a\nb"), text);
        let fields = SinkConfig { structured_data: true, ..newline };
        let field = "[slipway@32473 job=\"host1-0123456789ab\" type=\"web\" stream=\"stderr\"]";
        assert!(written(&fields, "oh").contains(field));
        let json = SinkConfig { format: SinkFormat::Json, ..usual };
        let value: serde_json::Value = serde_json::from_str(&written(&json, "oh")).unwrap();
        assert_eq!((&value["app"], &value["msg"]), (&"blog".into(), &"oh".into()));
    }
}
