//! The calls of a GitHub App: its creation from a manifest, its installations and their tokens. The caller sends the requests.

use api::controller::{GithubApp, GithubAppRecord, GithubRepositories, NewGithubApp};
use api::keyring::Confidential;
use api::operator::{Fetch, Fetched};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use serde_json::{Value, json};
use types::{ApiError, Code};

use crate::Remote;

/// The repositories in one response. Each has about 6 KB, and a daemon returns 512 KiB.
const PAGE_SIZE: usize = 50;

/// The repositories and the installations that are listed. A page of the dashboard waits for these requests.
const REPOSITORIES_MAX: usize = 500;
const INSTALLATIONS_MAX: usize = 20;

/// The function that sends a request.
pub type Transport<'a> = &'a dyn Fn(Fetch) -> Result<Fetched, ApiError>;

/// The base URL of the API of a GitHub server.
#[must_use]
pub fn api_url(server: &str) -> String {
    match server.strip_prefix("https://") {
        Some(host) if host == "github.com" || host.ends_with(".ghe.com") => format!("https://api.{host}"),
        _ => format!("{server}/api/v3"),
    }
}

/// `OWNER/NAME` of a repository whose URL is one of this server, for HTTP.
#[must_use]
pub fn repository(server: &str, url: &str) -> Option<String> {
    let remote = Remote::parse(url).ok().filter(|remote| remote.password.is_none())?;
    let path = remote
        .url
        .get(..server.len())
        .filter(|start| start.eq_ignore_ascii_case(server))
        .and(remote.url.get(server.len()..))?;
    let (owner, name) = path.strip_prefix('/')?.trim_end_matches('/').split_once('/')?;
    let name = name.strip_suffix(".git").unwrap_or(name);
    let is_name = |text: &str| {
        !text.trim_matches('.').is_empty()
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    (is_name(owner) && is_name(name)).then(|| format!("{owner}/{name}"))
}

/// Whether a webhook's payload may concern the repository with this URL. One that cannot be read may concern all.
pub fn concerns(payload: &[u8]) -> impl Fn(&str) -> bool + use<> {
    let payload: Value = serde_json::from_slice(payload).unwrap_or_default();
    let ending = payload["repository"]["full_name"].as_str().map(|name| format!("/{}", name.to_ascii_lowercase()));
    move |url| {
        let url = url.trim_end_matches('/').to_ascii_lowercase();
        ending.as_ref().is_none_or(|ending| url.strip_suffix(".git").unwrap_or(&url).ends_with(ending))
    }
}

fn unexpected() -> ApiError {
    ApiError::new(Code::PreconditionFailed, "the server does not respond as GitHub does").hint("check its address")
}

/// The JSON of a response; null for the status 404.
fn read(send: Transport<'_>, request: Fetch) -> Result<Value, ApiError> {
    let response = send(request)?;
    let body = serde_json::from_str::<Value>(&response.body.0);
    let hint = match response.status {
        200..=299 => return body.map_err(|_| unexpected()),
        404 => return Ok(Value::Null),
        301 => "the repository was renamed or has moved: connect its new URL",
        401 => "the App or its key was deleted at GitHub, or the clock of a host is wrong",
        _ => "check at GitHub that the App's installation is not suspended",
    };
    let said = os::text::printable(body.unwrap_or_default()["message"].as_str().unwrap_or("no reason given"), 200);
    Err(ApiError::new(Code::PreconditionFailed, format!("GitHub responded with status {}: {said}", response.status))
        .hint(hint))
}

fn key(pem: &str) -> Result<RsaKeyPair, ApiError> {
    let text = String::from_iter(pem.lines().map(str::trim).filter(|line| !line.starts_with('-')));
    let der = BASE64.decode(text.as_bytes()).unwrap_or_default();
    let key = RsaKeyPair::from_der(&der).or_else(|_| RsaKeyPair::from_pkcs8(&der));
    key.map_err(|_| ApiError::new(Code::PreconditionFailed, "the GitHub App's key is not an RSA key"))
}

/// Exchanges the code of the manifest flow for the App. Its client secret is dropped, since no user signs in through it.
///
/// # Errors
/// If GitHub does not know the code.
pub fn create(send: Transport<'_>, new: &NewGithubApp, created_by: &str) -> Result<GithubAppRecord, ApiError> {
    let url =
        format!("{}/app-manifests/{}/conversions", api_url(&new.server), rpc::endpoint::percent_encode(&new.code));
    let made = read(send, Fetch { url, json: Some(String::new()), ca: new.ca.clone(), ..Fetch::default() })?;
    if made.is_null() {
        let error = ApiError::new(
            Code::PreconditionFailed,
            "GitHub does not know the code, which lasts an hour and works once",
        );
        return Err(error.hint("delete the App at GitHub, and create it again"));
    }
    let text = |name: &str| made[name].as_str().map(str::to_owned).ok_or_else(unexpected);
    let (pem, page) = (text("pem")?, text("html_url")?);
    key(&pem)?;
    let app = GithubApp {
        id: made["id"].as_u64().filter(|_| page.starts_with(&format!("{}/", new.server))).ok_or_else(unexpected)?,
        name: os::text::printable(&text("name")?, 100),
        server: new.server.clone(),
        install_url: format!("{page}/installations/new"),
        has_webhook: made["webhook_secret"].is_string(),
        created_by: created_by.to_owned(),
    };
    let webhook_secret = Confidential(text("webhook_secret").unwrap_or_else(|_| os::entropy::secret()));
    Ok(GithubAppRecord { app, ca: new.ca.clone(), private_key: Confidential(pem), webhook_secret })
}

/// A client that acts as the App.
pub struct Client<'a> {
    send: Transport<'a>,
    record: &'a GithubAppRecord,
    /// The JSON Web Token by which GitHub recognises the App.
    jwt: String,
}

