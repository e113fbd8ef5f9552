//! Fetches repositories and archives for a build. Errors are messages for users.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;

use flate2::bufread::MultiGzDecoder;

use crate::buildpack::Surroundings;
use crate::child::End;
use crate::core::reference;
use crate::limits::{BUILDPACK_BYTES_MAX, FETCH_TIME_MAX};
use crate::{files, source};

/// Run a program and return its output.
fn bring(name: &str, command: &mut Command, around: &Surroundings<'_>) -> Result<String, String> {
    let (end, said) = around.briefly().ask(command).map_err(|error| format!("could not run {name}: {error}"))?;
    match end {
        End::Exited(0) => Ok(said.trim().to_owned()),
        End::TooLong => Err(format!("{name}: timed out after {} minutes", FETCH_TIME_MAX.as_secs() / 60)),
        _ => Err(format!("{name}: {} ({})", said.trim(), end.told())),
    }
}

pub(crate) fn git(dir: &Path, args: &[&str], around: &Surroundings<'_>) -> Result<String, String> {
    let mut command = Command::new("git");
    command.args(args).current_dir(dir).env("GIT_TERMINAL_PROMPT", "0").env("HOME", around.workspace.home());
    bring("git", command.env("GIT_ALLOW_PROTOCOL", "https:http:git:ssh"), around)
}

/// Check out a branch, tag or commit with its submodules; gives the commit.
pub(crate) fn clone(url: &str, state: Option<&str>, dir: &Path, around: &Surroundings<'_>) -> Result<String, String> {
    fs::create_dir_all(dir).map_err(|error| error.to_string())?;
    let git = |args: &[&str]| git(dir, args, around).map_err(|why| why.replace(url, &reference::shown(url)));
    let state = state.unwrap_or("HEAD");
    git(&["init", "--quiet"])?;
    git(&["remote", "add", "--", "origin", url])?;
    // Plain web servers have nothing less than the history, and an abbreviated commit is found only there.
    let fetched = git(&["fetch", "--quiet", "--depth=1", "origin", state])
        .or_else(|_| git(&["fetch", "--quiet", "origin", state]));
    let commit = match fetched {
        Err(_) if state.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            git(&["fetch", "--quiet", "origin"]).and(Ok(state))
        }
        fetched => fetched.and(Ok("FETCH_HEAD")),
    }?;
    git(&["checkout", "--quiet", "--detach", commit])?;
    if dir.join(".gitmodules").exists() {
        git(&["submodule", "update", "--quiet", "--init", "--recursive"])?;
    }
    git(&["rev-parse", "HEAD"])
}

/// Unpack an archive, if it is the `pinned` one; gives its SHA-256.
pub(crate) fn download(
    url: &str,
    pinned: Option<&str>,
    dir: &Path,
    around: &Surroundings<'_>,
) -> Result<String, String> {
    let (file, why) = (dir.with_extension("tgz"), |error: std::io::Error| error.to_string());
    fs::create_dir_all(dir).map_err(why)?;
    let mut curl = Command::new("curl");
    curl.args(["-fsSL", "--retry", "2", "--connect-timeout", "20", "--max-filesize", &BUILDPACK_BYTES_MAX.to_string()]);
    bring("curl", curl.arg("--output").arg(&file).arg("--").arg(url), around)?;
    let digest = files::sha256(&file).map_err(why)?;
    if let Some(pinned) = pinned.filter(|pinned| *pinned != digest) {
        return Err(format!("the archive has changed: expected SHA-256 {pinned}, got {digest}"));
    }
    let mut archive = BufReader::new(File::open(&file).map_err(why)?);
    let unpacked = match archive.fill_buf().map_err(why)? {
        [0x1f, 0x8b, ..] => source::unpack(&mut MultiGzDecoder::new(archive), dir, BUILDPACK_BYTES_MAX),
        _ => source::unpack(&mut archive, dir, BUILDPACK_BYTES_MAX),
    };
    unpacked.map(|_| digest).map_err(|failure| failure.what)
}
