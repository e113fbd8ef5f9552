//! The flags of `deploy` that choose the builder and configure a Dockerfile build. Each sets a config variable.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use clap::Args;
use stdx::IntoTree as _;
use types::stack::{BUILD_ARG_PREFIX, BUILD_CONTEXT, BUILD_TARGET, BUILDER, DOCKERFILE};

use super::settings;
use crate::support::failure::invalid;

#[derive(Debug, Args)]
#[command(next_help_heading = "Build settings, which later builds keep; an empty value resets one")]
pub(super) struct DockerfileFlags {
    /// Builder: dockerfile or buildpacks. The other build settings imply dockerfile
    #[arg(long, value_name = "NAME")]
    builder: Option<String>,
    /// Path of the Dockerfile within the source
    #[arg(short = 'f', long, alias = "file", value_name = "PATH")]
    dockerfile: Option<String>,
    /// Directory of the build context within the source
    #[arg(long, value_name = "DIR")]
    context: Option<String>,
    /// Stage of the Dockerfile to build
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
    /// Set a build argument; without a value, take it from this shell
    #[arg(long = "build-arg", value_name = "NAME[=VALUE]")]
    build_args: Vec<String>,
}

impl DockerfileFlags {
    /// The config variables to set, and without a value those to remove.
    pub(super) fn variables(&self, source: &Path) -> Result<BTreeMap<String, Option<String>>> {
        let dockerfile = self.dockerfile.as_deref().map(|path| locate("--dockerfile", source, path)).transpose()?;
        let context = self.context.as_deref().map(|path| locate("--context", source, path)).transpose()?;
        let named = [(DOCKERFILE, &dockerfile), (BUILD_CONTEXT, &context), (BUILD_TARGET, &self.target)];
        let value = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let given = named.into_iter().filter_map(|(name, text)| Some((name.to_owned(), value(text.as_ref()?))));
        let arguments = settings::variables("--build-arg", &self.build_args)?.into_iter();
        let mut all = given.into_map();
        all.extend(arguments.map(|(name, value)| (format!("{BUILD_ARG_PREFIX}{name}"), Some(value))));
        let needs_dockerfile = all.values().any(Option::is_some);
        let builder = match self.builder.as_deref() {
            Some("buildpacks") if needs_dockerfile => {
                return Err(
                    invalid("--dockerfile, --context, --target and --build-arg do not apply to buildpacks").into()
                );
            }
            Some(name @ ("dockerfile" | "buildpacks" | "")) => Some(name),
            Some(other) => {
                return Err(invalid(format!("{other:?} is not a builder; use dockerfile or buildpacks")).into());
            }
            None => needs_dockerfile.then_some("dockerfile"),
        };
        all.extend(builder.map(|name| (BUILDER.to_owned(), value(name))));
        Ok(all)
    }
}

/// A path within the source. As with Docker, it may be written from the working directory. An archive is not searched.
fn locate(flag: &str, source: &Path, path: &str) -> Result<String> {
    if !source.is_dir() || Path::new(path).is_relative() && source.join(path).exists() {
        return Ok(path.to_owned());
    }
    let inside = Path::new(path).canonicalize().ok().zip(source.canonicalize().ok());
    let inside = inside.and_then(|(path, source)| Some(path.strip_prefix(source).ok()?.to_str()?.to_owned()));
    let inside = inside.map(|path| if path.is_empty() { ".".to_owned() } else { path });
    Ok(inside.ok_or_else(|| invalid(format!("{flag} {path} does not exist in {}", source.display())))?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: DockerfileFlags,
    }

    fn variables(line: &str) -> Result<String> {
        let all = Line::try_parse_from(format!("deploy {line}").split(' '))?.flags.variables(Path::new("app.tar"))?;
        Ok(all.into_iter().map(|(name, value)| format!("{name}={} ", value.as_deref().unwrap_or("-"))).collect())
    }

    #[test]
    fn path_is_found_from_the_source_or_from_the_working_directory() {
        let found = |path| locate("-f", Path::new("./src"), path).ok();
        assert_eq!([found("lib.rs"), found("src/lib.rs")], [Some("lib.rs".to_owned()), Some("lib.rs".to_owned())]);
        assert_eq!([found("Cargo.toml"), found("missing"), found("")], [None, None, Some(String::new())]);
    }

    #[test]
    fn flags_set_and_remove_variables() {
        assert_eq!(
            variables("-f a/Dockerfile --target= --build-arg V=").unwrap(),
            "SLIPWAY_BUILDER=dockerfile SLIPWAY_BUILD_ARG_V= SLIPWAY_BUILD_TARGET=- SLIPWAY_DOCKERFILE=a/Dockerfile "
        );
        assert_eq!(variables("--builder= --context=").unwrap(), "SLIPWAY_BUILDER=- SLIPWAY_BUILD_CONTEXT=- ");
        assert!(variables("--builder buildpacks --target web").is_err() && variables("--builder docker").is_err());
    }
}