impl std::fmt::Debug for Client<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client({})", self.record.app.name)
    }
}

impl<'a> Client<'a> {
    /// A client for the next few minutes. GitHub accepts ten, and the hosts' clocks may differ from its own.
    ///
    /// # Errors
    /// If the key cannot sign.
    pub fn new(send: Transport<'a>, record: &'a GithubAppRecord) -> Result<Client<'a>, ApiError> {
        let now_s = os::clock::wall().unix_millis() / 1_000;
        let parts = [
            json!({ "alg": "RS256", "typ": "JWT" }),
            json!({ "iss": record.app.id, "iat": now_s - 60, "exp": now_s + 300 }),
        ];
        let signed = parts.map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".");
        let key = key(&record.private_key.0)?;
        let mut signature = vec![0; key.public().modulus_len()];
        key.sign(&RSA_PKCS1_SHA256, &ring::rand::SystemRandom::new(), signed.as_bytes(), &mut signature)
            .map_err(|_| ApiError::new(Code::Internal, "cannot sign with the GitHub App's key"))?;
        Ok(Client { send, record, jwt: format!("{signed}.{}", BASE64URL_NOPAD.encode(&signature)) })
    }

    fn call(&self, token: &str, path: &str, body: Option<&Value>) -> Result<Value, ApiError> {
        let request = Fetch {
            url: api_url(&self.record.app.server) + path,
            authorization: Some(Confidential(format!("Bearer {token}"))),
            json: body.map(Value::to_string),
            ca: self.record.ca.clone(),
            form: None,
        };
        read(self.send, request)
    }

    /// The id of the installation that has a repository.
    ///
    /// # Errors
    /// If there is none, with the code `not_found`.
    pub fn installation(&self, repository: &str) -> Result<u64, ApiError> {
        self.call(&self.jwt, &format!("/repos/{repository}/installation"), None)?["id"].as_u64().ok_or_else(|| {
            let app = &self.record.app;
            ApiError::new(Code::NotFound, format!("the GitHub App {} is not installed on {repository}", app.name))
                .hint(format!("install it at {}", app.install_url))
        })
    }

    fn token_within(&self, installation: u64, limits: &Value) -> Result<String, ApiError> {
        let made = self.call(&self.jwt, &format!("/app/installations/{installation}/access_tokens"), Some(limits))?;
        made["token"].as_str().map(str::to_owned).ok_or_else(unexpected)
    }

    /// A token for one repository, which lasts an hour.
    ///
    /// # Errors
    /// If the App is not installed on it.
    pub fn token(&self, repository: &str) -> Result<Confidential, ApiError> {
        let limits = json!({ "repositories": [repository.rsplit('/').next()] });
        self.token_within(self.installation(repository)?, &limits).map(Confidential)
    }

    /// The repositories of the installations that are not suspended.
    ///
    /// # Errors
    /// If GitHub refuses.
    pub fn repositories(&self) -> Result<GithubRepositories, ApiError> {
        let installations = self.call(&self.jwt, &format!("/app/installations?per_page={INSTALLATIONS_MAX}"), None)?;
        let installations = installations.as_array().ok_or_else(unexpected)?;
        let mut all = GithubRepositories { urls: Vec::new(), has_more: installations.len() == INSTALLATIONS_MAX };
        for installation in installations.iter().filter(|one| one["suspended_at"].is_null()) {
            let id = installation["id"].as_u64().ok_or_else(unexpected)?;
            let token = self.token_within(id, &json!({ "permissions": { "metadata": "read" } }))?;
            for page in 1..=REPOSITORIES_MAX / PAGE_SIZE + 1 {
                if all.urls.len() >= REPOSITORIES_MAX {
                    all.has_more = true;
                    break;
                }
                let list =
                    self.call(&token, &format!("/installation/repositories?per_page={PAGE_SIZE}&page={page}"), None)?;
                let list = list["repositories"].as_array().ok_or_else(unexpected)?;
                all.urls.extend(list.iter().filter_map(|one| one["clone_url"].as_str()).map(str::to_owned));
                if list.len() < PAGE_SIZE {
                    break;
                }
            }
        }
        all.urls.sort();
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_only_for_a_repository_of_the_server_itself() {
        let name = |url| repository("https://github.com", url);
        for url in
            ["https://github.com/team/a.b.git", "https://GitHub.com/team/a.b/", "https://kim@github.com/team/a.b"]
        {
            assert_eq!(name(url).as_deref(), Some("team/a.b"), "{url}");
        }
        let others = "https://github.com.example.org/team/a https://github.com:8443/team/a http://github.com/team/a \
            git@github.com:team/a https://github.com/team/a/b https://github.com/team/.. https://github.com/team/a%2Fb \
            https://kim:secret@github.com/team/a";
        others.split(' ').for_each(|url| assert_eq!(name(url), None, "{url}"));
    }

    #[test]
    fn delivery_wakes_its_own_repository_or_all() {
        let push = concerns(br#"{"repository": {"full_name": "Team/App"}}"#);
        assert!(push("https://github.com/team/app.git") && !push("https://github.com/myteam/app"));
        assert!([&b"{\"repos"[..], b"{}"].iter().all(|payload| concerns(payload)("https://github.com/a/b")));
    }
}
