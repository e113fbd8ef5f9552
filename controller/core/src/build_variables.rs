//! The config variables that affect a build: those that a preview needs, and those that a promotion cannot change.

use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::Map;
use types::secret::{HIDDEN, password};
use types::stack::BUILD_ARG_PREFIX;

/// The starts of the variables that front-end frameworks write into their bundles.
const BUNDLED_PREFIXES: [&str; 11] = [
    "EXPO_PUBLIC_",
    "GATSBY_",
    "MIX_PUSHER_",
    "NEXT_PUBLIC_",
    "NG_APP_",
    "NUXT_ENV_",
    "PUBLIC_",
    "REACT_APP_",
    "STORYBOOK_",
    "VITE_",
    "VUE_APP_",
];

/// The variables that hold the commands, the buildpacks and the options of a build.
const INSTRUCTIONS: [&str; 27] = [
    "BUILDPACK_URL",
    "BUNDLE_WITHOUT",
    "CGO_CFLAGS",
    "CGO_CPPFLAGS",
    "CGO_CXXFLAGS",
    "CGO_ENABLED",
    "CGO_LDFLAGS",
    "DISABLE_COLLECTSTATIC",
    "GOAMD64",
    "GOARM64",
    "GOEXPERIMENT",
    "GOFIPS140",
    "GOFLAGS",
    "GOWORK",
    "GO_INSTALL_PACKAGE_SPEC",
    "GO_LINKER_SYMBOL",
    "GO_LINKER_VALUE",
    "GRADLE_TASK",
    "MAVEN_CUSTOM_GOALS",
    "MAVEN_CUSTOM_OPTS",
    "MAVEN_SETTINGS_PATH",
    "NPM_CONFIG_PRODUCTION",
    "RUST_CARGO_BUILD_FLAGS",
    "SLIPWAY_BUILD_COMMAND",
    "SLIPWAY_START_COMMAND",
    "UV_NO_SYNC",
    "YARN_PRODUCTION",
];

/// The tools whose version `NAME_VERSION` chooses.
const VERSIONED: [&str; 14] =
    ["BUN", "DENO", "GO", "JAVA", "NODE", "NPM", "PHP", "PNPM", "POETRY", "PYTHON", "RUBY", "RUST", "UV", "YARN"];

/// The starts of other variables that builds read. They often have the login of a package registry.
const TOOL_PREFIXES: [&str; 9] =
    ["BUNDLE_", "COMPOSER_", "GOPRIVATE", "NPM_", "PDM_", "PIP_", "SLIPWAY_", "UV_", "YARN_"];

/// Parts of the names under which a command passes a credential.
const SECRET_WORDS: [&str; 6] = ["auth", "credential", "key", "passw", "secret", "token"];

/// A shorter value can occur in a command or in code by chance.
const DISTINCTIVE_BYTES_MIN: usize = 8;

