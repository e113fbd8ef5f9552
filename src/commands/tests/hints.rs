//! Every `slipway` command in a string of the product is parsed with the real parser.

use std::path::{Path, PathBuf};

use clap::error::ErrorKind;

use super::{command, words};

/// Directories and files whose strings no user reads, or that have a test of their own.
const SKIPPED: [&str; 8] = ["target", "testbed", "xtask", "tests", "tests.rs", "examples", "examples.rs", "build.rs"];

/// Strings that contain the product's name and no command.
const NO_COMMANDS: [&str; 1] = ["slipway key ring 1"];

/// Format arguments that hold several words.
const EXPANSIONS: [(&str, &str); 4] = [
    ("`{again}", "`slipway deploy IMAGE"),
    ("`{retry}", "`slipway deploy IMAGE"),
    ("{ended} {target}", "TIME --app APP"),
    ("info {target}", "info --app APP"),
];

/// The values that are tried for a placeholder such as `NAME` or `{kind}`.
const VALUES: [&str; 15] = [
    "web",
    "1",
    "a=1",
    "web=1",
    "pg",
    "redis",
    "info",
    "pitr",
    "--http-port",
    "",
    "app-read",
    "10.0.0.1:7400",
    "10.0.0.0/8",
    "2030-01-01T00:00:00Z",
    "192.0.2.1",
];

/// The end of a command that is not in backquotes.
const ENDS: [&str; 7] = ["\n", "; ", ", ", ")", " #", " (", ". "];

fn sources(dir: &Path, all: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        // Only the `build.rs` beside a manifest is a build script.
        let is_module = name == "build.rs" && !dir.join("Cargo.toml").exists();
        if name.starts_with('.') || (SKIPPED.contains(&name.as_str()) && !is_module) {
            continue;
        }
        match entry.file_type().unwrap().is_dir() {
            true => sources(&entry.path(), all),
            false => all.extend(Some(entry.path()).filter(|path| path.extension().is_some_and(|it| it == "rs"))),
        }
    }
}

/// The string literals of Rust source, up to its unit tests.
fn literals(source: &str) -> Vec<String> {
    let mut rest = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let mut all = Vec::new();
    while let Some(first) = rest.chars().next() {
        let raw =
            rest.strip_prefix('r').map(|after| after.trim_start_matches('#')).and_then(|after| after.strip_prefix('"'));
        if rest.starts_with("//") {
            rest = rest.split_once('\n').map_or("", |(_, after)| after);
        } else if let Some(after) = ["'\"'", "'\\\"'"].iter().find_map(|quote| rest.strip_prefix(quote)) {
            rest = after;
        } else if let Some(body) = raw {
            let end = format!("\"{}", "#".repeat(rest.len() - body.len() - 2));
            let (text, after) = body.split_once(&end).unwrap();
            all.push(text.to_owned());
            rest = after;
        } else if first == '"' {
            let (text, after) = unescape(&rest[1..]);
            all.push(text);
            rest = after;
        } else {
            rest = &rest[first.len_utf8()..];
        }
    }
    all
}

/// The text of a string literal, and the source after it.
fn unescape(body: &str) -> (String, &str) {
    let mut text = String::new();
    let mut chars = body.chars();
    loop {
        match chars.next().unwrap() {
            '"' => return (text, chars.as_str()),
            '\\' => match chars.next().unwrap() {
                'n' => text.push('\n'),
                '\n' => chars = chars.as_str().trim_start().chars(),
                other => text.push(other),
            },
            other => text.push(other),
        }
    }
}

/// The commands in a text, without their redirections.
fn commands(text: &str) -> Vec<String> {
    let text = EXPANSIONS.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value));
    let mut all = Vec::new();
    for (index, part) in text.split('`').enumerate() {
        for (at, name) in part.match_indices("slipway ") {
            let before = &part[..at];
            let starts_word = before.chars().next_back().is_none_or(|c| c.is_whitespace() || c == '(');
            let is_remote = ["push ", "--no-verify ", "remote add "].iter().any(|git| before.ends_with(git));
            let has_verb = part[at + name.len()..].starts_with(|c: char| c.is_ascii_lowercase() || "{-".contains(c));
            if starts_word && has_verb && !is_remote {
                let ends = ENDS.iter().filter(|_| index % 2 == 0).chain(&[" && ", " | "]);
                let line = ends.fold(&part[at..], |line, end| line.split(end).next().unwrap());
                all.push(line.trim_end().to_owned());
            }
        }
    }
    all.retain(|line| !NO_COMMANDS.contains(&line.as_str()));
    all
}

