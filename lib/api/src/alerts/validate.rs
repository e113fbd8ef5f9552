//! The rules for a destination's URL and settings. No error repeats a URL or a password.

use std::net::Ipv6Addr;
use std::ops::RangeInclusive;

use types::ApiError;

use super::{AlertKind, AlertSettings, DestinationRecord, SIGNING_SECRET_PREFIX};

/// Servers commonly refuse longer request lines.
const URL_BYTES_MAX: usize = 2_000;
/// The length of a user name, and of a password or token.
const LOGIN_BYTES_MAX: usize = 2_000;
/// RFC 5321, 4.5.3.1.3.
const MAILBOX_BYTES_MAX: usize = 254;
/// Larger groups need a mailing list.
const RECIPIENTS_MAX: usize = 10;
/// A few certificates, but no whole bundle.
const CA_BYTES_MAX: usize = 16 << 10;
/// Conditions are not evaluated more often, and a heartbeat that is rarer than daily monitors nothing.
const INTERVAL_S: RangeInclusive<u32> = 5..=86_400;

/// The encryption of an SMTP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailSecurity {
    /// `smtp://`: STARTTLS is required.
    StartTls,
    /// `smtps://`: TLS from the first byte.
    Tls,
    /// `smtp+plain://`: no encryption, and therefore no login.
    Plain,
}

/// The parts of a destination's URL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct AlertTarget<'a> {
    /// The scheme, host and port as they were written.
    pub address: &'a str,
    /// The host; an IPv6 address is in brackets.
    pub host: &'a str,
    /// The port, or the default of the scheme.
    pub port: u16,
    /// The encryption of an SMTP URL; `None` for HTTP.
    pub mail: Option<MailSecurity>,
}

impl<'a> AlertTarget<'a> {
    /// Parse the URL of a destination of this kind.
    ///
    /// # Errors
    /// If the URL is malformed, or does not fit the kind.
    pub fn parse(kind: AlertKind, url: &'a str) -> Result<AlertTarget<'a>, ApiError> {
        let invalid = |why: &str| ApiError::invalid("url", why);
        let malformed = || match kind {
            AlertKind::Email => invalid("must be smtp://HOST[:PORT], smtps://HOST[:PORT] or smtp+plain://HOST[:PORT]"),
            AlertKind::Ntfy => invalid("must be https://HOST[:PORT]/TOPIC, or the same with http"),
            _ => invalid("must be https://HOST[:PORT][/PATH], or the same with http"),
        };
        if url.len() > URL_BYTES_MAX {
            return Err(invalid(&format!("must have at most {URL_BYTES_MAX} bytes")));
        }
        if !url.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"#<>\\^`{|}".contains(&byte)) {
            return Err(invalid(
                "must not contain spaces, non-ASCII characters or any of \"#<>\\^`{|}: percent-encode them",
            ));
        }
        let (scheme, rest) = url.split_once("://").ok_or_else(malformed)?;
        let (mail, default_port) = match (scheme, kind == AlertKind::Email) {
            ("https", false) => (None, 443),
            ("http", false) => (None, 80),
            ("smtp", true) => (Some(MailSecurity::StartTls), 587),
            ("smtps", true) => (Some(MailSecurity::Tls), 465),
            ("smtp+plain", true) => (Some(MailSecurity::Plain), 25),
            _ => return Err(malformed()),
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err(invalid("must not contain a login").hint("use --username and --password-stdin"));
        }
        let (host, port) = split_authority(authority, default_port).ok_or_else(malformed)?;
        let topic = path.split('?').next().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
        let is_topic =
            (1..=64).contains(&topic.len()) && topic.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
        if (mail.is_some() && !matches!(path, "" | "/")) || (kind == AlertKind::Ntfy && !is_topic) {
            return Err(malformed());
        }
        Ok(AlertTarget { address: &url[..url.len() - path.len()], host, port, mail })
    }

