//! Sends requests, directly or through a proxy, and repeats them as `core::retry` decides.

use std::io::{self, Read};
use std::time::Duration;

use os::clock::WallTime;
use rpc::endpoint::percent_encode;
use ureq::http::{HeaderMap, Request, Uri};
use ureq::unversioned::transport::{ConnectProxyConnector, Connector as _, TcpConnector};
use ureq::{Agent, AsSendBody, Body, BodyReader, Proxy, ProxyProtocol};

use crate::core::retry::{Outcome, Retry};
use crate::resolver::{SystemResolver, is_confined, port_of};
use crate::tls::TlsConnector;
use crate::{Error, ProxySettings, Trust};

/// Time for the TCP connection, the proxy's tunnel and the TLS handshake together. Allows for several lost packets.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

const REDIRECTS_MAX: usize = 10;

/// The settings of a [`Client`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The accepted server certificates. Default: those of the system's CAs.
    pub trust: Trust,
    /// The proxies. Default: those in the process's environment.
    pub proxy: ProxySettings,
    /// The longest wait for the head of a response, and for each read or write. Default: 60 s.
    pub stall_timeout: Duration,
    /// The time for a whole request, with its retries and the body of its response. Default: no limit.
    pub total_timeout: Option<Duration>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            trust: Trust::System { extra: Vec::new() },
            proxy: ProxySettings::read(|name| std::env::var(name).ok()),
            stall_timeout: Duration::from_secs(60),
            total_timeout: None,
        }
    }
}

/// An HTTP/1.1 client with a connection pool.
pub struct Client {
    proxy: ProxySettings,
    total_timeout: Option<Duration>,
    direct: Agent,
    /// Agents for the two schemes. An unusable proxy URL fails only the requests that need it.
    https: Option<Result<Agent, &'static str>>,
    http: Option<Result<Agent, &'static str>>,
}

impl std::fmt::Debug for Client {
    /// Omits the agents, which hold the proxy's credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl Client {
    /// Create a client, without connecting.
    ///
    /// # Errors
    /// If the extra CA certificates are not PEM.
    pub fn new(options: Options) -> Result<Client, Error> {
        let tls = TlsConnector(options.trust.config()?);
        let agent = |proxy: Option<Proxy>| {
            let config = Agent::config_builder()
                .proxy(proxy)
                .user_agent(concat!("slipway/", env!("CARGO_PKG_VERSION")))
                .http_status_as_error(false)
                .max_redirects(0)
                .max_redirects_will_error(false)
                .timeout_connect(Some(CONNECT_TIMEOUT))
                .timeout_recv_response(Some(options.stall_timeout))
                .timeout_per_read(Some(options.stall_timeout))
                .timeout_per_write(Some(options.stall_timeout))
                .build();
            let connector =
                ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default()).chain(tls.clone());
            Agent::with_parts(config, connector, SystemResolver)
        };
        let proxied = |url: &String| {
            tunnelling_proxy(url)
                .map(|proxy| agent(Some(proxy)))
                .ok_or("expected http[s]://[USER:PASSWORD@]HOST[:PORT]; SOCKS is not supported")
        };
        Ok(Client {
            total_timeout: options.total_timeout,
            direct: agent(None),
            https: options.proxy.https.as_ref().map(proxied),
            http: options.proxy.http.as_ref().map(proxied),
            proxy: options.proxy,
        })
    }

    /// Send a request and return the response, whatever its status.
    ///
    /// An idempotent request is repeated up to three times after a broken or stalled connection, or a status of 408, 429, 500,
    /// 502, 503 or 504. The wait is a jittered backoff, or the server's `Retry-After` if that is at most 15 s.
    ///
    /// # Errors
    /// If the last attempt got no response.
    pub fn send(&self, method: &str, url: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<Response, Error> {
        self.repeat(method, url, headers, body, &[])
    }

    /// Like [`Client::send`], but a status of 429 or 503 is returned at once, for a caller that has its own waits.
    ///
    /// # Errors
    /// If the last attempt got no response.
    pub fn send_until_throttled(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response, Error> {
        self.repeat(method, url, headers, body, &[429, 503])
    }

    /// Send a GET request and follow its redirects, but none from HTTPS to plain HTTP.
    ///
    /// # Errors
    /// If a request got no response, or the redirects lead nowhere.
    pub fn download(&self, url: &str) -> Result<Response, Error> {
        let mut url = url.to_owned();
        for _ in 0..REDIRECTS_MAX {
            let response = self.send("GET", &url, &[], &[])?;
            let (301..=303 | 307 | 308, Some(location)) = (response.status, response.header("location")) else {
                return Ok(response);
            };
            let next = crate::redirect_target(&url, location);
            let next = next.filter(|next| next.starts_with("https://") || !url.starts_with("https://"));
            url =
                next.ok_or_else(|| Error::invalid("redirect", "the server redirects to an invalid or insecure URL"))?;
        }
        Err(Error::invalid("redirect", format!("there are more than {REDIRECTS_MAX} redirects")))
    }

    fn repeat(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: &[u8],
        final_statuses: &[u16],
    ) -> Result<Response, Error> {
        let url: Uri = url.parse().map_err(|error| Error::invalid("URL", error))?;
        let mut retry = Retry::new(method, os::entropy::seed());
        let start = os::clock::now();
        let left = || self.total_timeout.map(|total| total.saturating_sub(os::clock::now().since(start)));
        loop {
            let result = self.attempt(method, &url, headers, body, left());
            let outcome = match &result {
                Ok(response) if final_statuses.contains(&response.status) => return result,
                Ok(response) => Outcome::Response { status: response.status, retry_after: response.retry_after() },
                Err(error) if error.is_interruption() => Outcome::Interrupted,
                Err(_) => Outcome::Failed,
            };
            let Some(wait) = retry.after(outcome).filter(|wait| left().is_none_or(|left| *wait < left)) else {
                return result;
            };
            drop(result);
            log::debug!(host:% = host_of(&url), outcome:? = outcome, wait:? = wait; "retrying a request");
            os::clock::pause(wait);
        }
    }

    fn attempt(
        &self,
        method: &str,
        url: &Uri,
        headers: &[(&str, &str)],
        body: &[u8],
        timeout: Option<Duration>,
    ) -> Result<Response, Error> {
        let agent = self.agent(url)?;
        let request = Request::builder().method(method).uri(url);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let sent = if body.is_empty() && !matches!(method, "POST" | "PUT" | "PATCH") {
            request.body(()).map(|request| run(agent, request, timeout))
        } else {
            request.body(body).map(|request| run(agent, request, timeout))
        };
        let response = sent.map_err(|error| Error::invalid("request", error))?.map_err(|error| {
            let via =
                agent.config().proxy().map(|proxy| format!(" through the proxy {}:{}", proxy.host(), proxy.port()));
            Error::of_request(host_of(url) + &via.unwrap_or_default(), error)
        });
        let (head, body) = response?.into_parts();
        Ok(Response { status: head.status.as_u16(), headers: head.headers, body: body.into_reader() })
    }

    fn agent(&self, url: &Uri) -> Result<&Agent, Error> {
        let (setting, proxied) = match url.scheme_str() {
            Some("https") => ("HTTPS_PROXY or ALL_PROXY", &self.https),
            _ => ("HTTP_PROXY or ALL_PROXY", &self.http),
        };
        let is_direct = is_confined() || self.proxy.is_exempt(url.host().unwrap_or(""), port_of(url));
        match proxied.as_ref().filter(|_| !is_direct) {
            Some(agent) => agent.as_ref().map_err(|reason| Error::invalid(setting, reason)),
            None => Ok(&self.direct),
        }
    }
}

/// The HTTP proxy at a URL. Plain HTTP goes through a tunnel too, so that the proxy's refusal is never taken for the server's response.
fn tunnelling_proxy(url: &str) -> Option<Proxy> {
    let given = Proxy::new(url).ok()?;
    if !matches!(given.protocol(), ProxyProtocol::Http | ProxyProtocol::Https) {
        return None;
    }
    let mut proxy = Proxy::builder(given.protocol()).host(given.host()).port(given.port()).force_tunnel(true);
    if let Some(user) = given.username() {
        proxy = proxy.username(user);
    }
    if let Some(password) = given.password() {
        proxy = proxy.password(password);
    }
    proxy.build().ok()
}

fn run(
    agent: &Agent,
    request: Request<impl AsSendBody>,
    timeout: Option<Duration>,
) -> Result<ureq::http::Response<Body>, ureq::Error> {
    match timeout {
        Some(_) => agent.run(agent.configure_request(request).timeout_global(timeout).build()),
        None => agent.run(request),
    }
}

/// A response; reading it yields the body. Its connection is reused if the body is read to the end.
pub struct Response {
    /// The status code.
    pub status: u16,
    headers: HeaderMap,
    body: BodyReader<'static>,
}

impl std::fmt::Debug for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Response({})", self.status)
    }
}

