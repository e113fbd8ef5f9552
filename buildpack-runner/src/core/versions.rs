//! Chooses a language version: the one that the app requests, else the one that it currently uses, else the default.

use types::stack::{Deployed, Language, Runtime, Version, version_settings};

use super::project::PlanError;
use super::range::{Dialect, Range};
use super::version_files::{Ask, Asks};

/// The release series that a range may get, most preferred first. The first is the default. A file may name any other.
fn series(language: Language) -> impl Iterator<Item = Version> {
    let numbers: &[&[u32]] = match language {
        Language::Python => &[&[3, 13], &[3, 14], &[3, 12], &[3, 11], &[3, 10]],
        Language::Nodejs => &[&[26], &[24], &[22], &[20], &[25]],
        Language::Ruby => &[&[3, 4], &[4, 0], &[3, 3], &[3, 2]],
        Language::Go => &[&[1, 26]],
        Language::Java => &[&[21], &[25], &[17]],
        Language::Rust => &[&[1, 96]],
        Language::Bun => &[&[1]],
        Language::Deno => &[&[2]],
    };
    numbers.iter().map(|numbers| Version::new(numbers))
}

/// The names of Node.js's long-term releases, from version 4 on.
const LTS_NAMES: [&str; 12] = [
    "argon", "boron", "carbon", "dubnium", "erbium", "fermium", "gallium", "hydrogen", "iron", "jod", "krypton",
    "lithium",
];

/// A version, and the reason for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The runtime.
    pub runtime: Runtime,
    /// The reason, as a sentence fragment: `.nvmrc, line 1 requires 22`.
    pub reason: String,
    /// A warning about a requested version that is not used.
    pub warning: Option<String>,
}

impl Ask {
    fn told(&self) -> String {
        format!("{} requires {}", self.source, os::text::printable(&self.text, 60))
    }

    /// The text as a range, without the decorations of version managers.
    fn range(&self, language: Language) -> Result<Range, PlanError> {
        let lower = self.text.to_ascii_lowercase();
        let mut text =
            ["cpython", "python", "ruby", "go"].iter().find_map(|name| lower.strip_prefix(name)).unwrap_or(&lower);
        text = text.trim_start_matches(['-', '@', ' ']);
        let name = text.trim_start_matches("lts").trim_start_matches(['/', '-']);
        let text = match (language, text) {
            (_, "latest" | "stable" | "system" | "current" | "node" | "default" | "lts") => "*".to_owned(),
            (Language::Nodejs, _) if text.starts_with("lts") && name == "*" => "18||20||22||24||26".to_owned(),
            (Language::Nodejs, _) if let Some(at) = LTS_NAMES.iter().position(|one| *one == name) => {
                (4 + 2 * at).to_string()
            }
            // `temurin-21.0.2+13`, `21-tem`, `1.8`: every maker numbers its builds in its own way.
            (Language::Java, _) => {
                let version =
                    text.split('-').find(|part| part.starts_with(|c: char| c.is_ascii_digit())).unwrap_or(text);
                version.strip_prefix("1.").unwrap_or(version).split(['.', '+', '_']).next().unwrap_or(text).to_owned()
            }
            (Language::Ruby, _) if !text.contains("ruby") => text.split('p').next().unwrap_or(text).to_owned(),
            (Language::Go, _) => text.split(['r', 'b']).next().unwrap_or(text).to_owned(),
            (Language::Python, _) if !text.contains(['<', '>', '=', '|']) => {
                text.split_whitespace().next().unwrap_or(text).to_owned()
            }
            _ => text.to_owned(),
        };
        let dialect = if language == Language::Python { Dialect::Python } else { Dialect::Npm };
        Range::parse(&text, dialect).ok_or_else(|| self.unavailable(language))
    }

    fn unavailable(&self, language: Language) -> PlanError {
        let mut usual: Vec<Version> = series(language).collect();
        usual.sort();
        let usual = Vec::from_iter(usual.iter().map(ToString::to_string)).join(", ");
        PlanError::Version(format!(
            "{}, which is not a release of {}; common versions: {usual}",
            self.told(),
            language.title()
        ))
    }
}

fn deployed_version(language: Language, deployed: &Deployed) -> Option<Version> {
    deployed.runtimes.iter().find(|runtime| runtime.language == language).map(|runtime| runtime.series().version)
}

