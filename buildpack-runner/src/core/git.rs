//! Logins for private git servers, and the relative URLs of submodules.

use types::app::Map;
use types::stack::GIT_LOGINS;

/// The start of Heroku's variables for a login. The rest is the host, with `__` for each dot.
const HEROKU_PREFIX: &str = "GO_GIT_CRED__HTTPS__";

/// The text of a `.netrc` with the logins in the config variables. git and Go both read that file.
///
/// # Errors
/// If an entry is invalid. The message does not quote it.
pub fn netrc(env: &Map) -> Result<String, String> {
    let mut text = String::new();
    for (number, entry) in (1..).zip(env.get(GIT_LOGINS).map_or("", String::as_str).split_whitespace()) {
        let parts = entry.strip_prefix("https://").unwrap_or(entry).trim_end_matches('/').rsplit_once('@');
        let line = parts.and_then(|(login, host)| machine(host, login));
        text += &line.ok_or_else(|| format!("{GIT_LOGINS}, entry {number}: expected USER:TOKEN@HOST"))?;
    }
    let of_heroku = env.iter().filter_map(|(name, login)| Some((name.strip_prefix(HEROKU_PREFIX)?, login)));
    text.extend(of_heroku.filter_map(|(host, login)| machine(&host.replace("__", "."), login.trim())));
    Ok(text)
}

fn machine(host: &str, login: &str) -> Option<String> {
    // The file's format has no ports.
    let host = host.split(':').next()?.to_ascii_lowercase();
    // GitHub and GitLab both accept a token with this user.
    let (user, password) = login.split_once(':').unwrap_or(("oauth2", login));
    let is_word = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic() && c != '"');
    let is_host = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || c == '.' || c == '-');
    (is_host && is_word(user) && is_word(password))
        .then(|| format!("machine {host} login {user} password {password}\n"))
}

/// Whether a submodule's URL is relative to that of its repository.
#[must_use]
pub fn is_relative(url: &str) -> bool {
    url.starts_with("../") || url.starts_with("./")
}

/// The absolute form of a relative URL. A build has no SSH key, so an SSH origin stands for the same path over HTTPS.
/// `None` if the origin is not a URL, or if the path leaves its server.
#[must_use]
pub fn resolve(origin: &str, relative: &str) -> Option<String> {
    fn https(authority: &str) -> Option<String> {
        Some(format!("https://{}", authority.rsplit('@').next()?.split(':').next()?))
    }
    let (server, path) = match origin.split_once("://") {
        Some((scheme, rest)) => {
            let (authority, path) = rest.split_once('/')?;
            (if scheme == "ssh" { https(authority)? } else { format!("{scheme}://{authority}") }, path)
        }
        None => {
            let (authority, path) = origin.split_once(':')?;
            (https(authority)?, path)
        }
    };
    let mut parts = Vec::new();
    for part in path.split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().checked_sub(1)?),
            _ => parts.push(part),
        }
    }
    Some(format!("{server}/{}", parts.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_become_a_netrc_and_a_wrong_one_is_not_quoted() {
        let of = |name: &str, value: &str| netrc(&[(name.to_owned(), value.to_owned())].into());
        assert_eq!(
            of(GIT_LOGINS, "ann:p@ss@Git.test:8443\nhttps://token@b.test/").unwrap(),
            "machine git.test login ann password p@ss\nmachine b.test login oauth2 password token\n"
        );
        assert_eq!(of("GO_GIT_CRED__HTTPS__GIT__TEST", "a:b").unwrap(), "machine git.test login a password b\n");
        assert_eq!(of("GO_GIT_CRED__HTTPS__GIT__TEST", "a b\nc").unwrap(), "");
        for wrong in ["secret", "secret@", "a:secret@b.test/team", ":secret@b.test"] {
            assert!(!of(GIT_LOGINS, wrong).unwrap_err().contains("secret"), "{wrong}");
        }
    }

    #[test]
    fn relative_url_starts_at_the_repository_itself() {
        for (origin, relative, url) in [
            ("https://a.test/team/blog.git", "../theme.git", Some("https://a.test/team/theme.git")),
            ("http://me@a.test:3000/team/blog/", "../../other/lib", Some("http://me@a.test:3000/other/lib")),
            ("https://a.test/blog", "./lib", Some("https://a.test/blog/lib")),
            ("git@a.test:team/blog.git", "../theme", Some("https://a.test/team/theme")),
            ("ssh://git@a.test:2222/team/blog", "../theme", Some("https://a.test/team/theme")),
            ("https://a.test/blog", "../../b.test/lib", None),
            ("blog", "../lib", None),
        ] {
            assert_eq!(resolve(origin, relative).as_deref(), url, "{origin} {relative}");
        }
    }
}
