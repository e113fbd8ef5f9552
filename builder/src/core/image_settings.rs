//! The settings of a Dockerfile build, and the process types of its image.

use std::collections::BTreeMap;

use stdx::IntoTree as _;
use types::app::{Image, Map};
use types::process::normal_path;
use types::stack::{BUILD_ARG_PREFIX, BUILD_CONTEXT, BUILD_TARGET, DOCKERFILE};
use types::{ApiError, Fault};

use super::choice::DOCKERFILE_NAMES;
use super::heroku_yml::HerokuYml;

/// The locations and parameters of a build. Paths are relative to the top of the repository.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) dockerfile: String,
    pub(crate) context: String,
    pub(crate) target: Option<String>,
    /// The build arguments that the user gave.
    pub(crate) arguments: Map,
}

/// Joins a directory and a path. The result has no `..`, and no slash at either end.
pub(crate) fn join(directory: &str, path: &str) -> String {
    normal_path(&format!("{directory}/{path}"))[1..].to_owned()
}

/// Reads the settings. Config variables override `heroku.yml`.
pub(crate) fn read(env: &Map, heroku: &HerokuYml, exists: &dyn Fn(&str) -> bool) -> Result<Settings, ApiError> {
    let setting = |name: &str| env.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
    let path =
        |name: &str| match setting(name).map(|path| path.replace('\\', "/")) {
            Some(path) if path.split('/').any(|part| part == "..") => Err(Fault::DockerfileInvalid
                .error(format!("{name}={path:?} is not a path relative to the repository root"))),
            path => Ok(path.map(|path| join("", &path))),
        };
    let app_dir = join("", &types::stack::app_dir(env).map_err(|cause| Fault::DockerfileInvalid.error(cause))?);
    let of_heroku =
        heroku.dockerfile.as_ref().filter(|_| setting(DOCKERFILE).is_none()).map(|path| join(&app_dir, path));
    // Heroku builds in the directory of the Dockerfile.
    let default_context = of_heroku.as_ref().map_or(app_dir.clone(), |path| join(path, ".."));
    let context = path(BUILD_CONTEXT)?.unwrap_or(default_context);
    let defaults = [&app_dir, &context].map(|dir| DOCKERFILE_NAMES.map(|name| join(dir, name)));
    let dockerfile =
        path(DOCKERFILE)?.or(of_heroku).or_else(|| defaults.into_iter().flatten().find(|path| exists(path)));
    let given =
        env.iter().filter_map(|(name, value)| Some((name.strip_prefix(BUILD_ARG_PREFIX)?.to_owned(), value.clone())));
    Ok(Settings {
        dockerfile: dockerfile.unwrap_or_else(|| join(&context, DOCKERFILE_NAMES[0])),
        context,
        target: setting(BUILD_TARGET).map(str::to_owned).or(heroku.target.clone()),
        arguments: heroku.arguments.clone().into_iter().chain(given).into_map(),
    })
}

/// The config variable that has a secret: the one that is named like its id, or like that in capitals, as `NPM_TOKEN` for `npm-token`.
pub(crate) fn secret_name(id: &str, env: &Map) -> String {
    let capitals = id.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if env.contains_key(id) { id.to_owned() } else { capitals }
}

/// The command of each process type. It is empty for the image's own.
///
/// A declared command replaces the image's `CMD` and follows its `ENTRYPOINT`, as on Heroku and Dokku.
pub(crate) fn process_types(
    image: &Image,
    declared: &BTreeMap<String, Option<String>>,
) -> BTreeMap<String, Vec<String>> {
    let mut all = BTreeMap::new();
    let has_service = declared.keys().any(|kind| kind != "release");
    if !has_service || (!image.ports.is_empty() && !image.args().is_empty()) {
        all.insert("web".to_owned(), Vec::new());
    }
    // An entry point in shell form ignores its arguments.
    let takes_arguments = !matches!(image.entrypoint.as_slice(), [.., flag, _] if flag == "-c");
    let entrypoint = if takes_arguments { image.entrypoint.as_slice() } else { &[] };
    for (kind, line) in declared {
        all.insert(kind.clone(), line.as_ref().map(|line| [entrypoint, &words(line)].concat()).unwrap_or_default());
    }
    all
}

/// The arguments that run a command line. It needs a shell only if it has a shell's syntax: many images have none.
pub(crate) fn words(line: &str) -> Vec<String> {
    let is_plain = line.chars().all(|c| c.is_alphanumeric() || " -_./:=,@+%".contains(c));
    let first = line.split_whitespace().next().unwrap_or_default();
    match is_plain && !first.contains('=') && !["exec", "cd", ".", "source", "export"].contains(&first) {
        true => line.split_whitespace().map(str::to_owned).collect(),
        false => ["/bin/sh", "-c", line].map(str::to_owned).into(),
    }
}

#[cfg(test)]
mod tests {
    use types::Digest;
    use types::app::ImageOrigin;

    use super::*;

    fn paths(env: &str, heroku: Option<&str>) -> Result<String, ApiError> {
        let env = env.split(' ').filter_map(|pair| pair.split_once('='));
        let env = env.map(|(name, value)| (format!("SLIPWAY_{name}"), value.to_owned())).collect();
        let heroku = HerokuYml { dockerfile: heroku.map(str::to_owned), ..HerokuYml::default() };
        let settings = read(&env, &heroku, &|path| ["api/Containerfile", "Dockerfile"].contains(&path))?;
        Ok(format!("{} in {}", settings.dockerfile, settings.context))
    }

    #[test]
    fn paths_have_defaults_and_stay_in_the_repository() {
        for (env, heroku, expected) in [
            ("", None, "Dockerfile in "),
            ("APP_DIR=api", None, "api/Containerfile in api"),
            ("APP_DIR=api BUILD_CONTEXT=.", None, "api/Containerfile in "),
            ("DOCKERFILE=./ops\\web.docker", Some("a/D"), "ops/web.docker in "),
            ("", Some("worker/D"), "worker/D in worker"),
            ("APP_DIR=none", None, "none/Dockerfile in none"),
        ] {
            assert_eq!(paths(env, heroku).unwrap(), expected);
        }
        assert!(paths("DOCKERFILE=../x", None).is_err());
    }

    #[test]
    fn declared_commands_follow_the_entry_point() {
        let image = Image::new(String::new(), Digest::parse(&"0".repeat(64)).unwrap(), ImageOrigin::File);
        let image = Image { entrypoint: words("/init"), ..image };
        let types = |image: &Image, kind: &str, line: &str| {
            let all = process_types(image, &[(kind.to_owned(), Some(line.to_owned()))].into());
            Vec::from_iter(all.iter().map(|(kind, args)| format!("{kind}:{}", args.join("|")))).join(" ")
        };
        assert_eq!(types(&image, "worker", "run --n=1"), "worker:/init|run|--n=1");
        assert_eq!(types(&image, "release", "A=1 x"), "release:/init|/bin/sh|-c|A=1 x web:");
        let serving = Image { ports: vec![80], entrypoint: words("serve $PORT"), ..image };
        assert_eq!(types(&serving, "worker", "run"), "web: worker:run");
    }
}
