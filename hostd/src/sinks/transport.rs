//! The connection to a sink, reopened after a failure.

use std::io::Read as _;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use api::sink_destination::SinkCredentials;
use nix::sys::socket::{setsockopt, sockopt};
use outbound::{Client, Options, Response, Stream, Trust};
use types::SinkId;
use types::sink::{SinkConfig, Target, Transport as Kind};

use super::message::Framing;

/// Timeout for a server to accept a batch.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest `Retry-After` that is honoured. Lines wait in logs of limited size meanwhile.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// A syslog connection with data unacknowledged for this long is closed. Lines written until then are lost.
const UNACKNOWLEDGED_MS_MAX: u32 = 10_000;

/// The most of a response body that is read, and the time after which no more is. A server must not hold a turn with its body.
const BODY_BYTES_MAX: usize = 64 * 1024;
const BODY_TIME: Duration = Duration::from_secs(5);

/// Timeout for a syslog server to close its side of a connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Statuses for which a retry with the same lines is pointless.
const REFUSED_BODY: u16 = 400;
const TOO_LARGE: u16 = 413;
const NOT_UNDERSTOOD: u16 = 422;

/// Characters of a response body that are quoted in errors.
const QUOTED_CHARS: usize = 200;

/// The server's verdict on a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Sent {
    /// The batch was accepted.
    Taken,
    /// The batch was rejected for good; parts of it may be accepted.
    Refused(String),
    /// It requests a pause before the next attempt.
    Throttled { why: String, wait: Duration },
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) framing: Framing,
    target: Target,
    drain_token: String,
    credentials: Option<SinkCredentials>,
    trust: Trust,
    client: Option<Client>,
    stream: Option<Stream>,
}

impl Connection {
    /// A connection to the URL in `config`, which is opened by the first batch.
    pub(super) fn to(sink: &SinkId, config: &SinkConfig, credentials: Option<SinkCredentials>) -> Result<Connection> {
        let target = config.target().map_err(|rule| anyhow!("its URL {rule}"))?;
        let trust = if config.insecure { Trust::Any } else { Trust::System { extra: Vec::new() } };
        let options = Options { trust: trust.clone(), stall_timeout: SEND_TIMEOUT, ..Options::default() };
        let client = (target.way == Kind::Requests).then(|| Client::new(options)).transpose()?;
        let framing = Framing::of(config.format, target.way);
        Ok(Connection { framing, target, drain_token: format!("d.{sink}"), credentials, trust, client, stream: None })
    }

    pub(super) fn is_stream(&self) -> bool {
        self.client.is_none()
    }

    /// Close the connection once the server has the lines in flight.
    pub(super) fn close(self) {
        if let Some(stream) = self.stream {
            stream.close(CLOSE_TIMEOUT);
        }
    }

    /// Send the messages. `name` is the same only for a repeat of them. After an error it is unknown whether they arrived.
    pub(super) fn send(&mut self, messages: &[Vec<u8>], name: &str) -> Result<Sent> {
        if let Some(client) = &self.client {
            return self.post(client, messages, name);
        }
        self.stream.take_if(Stream::is_closed);
        let mut stream = self.stream.take().map_or_else(|| self.connect(), Ok)?;
        stream.send(&messages.concat()).with_context(|| format!("write to {}", self.target.address))?;
        self.stream = Some(stream);
        Ok(Sent::Taken)
    }

    fn headers(&self, count: usize, name: &str) -> Vec<(&'static str, String)> {
        let content_type = match self.framing {
            Framing::Json => "application/x-ndjson",
            Framing::Newline => "text/plain",
            Framing::Length | Framing::Logplex => "application/logplex-1",
        };
        let mut headers = vec![("Content-Type", content_type.to_owned())];
        if self.framing == Framing::Logplex {
            let frame = format!("{:016X}{:016X}", stdx::hash(name.bytes()), stdx::hash(name.bytes().rev()));
            headers.push(("Logplex-Msg-Count", count.to_string()));
            headers.push(("Logplex-Frame-Id", frame));
            headers.push(("Logplex-Drain-Token", self.drain_token.clone()));
        }
        headers
            .extend(self.credentials.iter().map(|one| ("Authorization", format!("{} {}", one.scheme, one.secret.0))));
        headers
    }