fn is_bundled(name: &str) -> bool {
    BUNDLED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether a value is more than a word such as `production`.
fn is_distinctive(value: &str) -> bool {
    value.len() >= DISTINCTIVE_BYTES_MIN && value != HIDDEN && !value.chars().all(char::is_alphabetic)
}

/// Whether a variable says how to build or start the code, whatever the environment is.
pub(crate) fn is_instruction(name: &str) -> bool {
    INSTRUCTIONS.contains(&name) || name.strip_suffix("_VERSION").is_some_and(|tool| VERSIONED.contains(&tool))
}

/// Whether a build is known to read a variable.
pub(crate) fn affects_build(name: &str) -> bool {
    is_instruction(name) || is_bundled(name) || TOOL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether a command or a URL seems to contain a credential, or the value of one of the app's other variables.
pub(crate) fn may_hold_secret(value: &str, env: &Map) -> bool {
    let is_login = |word: &str| {
        let authority = word.split_once("://").and_then(|(_, rest)| rest.split('/').next());
        authority.is_some_and(|authority| authority.contains('@'))
    };
    // `--token abc`, `TOKEN=abc` and `Authorization: abc` have one. `--token $TOKEN` and `build:auth` do not.
    let passes_secret = |word: &str, next: &str| {
        let is_named = word.starts_with('-') || word.ends_with(':');
        let pair = word.rsplit_once('=').or(is_named.then_some((word, next)));
        pair.is_some_and(|(name, argument)| {
            let name = name.to_ascii_lowercase();
            SECRET_WORDS.iter().any(|secret| name.contains(secret)) && !argument.trim_matches('"').starts_with('$')
        })
    };
    let words = Vec::from_iter(value.split_whitespace());
    let mut pairs = words.iter().copied().zip(words.iter().copied().skip(1).chain([""]));
    let mut others = env.iter().filter(|(name, _)| !crate::preview::is_setting(name)).map(|(_, other)| other.as_str());
    pairs.any(|(word, next)| is_login(word) || passes_secret(word, next))
        || others.any(|other| {
            [Some(other), password(other)]
                .into_iter()
                .flatten()
                .any(|part| is_distinctive(part) && value.contains(part))
        })
}

/// The names whose values differ between the config of a build and that of a promotion's target, or that only one has.
fn differing<'a>(built: &'a Map, target: &'a Map) -> impl Iterator<Item = &'a String> {
    built.keys().chain(target.keys()).into_set().into_iter().filter(|name| built.get(*name) != target.get(*name))
}

/// The differing arguments of a Dockerfile's build. It gets no other variables.
#[must_use]
pub fn embedded_in_image(built: &Map, target: &Map) -> Vec<String> {
    differing(built, target).filter(|name| name.starts_with(BUILD_ARG_PREFIX)).cloned().collect()
}

/// The values to search a slug for: for each differing variable, that of the build and that of the target.
#[must_use]
pub fn values_to_find<'a>(built: &'a Map, target: &'a Map) -> Vec<&'a str> {
    let is_open = |name: &&String| !is_bundled(name) && !crate::preview::is_setting(name);
    let pairs = differing(built, target).filter(is_open).filter_map(|name| {
        let old = built.get(name).filter(|value| is_distinctive(value))?;
        Some([Some(old), target.get(name).filter(|value| is_distinctive(value))])
    });
    pairs.flatten().flatten().map(String::as_str).collect()
}

/// The differing variables that a slug has built in: by their name, or because it has the build's value. Code that has
/// the target's value too lists both, and chooses at run time.
#[must_use]
pub fn embedded_in_slug(built: &Map, target: &Map, found: &[&str]) -> Vec<String> {
    let has = |value: Option<&String>| value.is_some_and(|value| found.contains(&value.as_str()));
    let is_embedded = |name: &&String| {
        let (old, new) = (built.get(*name), target.get(*name));
        let is_part = old.zip(new).is_some_and(|(old, new)| old.contains(new.as_str()));
        is_bundled(name) || (has(old) && (is_part || !has(new)))
    };
    differing(built, target).filter(is_embedded).cloned().collect()
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    fn map(pairs: &[(&str, &str)]) -> Map {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn credentials_in_commands_and_urls_are_noticed() {
        let env = map(&[("LICENSE", "a1b2-c3d4-e5f6"), ("NODE_ENV", "production"), ("SLIPWAY_APP_DIR", "apps/web")]);
        for (value, expected) in [
            ("npm run build:auth && npm run minify -- --mode production", false),
            ("cd apps/web && NPM_TOKEN=$TOKEN npm ci --token \"$TOKEN\"", false),
            ("https://git.example.com/team/buildpack.git#v2", false),
            ("NPM_TOKEN=abc npm ci", true),
            ("upload --api-key abc", true),
            ("curl -H 'Authorization: Bearer abc' https://example.com", true),
            ("https://abc@git.example.com/team/buildpack.git", true),
            ("activate a1b2-c3d4-e5f6", true),
        ] {
            assert_eq!(may_hold_secret(value, &env), expected, "{value}");
        }
    }

    #[test]
    fn differing_variables_are_embedded_by_name_or_by_value() {
        let shared = [("VITE_SAME", "1"), ("SAME", "https://same.example")];
        let mut built = map(&[
            ("VITE_API", "a"),
            ("API", "https://example.com/staging"),
            ("LISTED", "https://one.example"),
            ("RUNTIME", "postgres://staging/db"),
            ("STAGE", "development"),
            ("SLIPWAY_BUILD_ARG_URL", "a"),
        ]);
        let mut target = map(&[
            ("VITE_API", "b"),
            ("NEXT_PUBLIC_ID", "7"),
            ("API", "https://example.com"),
            ("LISTED", "https://two.example"),
            ("RUNTIME", "postgres://live/db"),
            ("STAGE", "production"),
        ]);
        built.extend(map(&shared));
        target.extend(map(&shared));
        let slug =
            "https://example.com/staging https://one.example https://two.example https://same.example development";
        let found = Vec::from_iter(values_to_find(&built, &target).into_iter().filter(|value| slug.contains(value)));
        assert_eq!(embedded_in_slug(&built, &target, &found), ["API", "NEXT_PUBLIC_ID", "VITE_API"]);
        assert_eq!(embedded_in_image(&built, &target), ["SLIPWAY_BUILD_ARG_URL"]);
    }
}
