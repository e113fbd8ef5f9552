//! The URL of a connected repository.

use api::controller::ForgeKind;
use rpc::endpoint::percent_decode;
use types::ApiError;

const BYTES_MAX: usize = 2_000;

/// The length from which a user name without a password is also used as the token. It is a secret at any length.
const TOKEN_CHARS_MIN: usize = 20;

/// A repository's URL, split into parts. No part can be taken for an option of git or ssh.
#[derive(Clone, PartialEq, Eq)]
pub struct Remote {
    /// The URL without the login of HTTP, either part of which may be a secret.
    pub(crate) url: String,
    scheme: &'static str,
    /// The user name for HTTP. It equals `password` if a token stands in its place.
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    host: String,
    port: Option<u16>,
    path: String,
}

impl std::fmt::Debug for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url)
    }
}

fn invalid(rule: &str) -> ApiError {
    ApiError::invalid("url", rule)
        .hint("use the URL for `git clone`, such as https://example.com/team/app.git or git@example.com:team/app.git")
}

fn is_word(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with('-')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn split_port(address: &str) -> Result<(&str, Option<u16>), ApiError> {
    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => {
            (host, Some(port.parse().ok().filter(|port| *port > 0).ok_or_else(|| invalid("has an invalid port"))?))
        }
        None => (address, None),
    };
    let ipv6 = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match ipv6.map_or_else(|| is_word(host), |address| address.parse::<::core::net::Ipv6Addr>().is_ok()) {
        true => Ok((host, port)),
        false => Err(invalid("has no valid host")),
    }
}

impl Remote {
    /// Parses an `https`, `http`, `git` or `ssh` URL, or `USER@HOST:PATH`.
    ///
    /// # Errors
    /// The message does not quote the text, which may have a password.
    pub fn parse(text: &str) -> Result<Remote, ApiError> {
        if text.len() > BYTES_MAX || text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '\\') {
            return Err(invalid("must have at most 2,000 bytes, and no spaces or backslashes"));
        }
        if text.contains(['#', '?']) {
            return Err(invalid(
                "must have no # or ?: the branch is a setting of its own, and a password needs %23 and %3F",
            ));
        }
        let (scheme, separator, (authority, path)) = match text.split_once("://") {
            Some((scheme, rest)) => {
                let known =
                    ["https", "http", "git", "ssh"].into_iter().find(|known| scheme.eq_ignore_ascii_case(known));
                (
                    known.ok_or_else(|| invalid("must start with https://, http://, git:// or ssh://"))?,
                    '/',
                    rest.split_once('/').unwrap_or((rest, "")),
                )
            }
            None => {
                let parts = text.split_once(':').filter(|(authority, _)| authority.find('@').is_some_and(|at| at > 0));
                ("ssh", ':', parts.ok_or_else(|| invalid("is not a URL"))?)
            }
        };
        if path.trim_matches('/').is_empty() || path.starts_with(['-', ':']) {
            return Err(invalid("has no valid path"));
        }
        if path.contains('@') {
            return Err(invalid("has an @ after its host: write a / in a password as %2F"));
        }
        let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (host, port) = split_port(address)?;
        let is_http = scheme.starts_with("http");
        let name = login.split(':').next().unwrap_or_default();
        let (user, password) = match login.split_once(':') {
            _ if !is_http && !login.is_empty() && (scheme == "git" || !is_word(login)) => {
                return Err(invalid("may have a password only with https, and a user name only with https or ssh"));
            }
            // GitHub's tokens are often written in the place of the user name.
            _ if is_http && ["ghp_", "gho_", "ghs_", "github_pat_"].iter().any(|start| login.starts_with(start)) => {
                ("", name)
            }
            None | Some((_, "" | "x-oauth-basic")) if is_http && name.len() >= TOKEN_CHARS_MIN => (name, name),
            Some(both) => both,
            None => (login, ""),
        };
        let decode = |text: &str| {
            let decoded = percent_decode(text).filter(|text| !text.contains(char::is_control));
            Ok::<_, ApiError>(
                Some(decoded.ok_or_else(|| invalid("has an invalid % sequence in its login"))?)
                    .filter(|text| !text.is_empty()),
            )
        };
        let start = if separator == '/' { format!("{scheme}://") } else { String::new() };
        let account = if user.is_empty() || is_http { String::new() } else { format!("{user}@") };
        Ok(Remote {
            url: format!("{start}{account}{}{separator}{path}", address.to_ascii_lowercase()),
            scheme,
            user: decode(user)?.filter(|_| is_http),
            password: decode(password)?,
            host: host.to_ascii_lowercase(),
            port,
            path: path.trim_matches('/').trim_end_matches(".git").to_owned(),
        })
    }

    /// Whether git uses SSH, and so the deploy key.
    #[must_use]
    pub fn is_ssh(&self) -> bool {
        self.scheme == "ssh"
    }

    /// The scheme, host and port of its web server, which for SSH and the git protocol is a guess.
    pub(crate) fn origin(&self) -> String {
        match (self.scheme, self.port) {
            ("http" | "https", Some(port)) => format!("{}://{}:{port}", self.scheme, self.host),
            ("http", None) => format!("http://{}", self.host),
            _ => format!("https://{}", self.host),
        }
    }

    /// The kind of server that its host name suggests.
    pub(crate) fn forge(&self) -> ForgeKind {
        match self.host.split('.').next().unwrap_or_default() {
            _ if self.host == "ssh.github.com" => ForgeKind::Github,
            _ if self.host == "altssh.gitlab.com" => ForgeKind::Gitlab,
            "github" => ForgeKind::Github,
            "gitlab" => ForgeKind::Gitlab,
            "gitea" | "forgejo" | "codeberg" => ForgeKind::Gitea,
            _ => ForgeKind::Git,
        }
    }

    /// The usual base URL of the forge's API.
    pub(crate) fn api_url(&self, forge: ForgeKind) -> String {
        match (forge, self.host.as_str()) {
            (ForgeKind::Git, _) => String::new(),
            (ForgeKind::Github, "github.com" | "ssh.github.com") => "https://api.github.com".to_owned(),
            (ForgeKind::Github, _) => self.origin() + "/api/v3",
            (ForgeKind::Gitlab, "altssh.gitlab.com") => "https://gitlab.com/api/v4".to_owned(),
            (ForgeKind::Gitlab, _) => self.origin() + "/api/v4",
            (ForgeKind::Gitea, _) => {
                let prefix = self.path.rsplitn(3, '/').nth(2).map(|prefix| format!("/{prefix}"));
                format!("{}{}/api/v1", self.origin(), prefix.unwrap_or_default())
            }
        }
    }

    /// The repository's name in the forge's API, such as `team/app`. A forge may be served below a path.
    pub(crate) fn project(&self, forge: ForgeKind, api_url: &str) -> Option<String> {
        let mut parts = self.path.rsplit('/');
        let (name, owner) = (parts.next()?, parts.next()?);
        if forge != ForgeKind::Gitlab {
            return Some(format!("{owner}/{name}"));
        }
        let prefix =
            api_url.splitn(4, '/').nth(3).and_then(|path| path.strip_suffix("api/v4")).filter(|_| !self.is_ssh());
        Some(prefix.and_then(|prefix| self.path.strip_prefix(prefix)).unwrap_or(&self.path).to_owned())
    }
}

#[cfg(test)]
mod tests;
