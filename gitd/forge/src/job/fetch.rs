//! Fetches one commit with its recent history, applies the path filters, and sends a pack.

use std::io::{self, Write};
use std::process::Stdio;

use api::build::Part;
use api::controller::ConnectionRecord;
use stdx::IntoTree as _;

use super::git::Git;
use crate::core::messages::{Fetch, Fetched, Since};

/// Enough history to list the commits of a promotion, and to find where most pull requests began.
const DEPTH: &str = "--depth=50";

/// Returns the reply, and the clone if a pack must follow.
pub(super) fn run(connection: &ConnectionRecord, asked: &Fetch) -> (Fetched, Option<Git>) {
    let paths = &connection.settings.paths;
    // If a comparison fails, the commit is deployed.
    let equals = |git: &Git, since: Option<Since>| {
        since.is_some_and(|since| is_unchanged(git, &asked.tip.commit, &since, paths) == Ok(true))
    };
    match Git::new(connection).and_then(|git| fetch(&git, asked).and(Ok(git))) {
        Err(message) => (Fetched::Failed(message), None),
        Ok(git) if !paths.is_empty() && equals(&git, asked.since.clone()) => (Fetched::Unchanged, None),
        Ok(git) if equals(&git, asked.held_since.clone().map(Since::Commit)) => (Fetched::Held, None),
        Ok(git) => (Fetched::Pack(git.file("shallow").lines().map(str::to_owned).into_set()), Some(git)),
    }
}

fn get(git: &Git, depth: Option<&str>, name: &str) -> Result<String, String> {
    git.run(&Vec::from_iter(["fetch", "--quiet", "--no-tags"].into_iter().chain(depth).chain(["origin", name])))
}

fn fetch(git: &Git, asked: &Fetch) -> Result<(), String> {
    let commit = &asked.tip.commit;
    // A plain web server has only the whole history.
    match get(git, Some(DEPTH), &asked.tip.reference) {
        Err(message) if message.contains("shallow") => get(git, None, &asked.tip.reference),
        fetched => fetched,
    }?;
    let found = git.run(&["cat-file", "-e", &format!("{commit}^{{commit}}")]);
    found.map(drop).map_err(|_| format!("the branch no longer has commit {commit:.7}"))
}

/// Without patterns, all files are compared.
fn is_unchanged(git: &Git, commit: &str, since: &Since, paths: &[String]) -> Result<bool, String> {
    let old = match since {
        Since::Commit(old) => {
            git.run(&["cat-file", "-e", old]).or_else(|_| get(git, Some("--depth=1"), old))?;
            old.clone()
        }
        Since::Branch(base) => {
            get(git, Some(DEPTH), &format!("refs/heads/{base}"))?;
            git.run(&["merge-base", "FETCH_HEAD", commit])?.trim().to_owned()
        }
    };
    let specs = Vec::from_iter(paths.iter().map(|pattern| pathspec(pattern)));
    let args = ["diff-tree", "-r", "--quiet", &old, commit, "--"].into_iter().chain(specs.iter().map(String::as_str));
    Ok(git.run(&Vec::from_iter(args)).is_ok())
}

fn pathspec(pattern: &str) -> String {
    let (magic, path) = pattern.strip_prefix('!').map_or(("", pattern), |path| (",exclude", path));
    format!(":(top,glob{magic}){}", path.trim_start_matches("./").trim_start_matches('/'))
}

/// Writes the pack of a commit. If git fails, the part stays unfinished.
pub(super) fn send(git: &Git, commit: &str, output: &mut dyn Write) -> io::Result<()> {
    let mut command =
        git.command(&["pack-objects", "--quiet", "--revs", "--stdout", "--window=0", "--delta-base-offset"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (mut input, mut pack) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
    let mut part = Part(output);
    let written = writeln!(input, "{commit}");
    drop(input);
    let copied = written.and_then(|()| io::copy(&mut pack, &mut part));
    drop(pack);
    match child.wait()? {
        status if status.success() => copied.and_then(|_| part.finish()),
        status => copied.and(Err(io::Error::other(format!("git pack-objects: {status}")))),
    }
}
