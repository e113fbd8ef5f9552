//! Chooses between the buildpacks, a Dockerfile and a Compose project.

use types::ApiError;
use types::app::Map;
use types::stack::{BUILD_COMMAND, BUILD_CONTEXT, BUILDER, BUILDPACK_FILES, DOCKERFILE};

/// The default names of a Dockerfile, in order.
pub(crate) const DOCKERFILE_NAMES: [&str; 3] = ["Dockerfile", "dockerfile", "Containerfile"];

/// The two ways to build an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    Buildpacks,
    Dockerfile,
}

/// The facts that the choice depends on.
pub(crate) struct Facts<'a> {
    pub(crate) env: &'a Map,
    /// The files in the app's directory.
    pub(crate) names: &'a [String],
    /// Whether `heroku.yml` names a Dockerfile.
    pub(crate) has_heroku_dockerfile: bool,
    /// Whether `app.json` names buildpacks, or the app was imported from a platform that uses them.
    pub(crate) prefers_buildpacks: bool,
    /// The method that built the current release, if one did.
    pub(crate) before: Option<Method>,
}

/// Whether the first commit of an app is a project. `compose` is the text of its Compose file.
///
/// A Compose file beside an app's own files is mostly for development, so it then needs `x-slipway`.
pub(crate) fn is_project(env: &Map, names: &[String], compose: Option<&str>) -> bool {
    let setting = |name: &str| env.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
    if let Some(builder) = setting(BUILDER) {
        return builder.eq_ignore_ascii_case("compose");
    }
    let mut marks = BUILDPACK_FILES.split_whitespace().chain(DOCKERFILE_NAMES).chain([
        "Procfile",
        "heroku.yml",
        ".buildpacks",
        "public",
    ]);
    let is_app = marks.any(|mark| names.iter().any(|name| name == mark));
    let is_configured =
        [DOCKERFILE, BUILD_CONTEXT, BUILD_COMMAND, "BUILDPACK_URL"].into_iter().any(|name| setting(name).is_some());
    let is_extended =
        |text: &str| text.lines().any(|line| line.split('#').next().is_some_and(|code| code.contains("x-slipway")));
    compose.is_some_and(|text| !is_configured && (!is_app || is_extended(text)))
}

/// The method, and a line about the one that is passed over.
pub(crate) fn choose(facts: &Facts<'_>) -> Result<(Method, Option<String>), ApiError> {
    let setting = |name: &str| facts.env.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
    let has = |name: &&str| facts.names.iter().any(|other| other == name);
    let is_configured = setting(DOCKERFILE).or(setting(BUILD_CONTEXT)).is_some();
    let dockerfile = DOCKERFILE_NAMES.into_iter().find(has).or(facts.has_heroku_dockerfile.then_some("heroku.yml"));
    let dockerfile = if is_configured { Some(setting(DOCKERFILE).unwrap_or("Dockerfile")) } else { dockerfile };
    let named = ["BUILDPACK_URL", BUILD_COMMAND].into_iter().find(|name| setting(name).is_some());
    let named = named.or(Some(".buildpacks").filter(has));
    let mark = named.or_else(|| BUILDPACK_FILES.split_whitespace().find(has));
    let is_marked = mark.is_some() || facts.prefers_buildpacks;
    let (method, reason) = match (setting(BUILDER).map(str::to_ascii_lowercase).as_deref(), facts.before) {
        (Some("dockerfile" | "docker"), _) => (Method::Dockerfile, format!("{BUILDER} is dockerfile")),
        (Some("buildpacks" | "buildpack"), _) => (Method::Buildpacks, format!("{BUILDER} is buildpacks")),
        (Some("compose"), _) => {
            let error = ApiError::invalid(BUILDER, "is compose, but only an app without code can become a project");
            return Err(
                error.hint("create another app for the project; `slipway project up --adopt` makes this one a service")
            );
        }
        (Some(other), _) => {
            return Err(ApiError::invalid(BUILDER, &format!("is {other:?}, and must be dockerfile or buildpacks")));
        }
        _ if dockerfile.is_none() => (Method::Buildpacks, String::new()),
        _ if is_configured => (Method::Dockerfile, "the app's settings specify a Dockerfile".to_owned()),
        (_, Some(Method::Buildpacks)) if is_marked => (Method::Buildpacks, "the app keeps its builder".to_owned()),
        (_, Some(Method::Dockerfile)) => (Method::Dockerfile, "the app keeps its builder".to_owned()),
        _ if named.is_some() && !facts.has_heroku_dockerfile => {
            (Method::Buildpacks, "the app specifies buildpacks".into())
        }
        _ if facts.prefers_buildpacks && mark.is_some() && !facts.has_heroku_dockerfile => {
            (Method::Buildpacks, "the app was set up for buildpacks".to_owned())
        }
        _ => (Method::Dockerfile, "a Dockerfile takes precedence in a new app".to_owned()),
    };
    let switch = |to: &str| format!("{reason}; to switch: slipway env set {BUILDER}={to}");
    let note = match (method, dockerfile, mark) {
        (Method::Buildpacks, Some(file), _) => Some(format!("{file} is not used, because {}", switch("dockerfile"))),
        (Method::Dockerfile, _, Some(mark)) => {
            Some(format!("The buildpack for {mark} is not used, because {}", switch("buildpacks")))
        }
        _ if facts.before.is_none_or(|before| before == method) => None,
        (Method::Buildpacks, ..) => Some("The app no longer has a Dockerfile, so buildpacks build it".to_owned()),
        (Method::Dockerfile, ..) => {
            Some("No buildpack matches the app any more, so its Dockerfile builds it".to_owned())
        }
    };
    Ok((method, note))
}