/// Choose the version.
///
/// # Errors
/// If the requested version is not a release.
pub fn choose(language: Language, asks: &Asks, deployed: &Deployed) -> Result<Choice, PlanError> {
    let kept = deployed_version(language, deployed);
    let suited = asks.suited.as_ref().filter(|_| kept.is_none() && asks.pin.is_none());
    let best = |range: &Range| {
        let nearest = suited.and_then(|(suited, _)| {
            series(language).chain([*suited]).filter(|version| version >= suited && range.admits(*version)).min()
        });
        kept.or(nearest).into_iter().chain(series(language)).find(|version| range.admits(*version))
    };
    let choice = |version, reason, warning| {
        let reason = match suited {
            Some((other, why)) if *other == version => format!("{why}, pinned once it is deployed"),
            _ => reason,
        };
        Choice { runtime: Runtime { language, version }, reason, warning }
    };
    let ranged = |ask: &Option<Ask>| ask.clone().map(|ask| ask.range(language).map(|range| (ask, range))).transpose();
    let (ask, range, warning) = match (ranged(&asks.pin)?, ranged(&asks.constraint)?) {
        (None, None) => {
            let reason = if kept.is_some() {
                "the version of the last deployment"
            } else {
                "the default, pinned once it is deployed"
            };
            return Ok(choice(best(&Range::any()).expect("every language has a default"), reason.to_owned(), None));
        }
        (Some((ask, range)), None) | (None, Some((ask, range))) => (ask, range, None),
        (Some((pin, pinned)), Some((constraint, allowed))) => match pinned.and(&allowed) {
            both if both.fallback(1).is_some() => (pin, both, None),
            _ => (
                constraint.clone(),
                allowed,
                Some(format!("{}, which conflicts with {}", pin.told(), constraint.source)),
            ),
        },
    };
    let version = best(&range).or_else(|| range.fallback(language.series_parts()));
    Ok(choice(version.ok_or_else(|| ask.unavailable(language))?, ask.told(), warning))
}

/// The newest series that the platform is guaranteed to provide.
#[must_use]
pub fn newest(language: Language) -> Version {
    series(language).max().expect("every language has a default")
}

/// A warning for a series whose security releases the stack does not get. An app that names an old Python or Node.js gets none,
/// because the end of those is public.
#[must_use]
pub fn security_warning(runtime: Runtime, asks: &Asks) -> Option<String> {
    let is_requested = asks.pin.is_some() || asks.constraint.is_some();
    let Runtime { language, version } = runtime.series();
    let (oldest, cause) = match language {
        Language::Ruby => (
            newest(language),
            "gets no more security releases in the stack, whose source updates only the newest series",
        ),
        Language::Python if !is_requested => (Version::new(&[3, 11]), "gets no more security releases"),
        Language::Nodejs if !is_requested => (Version::new(&[22]), "gets no more security releases"),
        _ => return None,
    };
    let setting = version_settings(language)[0];
    (version < oldest).then(|| {
        format!("{} {version} {cause}\nto move to {oldest}: slipway env set {setting}={oldest}", language.title())
    })
}

/// For an app that was deployed when its version files were ignored: its current version, if the files request an unusual version or
/// `is_lacking` is set. A push that worked before must not be rejected because of an unchanged file.
#[must_use]
pub fn tolerate(language: Language, asks: &Asks, deployed: &Deployed, is_lacking: bool) -> Option<Choice> {
    // Such an app had the Node.js that it asked for, and Python's tools now enforce the project's range.
    let is_binding = language == Language::Nodejs || (language == Language::Python && asks.pin.is_none());
    let unasked = Deployed::default();
    let kept =
        choose(language, &Asks::default(), if language == Language::Nodejs { &unasked } else { deployed }).ok()?;
    let is_usual = |version| version == kept.runtime.version || series(language).any(|usual| usual == version);
    let ask = match choose(language, asks, deployed) {
        Ok(choice)
            if is_usual(choice.runtime.series().version)
                || Some(choice.runtime.version) == deployed_version(language, deployed) =>
        {
            return None;
        }
        Ok(_) if is_binding && !is_lacking => return None,
        Ok(choice) => choice.reason,
        Err(error) => error.to_string(),
    };
    let warning = format!(
        "{ask}\nthe app was previously deployed without it, and keeps {} {} until that file changes",
        language.title(),
        kept.runtime.version
    );
    Some(Choice { warning: Some(warning), ..kept })
}
