//! The syntax of each instruction. Variables are not expanded yet.

use super::flags::Flags;
use super::lexer;
use super::lines::{Heredoc, Line};
use crate::limits::SOURCES_MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Instruction {
    From {
        flags: Flags,
        image: String,
        name: Option<String>,
    },
    Run {
        flags: Flags,
        command: Command,
    },
    Copy(Copy),
    Arg(Vec<(String, Option<String>)>),
    Env(Vec<(String, String)>),
    Label(Vec<(String, String)>),
    Cmd(Command),
    Entrypoint(Command),
    Shell(Vec<String>),
    /// Without a command, it disables the base image's check.
    Healthcheck {
        flags: Flags,
        command: Option<Command>,
    },
    Expose(Vec<String>),
    Volume(Vec<String>),
    User(String),
    Workdir(String),
    StopSignal(String),
    /// The text of the trigger.
    OnBuild(String),
    Maintainer,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
    /// A program and its arguments.
    Exec(Vec<String>),
    /// Text for the stage's shell.
    Shell(String),
    /// A here-document that names its own interpreter.
    Script(String),
}

/// `COPY` or `ADD`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Copy {
    pub(super) is_add: bool,
    pub(super) flags: Flags,
    pub(super) sources: Vec<String>,
    pub(super) heredocs: Vec<Heredoc>,
    pub(super) destination: String,
}

const KEYWORDS: &str = "FROM RUN COPY ADD ARG ENV LABEL CMD ENTRYPOINT SHELL HEALTHCHECK EXPOSE VOLUME USER WORKDIR STOPSIGNAL ONBUILD MAINTAINER";

fn flags_of(keyword: &str) -> &'static [&'static str] {
    match keyword {
        "FROM" => &["platform"],
        "RUN" => &["mount", "network", "security", "device"],
        "COPY" => &["from", "chown", "chmod", "link", "parents", "exclude"],
        "ADD" => &["chown", "chmod", "link", "exclude", "checksum", "unpack", "keep-git-dir"],
        "HEALTHCHECK" => &["interval", "timeout", "start-period", "start-interval", "retries"],
        _ => &[],
    }
}