    /// The kind that the service at an HTTP URL needs, if it is one that discards or refuses other formats.
    #[must_use]
    pub fn required_kind(url: &str) -> Option<AlertKind> {
        let target = AlertTarget::parse(AlertKind::Webhook, url).ok()?;
        let host = format!(".{}", target.host.trim_end_matches('.').to_ascii_lowercase());
        let is_below = |domains: &[&str]| domains.iter().any(|domain| host.ends_with(domain));
        let path = url[target.address.len()..].split('?').next().unwrap_or_default().trim_end_matches('/');
        if is_below(&[".discord.com", ".discordapp.com"]) && path.contains("/webhooks/") {
            return Some(if path.ends_with("/slack") { AlertKind::Slack } else { AlertKind::Discord });
        }
        let is_workflow = is_below(&[".logic.azure.com", ".logic.azure.us", ".api.powerplatform.com"]);
        (is_workflow && path.contains("/workflows/")).then_some(AlertKind::Teams)
    }
}

fn split_authority(authority: &str, default_port: u16) -> Option<(&str, u16)> {
    let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => (host, port.parse().ok()?),
        Some(_) => return None,
        None => (authority, default_port),
    };
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => is_domain(host.strip_suffix('.').unwrap_or(host)),
    };
    (is_host && port != 0).then_some((host, port))
}

fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

