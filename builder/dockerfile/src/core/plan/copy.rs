//! Plans `COPY` and `ADD`.

use super::stage::State;
use super::{Action, Failure, Origin, Planner};
use crate::core::instruction;
use crate::core::mode::{self, Target};
use crate::core::pattern::{Ignore, PathPattern, has_wildcards};
use crate::limits::SOURCES_MAX;
use crate::request::{Copy, Sources};

impl Planner<'_> {
    pub(super) fn copy(&mut self, state: &State, written: &instruction::Copy) -> Result<Action, Failure> {
        let flags = &written.flags;
        let from = flags.value("from")?.map(|name| self.origin(state, name)).transpose()?.unwrap_or(Origin::Context);
        let value = |name| {
            let value = flags.value(name)?.map(|text| self.expand(state, text)).transpose()?;
            Ok::<_, String>(value.filter(|value| !value.is_empty()))
        };
        let expanded =
            written.sources.iter().map(|source| self.expand(state, source)).collect::<Result<Vec<_>, _>>()?;
        if let Some(repository) = expanded.iter().find(|source| is_git(source)) {
            return Err(
                format!("the git repository {repository} is not supported as a source; use RUN git clone").into()
            );
        }
        let (urls, paths): (Vec<_>, Vec<_>) = expanded.into_iter().partition(|source| is_url(source));
        if !written.is_add && !urls.is_empty() {
            return Err("COPY cannot download a URL; use ADD".into());
        }
        let excluded = flags.values("exclude").map(|text| self.expand(state, text?));
        let excluded = excluded.take(SOURCES_MAX + 1).collect::<Result<Vec<_>, _>>()?;
        if excluded.len() > SOURCES_MAX {
            return Err(format!("--exclude is given more than {SOURCES_MAX} times").into());
        }
        Ignore::parse(excluded.iter().map(String::as_str)).map_err(|error| error.cause)?;
        paths.iter().filter(|path| has_wildcards(path)).try_for_each(|path| PathPattern::new(path).map(drop))?;
        let mode = value("chmod")?;
        if let Some(mode) = mode.as_ref().filter(|mode| mode::apply(mode, 0, Target::File).is_none()) {
            return Err(format!("--chmod={mode} is not a mode such as 755 or u=rwX,go=rX").into());
        }
        let mut texts = Vec::new();
        for heredoc in &written.heredocs {
            let content = heredoc.content();
            let expand = || self.expanding(|name| state.variable(name), |expander| expander.heredoc(&content));
            texts.push((heredoc.name.clone(), if heredoc.expands { expand()? } else { content.clone() }));
        }
        // `--link` only lets Docker reuse the layer on another base. The files are the same without it.
        flags.switch("link")?;
        let keeps_parents = flags.switch("parents")?.unwrap_or(false);
        let destination = self.expand(state, &written.destination)?;
        let is_directory = matches!(destination.rsplit('/').next(), Some("" | "." | ".."))
            || keeps_parents
            || paths.len() + urls.len() + texts.len() > 1;
        let unpacks = flags.switch("unpack")?;
        let copy = Copy {
            is_mounted: from != Origin::Context,
            checksum: value("checksum")?.map(|text| checksum(&text, &urls, &paths)).transpose()?,
            sources: Sources { paths, excluded, keeps_parents },
            texts,
            urls,
            unpacks_sources: written.is_add && unpacks.unwrap_or(true),
            unpacks_downloads: unpacks.unwrap_or(false),
            destination: state.absolute(&destination) + if is_directory { "/" } else { "" },
            owner: value("chown")?,
            mode,
        };
        Ok(Action::Copy { copy, from })
    }
}

fn is_url(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

fn is_git(source: &str) -> bool {
    let address = source.split(['#', '?']).next().unwrap_or(source);
    ["git@", "git://", "ssh://"].iter().any(|start| source.starts_with(start))
        || (is_url(source) && address.ends_with(".git"))
}

fn checksum(text: &str, urls: &[String], paths: &[String]) -> Result<String, String> {
    if urls.len() != 1 || !paths.is_empty() {
        return Err("--checksum needs exactly one source, which is a URL".to_owned());
    }
    let digest = text.strip_prefix("sha256:").and_then(|digits| types::Digest::parse(digits).ok());
    digest.map(|digest| digest.to_string()).ok_or_else(|| format!("--checksum={text} is not sha256: and 64 digits"))
}
