//! Requests to a registry: the choice of HTTP or HTTPS, redirects, and waits after throttling.

use outbound::{Client, Response, Trust, Uri, form_encode, host_of, is_loopback};

use super::throttle::Throttle;
use super::{Options, RegistryError, error_detail};
use crate::limits::REDIRECTS_MAX;

/// Where HTTP without TLS is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainHttp {
    /// Only on loopback, if the server has no TLS.
    Loopback,
    /// With this registry, instead of TLS. Anyone on the network path can read and change the traffic.
    Registry,
}

#[derive(Debug)]
pub(super) struct Http {
    client: Client,
    plain: PlainHttp,
    pub(super) report: fn(&str),
}

impl Http {
    pub(super) fn new(options: &Options) -> Result<Http, RegistryError> {
        let trust = Trust::System { extra: options.extra_cas.clone() };
        let client = Client::new(outbound::Options { trust, ..outbound::Options::default() })?;
        Ok(Http { client, plain: options.plain_http, report: |line| log::info!("{line}") })
    }

    /// The URL scheme for a registry. One on loopback is probed.
    pub(super) fn scheme(&self, host: &str) -> &'static str {
        let probe = || self.client.send_until_throttled("GET", &format!("https://{host}/v2/"), &[], &[]);
        let has_no_tls = || is_loopback(host) && matches!(probe(), Err(outbound::Error::NoTls { .. }));
        if self.plain == PlainHttp::Registry || has_no_tls() { "http" } else { "https" }
    }

    /// Check that a server at `from` may send the client to `to`.
    pub(super) fn check(&self, from: &Uri, to: &Uri) -> Result<(), RegistryError> {
        let reason = match (to.scheme_str(), from.scheme_str()) {
            (Some("https"), _) => return Ok(()),
            (Some("http"), Some("http")) if self.plain == PlainHttp::Registry => return Ok(()),
            (Some("http"), Some("http")) if is_loopback(to.host().unwrap_or("")) => return Ok(()),
            (Some("http"), _) => "it does not use TLS",
            _ => "it is not an HTTP URL",
        };
        let to = os::text::printable(&to.to_string(), 200);
        Err(RegistryError::Redirect { host: host_of(from), to, reason })
    }

    /// GET or HEAD, following redirects. `authorization` is sent to the first origin only.
    pub(super) fn follow(
        &self,
        method: &str,
        first: &Uri,
        headers: &[(&str, &str)],
        authorization: Option<&str>,
    ) -> Result<Response, RegistryError> {
        let mut url = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            let is_same_origin = (url.scheme(), url.authority()) == (first.scheme(), first.authority());
            let response =
                self.send(method, &url.to_string(), headers, authorization.filter(|_| is_same_origin), &[])?;
            match response.status {
                301 | 302 | 303 | 307 | 308 => {}
                // Only the registry itself may request credentials.
                401 if !is_same_origin => {
                    return Err(RegistryError::Status {
                        host: host_of(&url),
                        status: 401,
                        detail: error_detail(response),
                    });
                }
                _ => return Ok(response),
            }
            let next = location(&url, &response).ok_or_else(|| RegistryError::InvalidResponse {
                host: host_of(&url),
                reason: "a redirect has no valid Location",
            })?;
            self.check(&url, &next)?;
            url = next;
        }
        Err(RegistryError::Redirect { host: host_of(first), to: host_of(&url), reason: "too many redirects" })
    }

    /// GET with further query parameters, without following redirects.
    pub(super) fn query(
        &self,
        url: &Uri,
        query: &[(&str, &str)],
        authorization: Option<&str>,
    ) -> Result<Response, RegistryError> {
        let separator = if url.query().is_some() { '&' } else { '?' };
        self.send("GET", &format!("{url}{separator}{}", form_encode(query)), &[], authorization, &[])
    }

    /// Send one request, and repeat it while the server throttles it. A throttled request had no effect, so a POST is repeated too.
    fn send(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        authorization: Option<&str>,
        body: &[u8],
    ) -> Result<Response, RegistryError> {
        let mut headers = headers.to_vec();
        headers.extend(authorization.map(|value| ("authorization", value)));
        let mut throttle = Throttle::default();
        loop {
            let response = self.client.send_until_throttled(method, url, &headers, body)?;
            let status = response.status;
            let cause = match status {
                429 => "limits requests",
                503 => "is unavailable",
                _ => return Ok(response),
            };
            let host = url.parse().as_ref().map(host_of).unwrap_or_default();
            let requested = response.retry_after();
            let Some(wait) = throttle.next(requested) else {
                let demand = requested.map(|wait| format!(" and demands a wait of {} s", wait.as_secs()));
                let detail = demand.unwrap_or_default() + &error_detail(response);
                return Err(RegistryError::Status { host, status, detail });
            };
            drop(response);
            (self.report)(&format!("{host} {cause} (status {status}): waiting {:.0} s", wait.as_secs_f64()));
            os::clock::pause(wait);
        }
    }

    /// POST a form.
    pub(super) fn post(&self, url: &Uri, form: &[(&str, &str)]) -> Result<Response, RegistryError> {
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        self.send("POST", &url.to_string(), &headers, None, form_encode(form).as_bytes())
    }
}

/// The target of a redirect: a URL, or a path on the same host.
fn location(url: &Uri, response: &Response) -> Option<Uri> {
    let location = response.header("location")?;
    if !location.starts_with('/') || location.starts_with("//") {
        return location.parse().ok().filter(|next: &Uri| next.host().is_some());
    }
    format!("{}://{}{location}", url.scheme_str()?, url.authority()?).parse().ok()
}
