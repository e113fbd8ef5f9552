//! Ready-made apps: reads a catalog in the format of Coolify's templates, and converts one to a project's file.
//!
//! A catalog is untrusted. A converted file reads no file and no variable of the user's machine, and opens no port without a password.

mod template;
mod variables;

use std::collections::BTreeMap;
use std::time::Duration;

use api::controller::Registries;
use data_encoding::BASE64;
use image::registry::{Options, PlainHttp, Registry};
use image::{Reference, Root, Source as _, SourceError};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use types::{ApiError, Fault};

pub use self::template::{Choices, Converted};

/// Coolify's templates at one commit, and their licence.
const DEFAULT: &str = "https://raw.githubusercontent.com/coollabsio/coolify/379abb252621f34b318190bd49b614aed9818716/templates/\
                       service-templates-latest.json#sha256=5439c43d4dcb750523c01efc814e8bd0ffd2c99686be495ae392a223504782ba";
const DEFAULT_CREDIT: &str = "Coolify's catalog (github.com/coollabsio/coolify), under the Apache License 2.0";

/// The largest catalog.
pub const BYTES_MAX: u64 = 8 << 20;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The templates of a catalog.
#[derive(Clone, Debug)]
pub struct Catalog {
    /// Its origin and its licence, for users.
    pub credit: String,
    templates: BTreeMap<String, Entry>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Entry {
    slogan: Option<String>,
    documentation: Option<String>,
    category: Option<String>,
    tags: Option<Vec<String>>,
    port: Value,
    /// The Compose file, in base64.
    compose: String,
}

/// A template, as a search lists it.
#[derive(Clone, Debug, Serialize)]
pub struct Listing {
    /// Its name.
    pub name: String,
    /// One line about the app.
    pub description: String,
    /// Its category, in lower case. It is empty if the catalog gives none.
    pub category: String,
    /// The URL of the app's manual.
    pub documentation: Option<String>,
}

impl Catalog {
    /// Downloads the catalog at a URL, or else the default one.
    ///
    /// # Errors
    /// If it is unreachable, or is not the pinned file.
    pub fn download(location: Option<&str>) -> Result<Catalog, ApiError> {
        let location = location.unwrap_or(DEFAULT);
        let url = location.split('#').next().unwrap_or(location);
        let failed = |cause: String| {
            let error = Fault::RegistryUnreachable.error(format!("the catalog at {url} was not read: {cause}"));
            error.hint("check the network, or use a copy: slipway registry catalog URL")
        };
        let client =
            outbound::Client::new(outbound::Options { total_timeout: Some(TIMEOUT), ..outbound::Options::default() });
        let mut response =
            client.and_then(|client| client.download(url)).map_err(|error| failed(os::text::chain(&error)))?;
        match response.status {
            200 => Catalog::parse(location, &response.body(BYTES_MAX).map_err(|error| failed(error.to_string()))?),
            status => Err(failed(format!("the server responded with {status}"))),
        }
    }