#[cfg(test)]
mod tests {
    use super::Method::{Buildpacks, Dockerfile};
    use super::*;

    #[test]
    fn a_compose_file_for_development_does_not_make_a_project() {
        let is_project = |names: &str, builder: &str, file: Option<&str>| {
            is_project(
                &[(BUILDER.into(), builder.into())].into(),
                &Vec::from_iter(names.split(' ').map(str::to_owned)),
                file,
            )
        };
        assert!(is_project("page README", "", Some("services: {}")) && !is_project("page", "", None));
        assert!(
            !is_project("package.json", "", Some("# x-slipway")) && is_project("Dockerfile", "", Some("x-slipway: {}"))
        );
        assert!(is_project("Dockerfile", "compose", None) && !is_project("page", "dockerfile", Some("x-slipway: {}")));
    }

    fn chosen(names: &str, env: &str, before: Option<Method>) -> Result<(Method, Option<String>), ApiError> {
        let names = Vec::from_iter(names.split(' ').map(str::to_owned));
        let env = env.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).into_iter().collect();
        let has_heroku_dockerfile = names.contains(&"heroku.yml".to_owned());
        choose(&Facts { env: &env, names: &names, has_heroku_dockerfile, prefers_buildpacks: false, before })
    }

    #[test]
    fn app_keeps_its_builder_and_is_told_of_the_other() {
        for (names, env, before, method, note) in [
            ("Dockerfile", "", None, Dockerfile, ""),
            ("go.mod", "", None, Buildpacks, ""),
            ("Dockerfile go.mod", "", None, Dockerfile, "The buildpack for go.mod is not used"),
            ("Dockerfile go.mod", "", Some(Buildpacks), Buildpacks, "Dockerfile is not used"),
            ("Dockerfile .buildpacks", "", None, Buildpacks, "Dockerfile is not used"),
            ("Dockerfile .buildpacks", "", Some(Dockerfile), Dockerfile, "The buildpack for .buildpacks"),
            ("heroku.yml .buildpacks", "", None, Dockerfile, "The buildpack for .buildpacks"),
            (
                "Containerfile Gemfile",
                "SLIPWAY_BUILDER=buildpacks",
                Some(Dockerfile),
                Buildpacks,
                "Containerfile is not",
            ),
            (
                "Dockerfile Gemfile",
                "SLIPWAY_BUILDER=Dockerfile",
                Some(Buildpacks),
                Dockerfile,
                "The buildpack for Gemfile",
            ),
            ("Gemfile", "SLIPWAY_DOCKERFILE=a/b", Some(Buildpacks), Dockerfile, "The buildpack for Gemfile"),
            ("Dockerfile", "", Some(Buildpacks), Dockerfile, "No buildpack matches"),
            ("Gemfile", "", Some(Dockerfile), Buildpacks, "The app no longer has"),
        ] {
            let (got, text) = chosen(names, env, before).unwrap();
            let text = text.unwrap_or_default();
            assert!(got == method && text.starts_with(note) && text.is_empty() == note.is_empty(), "{names}: {text}");
        }
        assert!(chosen("Dockerfile", "SLIPWAY_BUILDER=nix", None).unwrap_err().message.contains("nix"));
    }
}
