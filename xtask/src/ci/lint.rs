//! Lints for the files that are not Rust, and the check of the dependencies.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

const EXEMPT: &str = include_str!("lint-exempt.txt");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Language {
    Shell,
    Python,
    JavaScript,
}

/// Shellcheck, ruff, ESLint and luacheck.
pub(super) fn scripts() -> Result<()> {
    lint("shellcheck", &["--external-sources", "--source-path=SCRIPTDIR"], &files_in(Language::Shell)?)?;
    lint("ruff", &["check", "--no-cache", "--quiet"], &files_in(Language::Python)?)?;
    lint("eslint", &["--config", "xtask/src/ci/eslint.config.cjs"], &files_in(Language::JavaScript)?)?;
    let redis = ["--quiet", "--std=lua51", "--read-globals=redis", "--read-globals=ARGV", "--"];
    let files = ["lib/api/src/dumps/redis_page.lua", "pg-appliance/src/move_in/redis_digest.lua"];
    lint("luacheck", &redis, &files.map(str::to_owned))
}

/// Mypy, on one file at a time: scripts in different directories may have the same module name.
pub(super) fn python_types() -> Result<()> {
    let options = ["--strict", "--ignore-missing-imports", "--no-error-summary", "--cache-dir=target/mypy"];
    for file in files_in(Language::Python)?.iter().filter(|file| !is_test(file)) {
        lint("mypy", &options, std::slice::from_ref(file))?;
    }
    Ok(())
}

/// The compilers' checks of the only programs in Go, Java and PHP that are not sample apps.
pub(super) fn peers() -> Result<()> {
    let peer = |name: &str| [format!("testbed/bench/router/differential/{name}")];
    lint("go", &["vet"], &peer("peer.go"))?;
    lint("javac", &["-Xlint:all", "-Werror", "-d", "target/javac"], &peer("Peer.java"))?;
    lint(
        "javac",
        &["-Xlint:all", "-Werror", "-d", "target/javac"],
        &["buildpack-runner/buildpacks/java/Preload.java".to_owned()],
    )?;
    lint("php", &["-l"], &peer("peer.php"))
}

/// Actionlint, on GitHub's workflows.
pub(super) fn workflows() -> Result<()> {
    let mut files = crate::tidy::source_files()?;
    files.retain(|file| file.starts_with(".github/workflows/"));
    lint("actionlint", &[], &files)
}

/// The licences, bans and sources of `deny.toml`.
pub(super) fn dependencies() -> Result<()> {
    lint("cargo-deny", &["--locked", "check"], &["licenses", "bans", "sources"].map(str::to_owned))
}

/// The files in a language that are not exempt.
fn files_in(wanted: Language) -> Result<Vec<String>> {
    let mut files = Vec::new();
    for file in crate::tidy::source_files()? {
        let bytes = std::fs::read(&file).with_context(|| format!("read {file}"))?;
        if language(&file, &String::from_utf8_lossy(&bytes)) == Some(wanted) && !EXEMPT.lines().any(|line| line == file)
        {
            files.push(file);
        }
    }
    Ok(files)
}

/// The language of a file, by its extension or its first line.
fn language(file: &str, text: &str) -> Option<Language> {
    let first = text.lines().next().unwrap_or("");
    let words = first.strip_prefix("#!").unwrap_or("").split_whitespace();
    let mut programs = words.map(|word| word.rsplit('/').next().unwrap_or(word));
    let interpreter = programs.find(|word| *word != "env" && !word.starts_with('-')).unwrap_or("");
    let extension = Path::new(file).extension().and_then(|extension| extension.to_str()).unwrap_or("");
    if ["sh", "bash"].contains(&extension)
        || ["sh", "bash", "dash", "ksh"].contains(&interpreter)
        || first.starts_with("# shellcheck shell=")
    {
        return Some(Language::Shell);
    }
    if ["js", "cjs"].contains(&extension) {
        return Some(Language::JavaScript);
    }
    (extension == "py" || interpreter.starts_with("python")).then_some(Language::Python)
}

fn is_test(file: &str) -> bool {
    file.split('/').any(|part| part == "tests" || part.starts_with("test_"))
}

fn lint(tool: &str, options: &[&str], files: &[String]) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let conda = format!("{tool}/bin");
    let installed =
        ["python/bin", "node/node_modules/.bin", &conda].map(|dir| super::cache::dir().join(dir).join(tool));
    let program = installed.into_iter().find(|path| path.exists()).unwrap_or_else(|| PathBuf::from(tool));
    let modules = super::cache::dir().join("node/node_modules");
    match Command::new(program).env("NODE_PATH", modules).args(options).args(files).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => bail!("{tool} found faults"),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && !super::is_ci() => {
            eprintln!("skipped: {tool} is not installed; script/test installs it");
            Ok(())
        }
        Err(error) => Err(error).with_context(|| format!("start {tool}, which script/test installs")),
    }
}

/// Build the client as the release workflow does, which fails if it is too large.
pub(super) fn client_size() -> Result<()> {
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    crate::dist::run(&["--client", &target, "--out", "target/dist-check"].map(str::to_owned), ".".as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn language_is_found_by_extension_or_first_line() {
        for (file, text, expected) in [
            ("packaging/install.sh", "", Some(Language::Shell)),
            ("packaging/deb/postinst", "#!/bin/sh -e\n", Some(Language::Shell)),
            ("script/x", "#! /usr/bin/env -S bash -eu\n", Some(Language::Shell)),
            ("script/sourced", "# shellcheck shell=bash\n", Some(Language::Shell)),
            ("a/b.py", "", Some(Language::Python)),
            ("a/tool", "#!/usr/bin/python3.11\n", Some(Language::Python)),
            ("a/b.js", "", Some(Language::JavaScript)),
            ("a/tool", "#!/usr/bin/perl\n", None),
            ("src/lib.rs", "#![forbid(unsafe_code)]\n", None),
        ] {
            assert_eq!(language(file, text), expected, "{file}: {text}");
        }
    }

    #[test]
    fn tool_that_reports_a_fault_fails_the_lint() {
        let files = ["file".to_owned()];
        assert!(lint("true", &[], &files).is_ok());
        assert_eq!(lint("false", &[], &files).unwrap_err().to_string(), "false found faults");
    }
}