    /// Reads a catalog. `location` may end with `#sha256=DIGEST`, which the bytes must then have.
    ///
    /// # Errors
    /// If they are no catalog, or have another digest.
    pub fn parse(location: &str, bytes: &[u8]) -> Result<Catalog, ApiError> {
        let (place, pin) = location.split_once('#').unwrap_or((location, ""));
        let invalid = |cause: String| {
            Fault::Validation.error(format!("the catalog at {place} {cause}")).hint("check its location")
        };
        let digest = format!("sha256={}", image::digest_of(bytes));
        if !pin.is_empty() && !pin.eq_ignore_ascii_case(&digest) {
            return Err(invalid(format!("has {digest}, and is pinned to {pin}")));
        }
        let mut templates: BTreeMap<String, Entry> =
            serde_json::from_slice(bytes).map_err(|error| invalid(format!("is not valid at line {}", error.line())))?;
        let is_name = |name: &str| {
            (1..=80).contains(&name.len())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        templates.retain(|name, _| is_name(name) && !name.starts_with('-'));
        let credit = match DEFAULT.ends_with(&digest) {
            true => DEFAULT_CREDIT.to_owned(),
            false => format!(
                "the catalog at {}, under the licence that its publisher gives",
                os::text::printable(place, 200)
            ),
        };
        Ok(Catalog { credit, templates })
    }

    /// The templates that have all words of a text, with those first that have it in their names.
    #[must_use]
    pub fn search(&self, text: &str) -> Vec<Listing> {
        let text = text.trim().to_lowercase();
        let matches = |(name, entry): &(&String, &Entry)| {
            let parts = entry.slogan.iter().chain(&entry.category).chain(entry.tags.iter().flatten()).chain([*name]);
            let all = Vec::from_iter(parts.map(String::as_str)).join(" ").to_lowercase();
            text.split_whitespace().all(|word| all.contains(word))
        };
        let listing = |(name, entry): (&String, &Entry)| {
            let manual = entry.documentation.as_deref().and_then(|url| url.split('?').next());
            let is_url = |url: &&str| url.starts_with("https://") && url.bytes().all(|byte| byte.is_ascii_graphic());
            Listing {
                name: name.clone(),
                description: os::text::printable(entry.slogan.as_deref().unwrap_or_default(), 200),
                category: os::text::printable(entry.category.as_deref().unwrap_or_default(), 40).to_lowercase(),
                documentation: manual.filter(is_url).map(str::to_owned),
            }
        };
        let mut found = Vec::from_iter(self.templates.iter().filter(matches).map(listing));
        found.sort_by_key(|one| !one.name.contains(&text));
        found
    }

    /// Converts a template. `pin` finds the digest of an image.
    ///
    /// # Errors
    /// With the reason, if it cannot run here.
    pub fn convert(&self, name: &str, choices: &Choices<'_>, pin: template::Pin<'_>) -> Result<Converted, ApiError> {
        let entry = self.templates.get(name).ok_or_else(|| {
            let similar = Vec::from_iter(self.search(name).into_iter().take(8).map(|one| one.name)).join(", ");
            let hint = if similar.is_empty() {
                "`slipway project new` lists them".to_owned()
            } else {
                format!("these match: {similar}")
            };
            ApiError::not_found("template", &os::text::printable(name, 80)).hint(hint)
        })?;
        let port = entry.port.as_str().map_or_else(|| entry.port.to_string(), str::to_owned);
        let port = port.split(',').next().and_then(|port| port.trim().parse().ok());
        let text = BASE64.decode(entry.compose.as_bytes()).map_err(|_| "it is not in base64".to_owned());
        let mut converted = text.and_then(|text| template::convert(&text, port, choices, pin)).map_err(|reason| {
            let reason = Vec::from_iter(reason.lines().take(5).map(|line| os::text::printable(line, 300))).join("\n");
            Fault::Validation
                .error(format!("the template {name} cannot run here: {reason}"))
                .hint("choose another, or write the file yourself")
        })?;
        converted.file.insert_str(0, &format!("# Converted from the template {name} of\n# {}.\n", self.credit));
        Ok(converted)
    }
}

/// The explanation of a new app's password.
pub const PASSWORD_NOTE: &str = "the app's URLs take this password with any user name, so that no stranger gets its setup page; it is \
                                 not shown again. Once you have an account, remove the key with its digest from the file and deploy it. Until then, \
 the app gets no header Authorization, which its API may need, and its TCP ports admit nobody";

/// A random password for [`Choices`].
#[must_use]
pub fn password() -> String {
    format!("{:.32}", os::entropy::secret())
}

/// The default name of a template's project. It leaves room for the names of services.
#[must_use]
pub fn project_name(template: &str) -> String {
    let name = template.split("-with").next().unwrap_or(template).to_ascii_lowercase().replace('.', "-");
    let start = if name.starts_with(|c: char| c.is_ascii_alphabetic()) { "" } else { "app-" };
    let short = format!("{name:.15}");
    let words = short.rsplit_once('-').filter(|_| short.len() < name.len()).map_or(short.as_str(), |(words, _)| words);
    format!("{start}{}", words.trim_end_matches(['-', '_']))
}

/// The digest that a tag has now, in its registry or in the cluster's mirror. No login is sent.
///
/// # Errors
/// If the registry does not tell.
pub fn digest(name: &Reference, registries: &Registries) -> Result<types::Digest, ApiError> {
    let access = registries.access(&name.location()).0;
    let location = access.mirror.as_ref().map_or_else(|| Ok(name.clone()), |mirror| name.at_mirror(mirror));
    let location = location.map_err(|error| ApiError::invalid("the mirror", error.rule))?;
    let plain_http = if access.settings.plain_http { PlainHttp::Registry } else { PlainHttp::Loopback };
    let options = Options { credentials: None, extra_cas: access.settings.ca.into_bytes(), plain_http };
    let registry = Registry::open(&location, options).map_err(SourceError::from)?;
    match registry.head()? {
        Some(digest) => Ok(digest),
        None => match registry.root()? {
            Root::Document(document) => Ok(image::digest_of(&document.bytes)),
            Root::Images(_) => Err(ApiError::not_found("manifest of", &name.to_string())),
        },
    }
}

#[cfg(test)]
mod tests;
