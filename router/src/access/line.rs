//! The formats of one line of the access log. Logfmt is the default, so it is written without allocations or `std::fmt`.

use std::borrow::Cow;
use std::io::Write as _;
use std::net::IpAddr;
use std::time::Duration;

use api::router::ACCESS_MARK;
use router_core::Record;
use serde::Serialize;
use types::traffic::Access;

use crate::limits::LOG_VALUE_BYTES_MAX;

/// A finished exchange, with what its record does not know.
pub(super) struct Line<'a> {
    pub(super) time: &'a str,
    pub(super) record: &'a Record,
    pub(super) instance: Option<&'a str>,
    /// The percentage of such requests that is logged, if the route samples them.
    pub(super) log_percent: Option<u8>,
}

impl Line<'_> {
    fn method(&self) -> &str {
        self.record.method.as_ref().map_or("-", http1::Method::as_str)
    }

    pub(super) fn to_access(&self) -> Access {
        let record = self.record;
        let ms = |duration: Duration| (duration.as_secs_f64() * 100_000.0).round() / 100.0;
        Access {
            time: self.time.to_owned(),
            method: cut(self.method()).into(),
            path: cut(&record.path).into(),
            host: cut(&record.host).into(),
            status: record.status,
            service_ms: ms(record.service),
            connect_ms: record.connect.map(ms),
            bytes: record.bytes_out,
            bytes_in: record.bytes_in,
            request_id: record.request_id.clone(),
            client: record.client.to_string(),
            protocol: record.protocol.to_owned(),
            instance: self.instance.map(str::to_owned),
            code: record.code.map(str::to_owned),
            cause: record.cause.as_deref().map(|cause| cut(cause).into()),
            event_stream: record.is_event_stream,
            log_percent: self.log_percent,
        }
    }

    /// The app comes first, where [`api::router::request_in`] looks for it.
    pub(super) fn write_json(&self, app: Option<&str>, out: &mut Vec<u8>) {
        #[derive(Serialize)]
        struct Object<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            app: Option<&'a str>,
            #[serde(flatten)]
            access: Access,
        }
        serde_json::to_writer(out, &Object { app, access: self.to_access() }).expect("memory takes every write");
    }

    pub(super) fn write_logfmt(&self, app: &str, out: &mut Vec<u8>) {
        let (record, mut line) = (self.record, Logfmt(out));
        line.raw("time=").raw(self.time).raw(" ").raw(ACCESS_MARK).raw(app);
        line.raw(" method=").text(self.method()).raw(" path=").text(&record.path).raw(" host=").text(&record.host);
        line.raw(" status=").number(record.status.into()).raw(" service_ms=").millis(record.service);
        if let Some(connect) = record.connect {
            line.raw(" connect_ms=").millis(connect);
        }
        line.raw(" bytes=").number(record.bytes_out).raw(" bytes_in=").number(record.bytes_in);
        line.raw(" request_id=").text(&record.request_id).raw(" client=").address(record.client);
        line.raw(" protocol=").raw(record.protocol);
        if let Some(instance) = self.instance {
            line.raw(" instance=").raw(instance);
        }
        if record.is_event_stream {
            line.raw(" event_stream=true");
        }
        if let Some(percent) = self.log_percent {
            line.raw(" log_percent=").number(percent.into());
        }
        if let Some(code) = record.code {
            line.raw(" code=").raw(code);
        }
        if let Some(cause) = &record.cause {
            line.raw(" cause=").text(cause);
        }
    }
}

/// Shortens a client's text, so that no client fills the log.
fn cut(text: &str) -> Cow<'_, str> {
    if text.len() <= LOG_VALUE_BYTES_MAX {
        return text.into();
    }
    format!("{}...", &text[..text.floor_char_boundary(LOG_VALUE_BYTES_MAX)]).into()
}

struct Logfmt<'a>(&'a mut Vec<u8>);

impl Logfmt<'_> {
    fn raw(&mut self, text: &str) -> &mut Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    /// Quotes the text where a reader would be misled, as other log lines do.
    fn text(&mut self, text: &str) -> &mut Self {
        let text = cut(text);
        // Without an early exit, the loop is vectorized.
        let is_plain = |all, byte: u8| all & byte.is_ascii_graphic() & (byte != b'"') & (byte != b'=');
        if text.bytes().fold(!text.is_empty(), is_plain) {
            return self.raw(&text);
        }
        write!(self.0, "{text:?}").expect("memory takes every write");
        self
    }

    fn number(&mut self, number: u64) -> &mut Self {
        if number >= 10 {
            self.number(number / 10);
        }
        self.0.push(b'0' + (number % 10) as u8);
        self
    }

    /// Writes milliseconds with two decimals.
    fn millis(&mut self, time: Duration) -> &mut Self {
        let hundredths =
            time.as_secs().saturating_mul(100_000).saturating_add(((time.subsec_micros() + 5) / 10).into());
        self.number(hundredths / 100).raw(".").number(hundredths / 10 % 10).number(hundredths % 10)
    }

    fn address(&mut self, address: IpAddr) -> &mut Self {
        let IpAddr::V4(v4) = address else { return self.raw(&address.to_string()) };
        let [a, b, c, d] = v4.octets().map(u64::from);
        self.number(a).raw(".").number(b).raw(".").number(c).raw(".").number(d)
    }
}