/// An address that needs no quoting in a command or a header: a dot-atom (RFC 5322, 3.2.3) and a domain.
fn check_mailbox(field: &str, address: &str) -> Result<(), ApiError> {
    let is_atom = |atom: &str| {
        !atom.is_empty() && atom.bytes().all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-/=^_`{|}~".contains(&b))
    };
    let is_valid =
        address.split_once('@').is_some_and(|(local, domain)| local.split('.').all(is_atom) && is_domain(domain));
    if is_valid && address.len() <= MAILBOX_BYTES_MAX {
        return Ok(());
    }
    Err(ApiError::invalid(field, "must be a plain ASCII address such as ops@example.com, without a display name"))
}

impl AlertSettings {
    /// Reject settings that this kind would ignore.
    fn check_applicable(&self) -> Result<(), ApiError> {
        let is_mail = self.kind == AlertKind::Email;
        let is_heartbeat = self.kind == AlertKind::Heartbeat;
        let misplaced = [
            ("from", !is_mail && !self.from.is_empty()),
            ("to", !is_mail && !self.to.is_empty()),
            ("interval_s", !is_heartbeat && self.interval_s.is_some()),
            ("min_severity", is_heartbeat && self.min_severity.is_some()),
            ("no_conditions", is_heartbeat && self.no_conditions),
            ("deployments", is_heartbeat && !self.deployments.is_empty()),
        ];
        if let Some((field, _)) = misplaced.into_iter().find(|(_, is_misplaced)| *is_misplaced) {
            return Err(ApiError::invalid(field, &format!("does not apply to the kind {}", self.kind.as_str())));
        }
        if self.no_conditions && (self.deployments.is_empty() || self.min_severity.is_some()) {
            return Err(ApiError::invalid("no_conditions", "needs deployment events, and excludes a minimum severity"));
        }
        if (1..self.deployments.len()).any(|at| self.deployments[..at].contains(&self.deployments[at])) {
            return Err(ApiError::invalid("deployments", "must not name an event twice"));
        }
        if self.interval_s.is_some_and(|interval| !INTERVAL_S.contains(&interval)) {
            return Err(ApiError::invalid("interval_s", "must be between 5 seconds and 24 hours"));
        }
        Ok(())
    }

    fn check_login(&self, password: &str, mail: Option<MailSecurity>) -> Result<(), ApiError> {
        for (field, text) in [("username", self.username.as_str()), ("password", password)] {
            if text.len() > LOGIN_BYTES_MAX || text.chars().any(char::is_control) {
                return Err(ApiError::invalid(field, &format!("must be one line of at most {LOGIN_BYTES_MAX} bytes")));
            }
        }
        match (mail, self.username.as_str(), password) {
            (_, "", "") => Ok(()),
            (Some(MailSecurity::Plain), ..) => Err(ApiError::invalid("url", "must be smtp:// or smtps:// for a login")
                .hint("smtp+plain:// would send the password unencrypted")),
            (_, _, "") => {
                Err(ApiError::invalid("password", "is required with a user name").hint("add --password-stdin"))
            }
            (Some(_), "", _) => {
                Err(ApiError::invalid("username", "is required with a password").hint("add --username"))
            }
            (None, "", token) if !token.bytes().all(|byte| byte.is_ascii_graphic()) => {
                Err(ApiError::invalid("password", "must be ASCII without spaces to be sent as a bearer token"))
            }
            (None, name, _) if name.contains(':') => Err(ApiError::invalid("username", "must not contain a colon")),
            _ => Ok(()),
        }
    }
}

impl DestinationRecord {
    /// Validate a record whose secrets are not sealed, and return the parts of its URL.
    ///
    /// # Errors
    /// The first rule that it breaks.
    pub fn check(&self) -> Result<AlertTarget<'_>, ApiError> {
        let settings = &self.settings;
        let target = AlertTarget::parse(settings.kind, &self.url.0)?;
        settings.check_applicable()?;
        settings.check_login(&self.password.0, target.mail)?;
        if settings.kind == AlertKind::Heartbeat && self.app.is_some() {
            return Err(
                ApiError::invalid("app", "must be absent: a heartbeat monitors the whole cluster").hint("omit --app")
            );
        }
        if settings.kind == AlertKind::Email {
            if settings.from.is_empty() || !(1..=RECIPIENTS_MAX).contains(&settings.to.len()) {
                let why = format!("must have 1 to {RECIPIENTS_MAX} recipients, and a sender is required");
                return Err(ApiError::invalid("to", &why).hint("add --from ADDRESS --to ADDRESS"));
            }
            check_mailbox("from", &settings.from)?;
            settings.to.iter().try_for_each(|address| check_mailbox("to", address))?;
        }
        let ca = &settings.ca;
        if !ca.is_empty()
            && (ca.len() > CA_BYTES_MAX || rpc::pem::certificate_count(ca) == 0 || ca.contains("PRIVATE KEY"))
        {
            let why = format!("must be at most {} KiB of PEM certificates, without a private key", CA_BYTES_MAX >> 10);
            return Err(ApiError::invalid("ca", &why));
        }
        if (settings.kind == AlertKind::Webhook) != self.signing_key().is_some() {
            return Err(ApiError::invalid(
                "signing_secret",
                "must be whsec_ and a Base64 key for a webhook, and otherwise empty",
            ));
        }
        Ok(target)
    }

    /// The HMAC key of a webhook whose secrets are not sealed.
    #[must_use]
    pub fn signing_key(&self) -> Option<Vec<u8>> {
        let encoded = self.signing_secret.0.strip_prefix(SIGNING_SECRET_PREFIX)?;
        data_encoding::BASE64.decode(encoded.as_bytes()).ok().filter(|key| (24..=64).contains(&key.len()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The field that is refused.
    fn refused(url: &str, password: &str, settings: &Value) -> Option<String> {
        let record =
            json!({"id": "d", "address": "", "url": url, "password": password, "settings": settings, "created_at": ""});
        let error = serde_json::from_value::<DestinationRecord>(record).unwrap().check().err()?;
        assert!(!error.message.contains("s3cret"), "{error}");
        Some(error.detail.unwrap().field)
    }

    #[test]
    fn url_is_split_and_its_address_has_no_path() {
        for (kind, url, expected) in [
            (AlertKind::Slack, "https://h.example/s3cret?a=b@c", ("https://h.example", "h.example", 443)),
            (AlertKind::Webhook, "http://[::1]:81?s3cret", ("http://[::1]:81", "[::1]", 81)),
            (AlertKind::Ntfy, "http://[::1]/sub/s3cret?auth=a/", ("http://[::1]", "[::1]", 80)),
            (AlertKind::Email, "smtp://m.example", ("smtp://m.example", "m.example", 587)),
            (AlertKind::Email, "smtps://m.example/", ("smtps://m.example", "m.example", 465)),
            (AlertKind::Email, "smtp+plain://10.0.0.1", ("smtp+plain://10.0.0.1", "10.0.0.1", 25)),
        ] {
            let target = AlertTarget::parse(kind, url).unwrap();
            assert_eq!((target.address, target.host, target.port), expected);
        }
        let slack = json!({"kind": "slack"});
        let urls = "|h.example|smtp://h|https://|https://:80|https://h:0|https://h:65536|https://h:+1|https://me:s3cret@h|\
            https://me:s3cret/@h|https://h/s3cret x|https://h/s3cret\r\nA: b|https://h/#s3cret|https://[h]|https://::1|https://é";
        for url in urls.split('|') {
            assert_eq!(refused(url, "", &slack).as_deref(), Some("url"), "{url}");
        }
        assert_eq!(refused("https://h/", "", &json!({"kind": "ntfy"})).as_deref(), Some("url"));
    }

    #[test]
    fn settings_must_fit_their_kind() {
        let mail =
            |from: &str, to: &str, user: &str| json!({"kind": "email", "from": from, "to": [to], "username": user});
        for (url, password, settings, expected) in [
            ("smtp://h", "s3cret é", mail("a+b@h", "o'c@h.example", "a:b"), None),
            ("smtp+plain://h", "", mail("a@h", "b@h", ""), None),
            ("smtp+plain://h", "s3cret", mail("a@h", "b@h", "a"), Some("url")),
            ("smtp://h/path", "", mail("a@h", "b@h", ""), Some("url")),
            ("smtp://h", "s3cret", mail("a@h", "b@h", ""), Some("username")),
            ("smtp://h", "", mail("a@h", "b@h", "a"), Some("password")),
            ("smtp://h", "\0s3cret", mail("a@h", "b@h", "a"), Some("password")),
            ("smtp://h", "", mail("A <a@h>", "b@h", ""), Some("from")),
            ("smtp://h", "", mail("a@h", "b@h>\r\nRCPT TO:<c@h", ""), Some("to")),
            ("smtp://h", "", json!({"kind": "email", "from": "a@h"}), Some("to")),
            ("https://h/t", "s3cret", json!({"kind": "ntfy"}), None),
            ("https://h/t", "s3cret x", json!({"kind": "ntfy"}), Some("password")),
            ("https://h/t", "s3cret", json!({"kind": "ntfy", "username": "a:b"}), Some("username")),
            ("https://h", "", json!({"kind": "slack", "to": ["a@h"]}), Some("to")),
            ("https://h", "", json!({"kind": "slack", "interval_s": 60}), Some("interval_s")),
            ("https://h", "", json!({"kind": "slack", "no_conditions": true}), Some("no_conditions")),
            ("https://h", "", json!({"kind": "slack", "deployments": ["failed", "failed"]}), Some("deployments")),
            ("https://h", "", json!({"kind": "slack", "ca": "text"}), Some("ca")),
            ("https://h", "", json!({"kind": "webhook"}), Some("signing_secret")),
            ("https://h", "", json!({"kind": "heartbeat", "interval_s": 4}), Some("interval_s")),
            ("https://h", "", json!({"kind": "heartbeat", "deployments": ["failed"]}), Some("deployments")),
        ] {
            assert_eq!(refused(url, password, &settings).as_deref(), expected, "{url} {settings}");
        }
    }

    #[test]
    fn fuzz_alert_url() {
        const PARTS: [&str; 16] =
            ["https://", "smtp://", "h", ".", ":", "8", "/", "?", "@", "[", "::1", "]", "\r\n", "é", "%", "-"];
        testkit::sweep("fuzz_alert_url", |seed| {
            let mut rng = stdx::Rng::new(seed);
            for _ in 0..200 {
                let mut url = PARTS[rng.index(2)].to_owned();
                (0..rng.index(8)).for_each(|_| url.push_str(PARTS[rng.index(PARTS.len())]));
                for target in
                    [AlertKind::Webhook, AlertKind::Email].into_iter().flat_map(|kind| AlertTarget::parse(kind, &url))
                {
                    let (_, authority) = target.address.split_once("://").unwrap();
                    assert!(authority.starts_with(target.host) && !authority.contains(['/', '?', '@']), "{url}");
                    assert!(url.bytes().all(|byte| byte.is_ascii_graphic()), "{url}");
                }
            }
        });
    }
}