/// The spellings of a word with its placeholders filled in.
fn spellings(word: &str) -> Vec<String> {
    let fill = |value: &str| {
        let mut parts = word.split('{');
        let start = parts.next().unwrap().to_owned();
        parts.fold(start, |filled, part| {
            format!("{filled}{value}{}", part.split_once('}').map_or(part, |(_, after)| after))
        })
    };
    match word {
        _ if word.contains('{') => VALUES.map(fill).into(),
        _ if word.starts_with(|c: char| c.is_ascii_uppercase()) => {
            [word].iter().chain(&VALUES).map(ToString::to_string).collect()
        }
        _ => vec![word.to_owned()],
    }
}

/// Parses `line` followed by some spelling of the words in `rest`. `is_name` allows a command or a flag without its values.
fn parse(root: &mut clap::Command, line: &[String], rest: &[String], is_name: bool) -> Result<(), String> {
    let mut try_line = |line: &[String], may_lack: bool| match root.try_get_matches_from_mut(line) {
        Err(error) => match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Ok(()),
            ErrorKind::MissingRequiredArgument | ErrorKind::MissingSubcommand if may_lack => Ok(()),
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand if may_lack => Ok(()),
            ErrorKind::InvalidValue if may_lack && error.to_string().contains("none was supplied") => Ok(()),
            _ => Err(Vec::from_iter(error.to_string().lines().take(2).map(str::trim)).join(" ")),
        },
        Ok(_) => Ok(()),
    };
    try_line(line, is_name || !rest.is_empty())?;
    let Some((word, rest)) = rest.split_first() else { return Ok(()) };
    let mut errors = Vec::new();
    for spelling in spellings(word).into_iter().filter(|spelling| !spelling.is_empty()) {
        match parse(root, &[line, &[spelling]].concat(), rest, is_name) {
            Ok(()) => return Ok(()),
            Err(error) => errors.push(error),
        }
    }
    Err(errors.swap_remove(0))
}

fn check(root: &mut clap::Command, line: &str) -> Result<(), String> {
    // A description in angle brackets and a text in double quotes are one word each.
    let line = match line.split_once("=<") {
        Some((start, _)) => format!("{start}=VALUE"),
        None => line.replace('"', "'"),
    };
    let mut all = words(&line);
    let is_open = all.pop_if(|word| word == "...").is_some();
    let mut at = &*root;
    let verbs = all[1..].iter().take_while(|word| at.find_subcommand(word).inspect(|next| at = next).is_some()).count();
    let is_name = match &all[1 + verbs..] {
        [] => true,
        [word] => word.starts_with("--") || (verbs == 0 && word.starts_with('{')),
        _ => is_open,
    };
    parse(root, &all[..1], &all[1..], is_name)
}

#[test]
fn every_command_in_a_message_parses() {
    let mut files = Vec::new();
    sources(Path::new(env!("CARGO_MANIFEST_DIR")), &mut files);
    let mut all = std::collections::BTreeMap::new();
    for file in &files {
        let texts = literals(&std::fs::read_to_string(file).unwrap());
        all.extend(texts.iter().flat_map(|text| commands(text)).map(|line| (line, file)));
    }
    assert!(all.len() > 300, "only {} commands were found", all.len());
    let mut root = command();
    let wrong = all
        .iter()
        .filter_map(|(line, file)| Some(format!("{}: `{line}`: {}", file.display(), check(&mut root, line).err()?)));
    let wrong = Vec::from_iter(wrong);
    assert!(wrong.is_empty(), "fix these commands, or put them in backquotes if prose follows:\n{}", wrong.join("\n"));
}

#[test]
fn wrong_commands_in_source_are_found() {
    let source = r#"
        // slipway comment
        let quote = '"';
        hint("run `slipway port set {kind} PORT` or `slipway port set web`; \
              next: slipway scale web=1 --quick, then git push slipway main");
        hint("`slipway volume attach` or slipway volume mount NAME");
    "#;
    let found = Vec::from_iter(literals(source).iter().flat_map(|text| commands(text)));
    let verdicts = Vec::from_iter(found.iter().map(|line| check(&mut command(), line).is_ok()));
    assert_eq!(verdicts, [true, false, false, true, false], "{found:?}");
}