    /// The start of a response's body as one line, without the credentials. Reading the body frees the connection for the next request.
    fn quote(&self, response: &mut Response) -> String {
        let deadline = os::clock::now().after(BODY_TIME);
        let mut body = Vec::new();
        let mut buffer = [0; 4_096];
        while body.len() < BODY_BYTES_MAX && os::clock::now() < deadline {
            let Ok(count @ 1..) = response.read(&mut buffer) else { break };
            body.extend_from_slice(&buffer[..count]);
        }
        let secrets = self.credentials.iter().flat_map(SinkCredentials::secrets).filter(|secret| !secret.is_empty());
        let text =
            secrets.fold(String::from_utf8_lossy(&body).into_owned(), |text, secret| text.replace(&secret, "***"));
        text.trim().chars().take(QUOTED_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
    }

    fn post(&self, client: &Client, messages: &[Vec<u8>], name: &str) -> Result<Sent> {
        let headers = self.headers(messages.len(), name);
        let headers: Vec<(&str, &str)> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let mut response = client.send("POST", &url(&self.target), &headers, &messages.concat())?;
        let body = self.quote(&mut response);
        let why = format!("{} responded {} {body}", self.target.address, response.status).trim_end().to_owned();
        match (response.status, response.retry_after()) {
            (200..300, _) => Ok(Sent::Taken),
            (REFUSED_BODY | TOO_LARGE | NOT_UNDERSTOOD, _) => Ok(Sent::Refused(why)),
            (_, Some(wait)) => Ok(Sent::Throttled { why, wait: wait.min(RETRY_AFTER_MAX) }),
            (_, None) => Err(anyhow!(why)),
        }
    }

    fn connect(&self) -> Result<Stream> {
        let stream = Stream::connect(&self.target.address, self.target.tls.then_some(&self.trust), SEND_TIMEOUT)?;
        rpc::remote::keep_alive(stream.socket())?;
        setsockopt(stream.socket(), sockopt::TcpUserTimeout, &UNACKNOWLEDGED_MS_MAX)?;
        Ok(stream)
    }
}

/// The URL of an HTTP sink. Its path may hold any printable character, such as those of a key, and a URL may not.
fn url(target: &Target) -> String {
    let (scheme, default_port) = if target.tls { ("https", ":443") } else { ("http", ":80") };
    let escape = |path: String, c: char| path.replace(c, &format!("%{:02X}", u32::from(c)));
    let path = "\"#<>`".chars().fold(target.path.clone(), escape);
    format!("{scheme}://{}{path}", target.address.trim_end_matches(default_port))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;

    use api::sink_destination::{SinkDestination, SinkNetwork};

    use super::*;

    /// Send two messages to a server that gives `response`. Returns the outcome and the request in lower case.
    fn exchange(user: &str, path: &str, response: &'static str) -> (Result<Sent>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{user}{}{path}", listener.local_addr().unwrap());
        let server = os::thread::spawn("sink", move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(response.as_bytes()).unwrap();
            let mut request = String::new();
            stream.read_to_string(&mut request).unwrap();
            request
        });
        let SinkDestination { url, credentials, .. } = SinkDestination::new(&url, None, SinkNetwork::Host).unwrap();
        let config = SinkConfig { url, ..SinkConfig::default() };
        let sent = Connection::to(&"s1".parse().unwrap(), &config, credentials)
            .unwrap()
            .send(&[b"li".to_vec(), b"ne".to_vec()], "x");
        (sent, server.unwrap().join().unwrap().to_lowercase())
    }

    #[test]
    fn retry_after_is_passed_on_capped_and_the_path_is_escaped() {
        let (sent, request) =
            exchange("", "/in?key=a#<b>", "HTTP/1.1 429 Slow\r\nRetry-After: 9999\r\nContent-Length: 0\r\n\r\n");
        assert!(matches!(sent, Ok(Sent::Throttled { wait: RETRY_AFTER_MAX, .. })), "{sent:?}");
        assert!(request.starts_with("post /in?key=a%23%3cb%3e ") && request.ends_with("line"), "{request}");
    }

    #[test]
    fn logplex_headers_and_credentials_are_sent_and_an_echo_of_them_is_masked() {
        let (sent, request) =
            exchange("me:s3cret@", "/", "HTTP/1.1 401 No\r\nContent-Length: 19\r\n\r\ns3cret\nbWU6czNjcmV0");
        for header in [
            "logplex-msg-count: 2\r",
            "logplex-drain-token: d.s1\r",
            "logplex-frame-id: ",
            "authorization: basic bwu6cznjcmv0\r",
        ] {
            assert!(request.contains(header), "{request}");
        }
        assert!(sent.unwrap_err().to_string().ends_with(" responded 401 *** ***"));
    }
}
