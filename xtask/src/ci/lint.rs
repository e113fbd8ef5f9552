//! Lints for the files that are not Rust: shellcheck, ruff, mypy, ESLint, luacheck, and the checks of Go's, Java's and PHP's compilers.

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

pub(super) fn run() -> Result<()> {
    let mut shell = Vec::new();
    let mut python = Vec::new();
    let mut javascript = Vec::new();
    for file in crate::tidy::source_files()? {
        if EXEMPT.lines().any(|exempt| exempt == file) {
            continue;
        }
        let bytes = std::fs::read(&file).with_context(|| format!("read {file}"))?;
        match language(&file, &String::from_utf8_lossy(&bytes)) {
            Some(Language::Shell) => shell.push(file),
            Some(Language::Python) => python.push(file),
            Some(Language::JavaScript) => javascript.push(file),
            None => {}
        }
    }
    lint("shellcheck", &["--external-sources", "--source-path=SCRIPTDIR"], &shell)?;
    lint("ruff", &["check", "--no-cache", "--quiet"], &python)?;
    lint("eslint", &["--config", "xtask/src/ci/eslint.config.cjs"], &javascript)?;
    // One at a time: scripts in different directories may have the same module name.
    for file in python.iter().filter(|file| !is_test(file)) {
        let options = ["--strict", "--ignore-missing-imports", "--no-error-summary", "--cache-dir=target/mypy"];
        lint("mypy", &options, std::slice::from_ref(file))?;
    }
    // The only programs in these languages that are not sample apps.
    let peer = |name: &str| [format!("testbed/bench/router/differential/{name}")];
    lint("go", &["vet"], &peer("peer.go"))?;
    lint("javac", &["-Xlint:all", "-Werror", "-d", "target/javac"], &peer("Peer.java"))?;
    lint("php", &["-l"], &peer("peer.php"))?;
    let redis = ["--quiet", "--std=lua51", "--read-globals=redis", "--read-globals=ARGV", "--"];
    lint("luacheck", &redis, &["controller/src/operations/compose/copy.lua".to_owned()])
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
    let installed = ["python/bin", "node/node_modules/.bin"].map(|dir| super::cache::dir().join(dir).join(tool));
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