impl Response {
    /// All values of a header that are ASCII.
    pub fn headers(&self, name: &str) -> impl Iterator<Item = &str> {
        self.headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok())
    }

    /// The first of those.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers(name).next()
    }

    /// The wait that the server requests. It is not capped. A date is compared with the server's own clock, if it sends `Date`.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        let now = self.header("date").and_then(parse_date).unwrap_or_else(os::clock::wall);
        parse_retry_after(self.header("retry-after")?, now)
    }

    /// The body, truncated to `limit` bytes.
    ///
    /// # Errors
    /// If the connection breaks or stalls.
    pub fn body(&mut self, limit: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.take(limit).read_to_end(&mut bytes).map(|_| bytes)
    }
}

impl Read for Response {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.body.read(into)
    }
}

/// The `HOST[:PORT]` of a URL, without credentials.
#[must_use]
pub fn host_of(url: &Uri) -> String {
    url.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default().to_owned()
}

/// Encode a query string, or a body of type `application/x-www-form-urlencoded`.
#[must_use]
pub fn form_encode(pairs: &[(&str, &str)]) -> String {
    let pairs = pairs.iter().map(|(name, value)| format!("{}={}", percent_encode(name), percent_encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Seconds or a date (RFC 9110, 10.2.3).
fn parse_retry_after(text: &str, now: WallTime) -> Option<Duration> {
    text.parse().ok().map(Duration::from_secs).or_else(|| Some(parse_date(text)?.since(now)))
}

/// A date like `Sun, 06 Nov 1994 08:49:37 GMT`.
fn parse_date(text: &str) -> Option<WallTime> {
    let [_, day, month, year, time, "GMT"] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
    let month = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(' ').position(|name| name == month)? + 1;
    WallTime::parse(&format!("{year}-{month:02}-{day}T{time}Z"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_parsed_in_both_forms() {
        let now = WallTime::parse("1994-11-06T08:49:00Z").unwrap();
        let texts = ["120", "Sun, 06 Nov 1994 08:49:37 GMT", "Sat, 05 Nov 1994 08:49:37 GMT", "-1", "a b c d e GMT"];
        let seconds = texts.map(|text| parse_retry_after(text, now).map(|wait| wait.as_secs()));
        assert_eq!(seconds, [Some(120), Some(37), Some(0), None, None]);
    }
}