pub(super) fn parse(line: &Line, escape: char) -> Result<Instruction, String> {
    let (word, rest) = lexer::first(&line.text);
    let keyword = word.to_ascii_uppercase();
    let keyword = keyword.as_str();
    if !KEYWORDS.split(' ').any(|known| known == keyword) {
        return Err(format!(
            "{word} is not an instruction; if it continues the line above, end that line with {escape}"
        ));
    }
    let (flags, rest) = Flags::parse(rest, keyword, flags_of(keyword))?;
    if rest.is_empty() && !matches!(keyword, "CMD" | "ENTRYPOINT") {
        return Err(format!("{keyword} needs an argument"));
    }
    let list = || Ok::<_, String>(json(rest)?.unwrap_or_else(|| owned(lexer::split(rest, escape))));
    let single = || match lexer::split(rest, escape).as_slice() {
        [word] => Ok((*word).to_owned()),
        _ => Err(format!("{keyword} takes exactly one argument")),
    };
    Ok(match keyword {
        "FROM" => from(flags, rest)?,
        "RUN" => Instruction::Run { flags, command: run(rest, &line.heredocs)? },
        "COPY" | "ADD" => Instruction::Copy(copy(keyword, flags, rest, &line.heredocs)?),
        "ARG" => Instruction::Arg(lexer::split(rest, escape).into_iter().map(argument).collect::<Result<_, _>>()?),
        "ENV" => Instruction::Env(pairs(keyword, rest, escape)?),
        "LABEL" => Instruction::Label(pairs(keyword, rest, escape)?),
        "CMD" => Instruction::Cmd(command(rest)?),
        "ENTRYPOINT" => Instruction::Entrypoint(command(rest)?),
        "SHELL" => Instruction::Shell(
            json(rest)?.filter(|shell| !shell.is_empty()).ok_or(r#"SHELL takes a list such as ["/bin/bash", "-c"]"#)?,
        ),
        "HEALTHCHECK" => Instruction::Healthcheck { flags, command: healthcheck(rest)? },
        "EXPOSE" => Instruction::Expose(list()?),
        "VOLUME" => Instruction::Volume(list()?),
        "USER" => Instruction::User(single()?),
        "WORKDIR" => Instruction::Workdir(rest.to_owned()),
        "STOPSIGNAL" => Instruction::StopSignal(single()?),
        "ONBUILD" => trigger(&Line { text: rest.to_owned(), ..line.clone() }, escape)?,
        _ => Instruction::Maintainer,
    })
}

fn owned(words: Vec<&str>) -> Vec<String> {
    words.into_iter().map(str::to_owned).collect()
}

/// The strings of a JSON array. Other text, such as `[ -f x ] && y`, is none.
fn json(text: &str) -> Result<Option<Vec<String>>, String> {
    let Ok(values) = serde_json::from_str::<Vec<serde_json::Value>>(text) else { return Ok(None) };
    let strings = values.iter().map(|value| value.as_str().map(str::to_owned)).collect::<Option<Vec<_>>>();
    strings.map(Some).ok_or_else(|| "every item of the list must be a string in double quotes".to_owned())
}

fn command(text: &str) -> Result<Command, String> {
    Ok(match json(text)? {
        Some(args) => Command::Exec(args),
        None if text.is_empty() => Command::Exec(Vec::new()),
        None => Command::Shell(text.to_owned()),
    })
}

fn run(text: &str, heredocs: &[Heredoc]) -> Result<Command, String> {
    match heredocs {
        [] => Some(command(text)?)
            .filter(|command| *command != Command::Exec(Vec::new()))
            .ok_or_else(|| "RUN needs a command".to_owned()),
        [only] if lexer::split_with_heredocs(text).len() == 1 => {
            let content = only.content();
            Ok(if content.starts_with("#!") { Command::Script(content) } else { Command::Shell(content) })
        }
        // The shell reads them.
        _ => Ok(Command::Shell(Line { number: 0, text: text.to_owned(), heredocs: heredocs.to_vec() }.source())),
    }
}

fn from(flags: Flags, text: &str) -> Result<Instruction, String> {
    let (image, name) = match text.split_whitespace().collect::<Vec<_>>()[..] {
        [image] => (image, None),
        [image, word, name] if word.eq_ignore_ascii_case("AS") => (image, Some(name.to_ascii_lowercase())),
        _ => return Err("FROM takes an image, and may be followed by AS and a name".to_owned()),
    };
    let is_valid = |name: &&String| {
        name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    if let Some(name) = name.as_ref().filter(|name| !is_valid(name)) {
        return Err(format!(
            "the stage name {name:?} must start with a letter, and have only letters, digits, -, _ and ."
        ));
    }
    Ok(Instruction::From { flags, image: image.to_owned(), name })
}

fn copy(keyword: &str, flags: Flags, text: &str, heredocs: &[Heredoc]) -> Result<Copy, String> {
    let mut sources = json(text)?.unwrap_or_else(|| owned(lexer::split_with_heredocs(text)));
    let destination = sources.pop().filter(|_| !sources.is_empty());
    let destination = destination.ok_or_else(|| format!("{keyword} needs a source and a destination"))?;
    if !heredocs.is_empty() {
        if Heredoc::of(&destination).is_some() {
            return Err("a here-document cannot be the destination".to_owned());
        }
        sources.retain(|source| Heredoc::of(source).is_none());
    }
    if sources.len() + heredocs.len() > SOURCES_MAX {
        return Err(format!("{keyword} has more than {SOURCES_MAX} sources"));
    }
    Ok(Copy { is_add: keyword == "ADD", flags, sources, heredocs: heredocs.to_vec(), destination })
}

fn argument(word: &str) -> Result<(String, Option<String>), String> {
    match word.split_once('=') {
        Some(("", _)) => Err("ARG needs a name before the =".to_owned()),
        Some((name, default)) => Ok((name.to_owned(), Some(default.to_owned()))),
        None => Ok((word.to_owned(), None)),
    }
}

/// `NAME=VALUE ...`, or the older form `NAME VALUE`.
fn pairs(keyword: &str, text: &str, escape: char) -> Result<Vec<(String, String)>, String> {
    let (name, value) = text.split_at(lexer::length(text, escape));
    if !name.contains('=') && !value.is_empty() {
        return Ok(vec![(name.to_owned(), value.trim_start().to_owned())]);
    }
    let pair = |word: &str| match word.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("{keyword} takes NAME=VALUE, not {word:?}; put a value with spaces in quotes")),
    };
    lexer::split(text, escape).into_iter().map(pair).collect()
}

fn healthcheck(text: &str) -> Result<Option<Command>, String> {
    let (word, rest) = lexer::first(text);
    match (word.to_ascii_uppercase().as_str(), command(rest)?) {
        ("NONE", _) if rest.is_empty() => Ok(None),
        ("CMD", command) if command != Command::Exec(Vec::new()) => Ok(Some(command)),
        _ => Err("HEALTHCHECK takes NONE, or CMD and a command".to_owned()),
    }
}

fn trigger(line: &Line, escape: char) -> Result<Instruction, String> {
    let keyword = lexer::first(&line.text).0.to_ascii_uppercase();
    if matches!(keyword.as_str(), "ONBUILD" | "FROM" | "MAINTAINER") {
        return Err(format!("{keyword} is not allowed after ONBUILD"));
    }
    parse(line, escape).and(Ok(Instruction::OnBuild(line.source())))
}
