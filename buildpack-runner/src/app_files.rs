//! The app's text files: read whole or not at all, and rewritten in their clean form for buildpacks and shells.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use appspec::manifest::{Environment, ManifestError};
use types::manifest::{self, Manifest};
use types::text;

use crate::core::ignore::{Ignore, Kind};
use crate::core::pack::Pack;
use crate::core::plan::Plan;
use crate::failure::{Failure, FailureCode, at};
use crate::limits::{SCRIPT_BYTES_MAX, TEXT_BYTES_MAX};
use crate::output::Output;

/// Files that buildpacks read with shell tools, or whose own readers refuse a byte order mark.
const READ_BY_BUILDPACKS: [&str; 16] = [
    ".node-version",
    ".nvmrc",
    ".python-version",
    ".ruby-version",
    ".tool-versions",
    "Aptfile",
    "Gemfile",
    "Gemfile.lock",
    "Pipfile",
    "Procfile",
    "composer.json",
    "go.mod",
    "package.json",
    "pyproject.toml",
    "runtime.txt",
    "system.properties",
];

/// Files that have no effect under a similar name.
const EXACT_NAMES: [&str; 12] = [
    ".buildpacks",
    ".nvmrc",
    ".ruby-version",
    ".tool-versions",
    ".python-version",
    ".slugignore",
    "Aptfile",
    "Procfile",
    "Staticfile",
    "app.json",
    "runtime.txt",
    "static.json",
];

fn invalid(what: String) -> Failure {
    Failure::new(FailureCode::SourceInvalid, what, "")
}

/// The path of a regular file of the app, behind any links. A link that leads out of the app is not followed: the reader may
/// have permissions that the app has not.
fn locate(build: &Path, name: &Path) -> Option<PathBuf> {
    let top = fs::canonicalize(build).ok()?;
    fs::canonicalize(build.join(name)).ok().filter(|real| real.starts_with(top) && real.is_file())
}

/// The contents of a file of at most `bytes_max` bytes, if the app has it.
fn bytes(build: &Path, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, Failure> {
    let Some(path) = locate(build, name.as_ref()) else {
        return match build.join(name).is_symlink() {
            true => Err(invalid(format!("{name} is a symlink that does not point to a file in the app"))),
            false => Ok(None),
        };
    };
    let bytes = start_of(&path, bytes_max + 1)?;
    if bytes.len() as u64 > bytes_max {
        return Err(invalid(format!("{name} is larger than {} KiB", bytes_max >> 10)));
    }
    Ok(Some(bytes))
}

fn start_of(path: &Path, bytes_max: u64) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    fs::File::open(path).and_then(|file| file.take(bytes_max).read_to_end(&mut bytes)).map_err(at("read", path))?;
    Ok(bytes)
}

/// The decoded text of a file, if the app has it.
pub(crate) fn read(build: &Path, name: &str) -> Result<Option<String>, Failure> {
    read_up_to(build, name, TEXT_BYTES_MAX)
}

/// The same with another size limit.
pub(crate) fn read_up_to(build: &Path, name: &str, bytes_max: u64) -> Result<Option<String>, Failure> {
    let decoded = bytes(build, name, bytes_max)?.map(|bytes| text::decode(&bytes));
    decoded.transpose().map_err(|error| invalid(format!("{name}, {error}")))
}

/// The app's `app.json`, or the defaults.
pub(crate) fn manifest(build: &Path, environment: Environment, output: &mut Output<'_>) -> Result<Manifest, Failure> {
    // The receiver reads the commit, in which a link has no contents.
    if build.join(manifest::FILE).is_symlink() {
        output.warn("app.json is ignored: it is a symlink");
        return Ok(Manifest::default());
    }
    let Some(path) = locate(build, manifest::FILE.as_ref()) else { return Ok(Manifest::default()) };
    // The receiver reads no more either.
    let bytes = start_of(&path, TEXT_BYTES_MAX)?;
    let error = match appspec::manifest::parse_for(environment, &bytes) {
        Ok(manifest) => return Ok(manifest),
        Err(error) => error,
    };
    let is_cut = bytes.len() as u64 == TEXT_BYTES_MAX;
    let what =
        if is_cut { format!("{error}; only {} KiB of it are read", TEXT_BYTES_MAX >> 10) } else { error.to_string() };
    if matches!(error, ManifestError::Invalid(_))
        && !ignore(build)?.is_some_and(|ignore| ignore.matches(manifest::FILE, Kind::File))
    {
        return Err(Failure::new(
            FailureCode::SourceInvalid,
            what,
            "if it is another tool's file that the app does not need, add it to .slugignore",
        ));
    }
    output.warn(&what);
    Ok(Manifest::default())
}

/// The patterns of `.slugignore`, if the app has one.
pub(crate) fn ignore(build: &Path) -> Result<Option<Ignore>, Failure> {
    let parsed = read(build, ".slugignore")?.map(|text| Ignore::parse(&text));
    parsed.transpose().map_err(|error| invalid(format!(".slugignore, {error}")))
}

/// Warn of files such as `procfile` and `Procfile.txt`. Refuse those whose absence would publish private files.
pub(crate) fn check_names(names: &[String], plan: Option<&Plan>, output: &mut Output<'_>) -> Result<(), Failure> {
    let stem = |name: &str| name.to_ascii_lowercase().trim_end_matches(".txt").trim_start_matches('.').to_owned();
    let is_site = plan.is_some_and(|plan| plan.buildpacks.iter().any(|name| Pack::parse(name) == Some(Pack::Static)));
    for exact in EXACT_NAMES.into_iter().filter(|exact| !names.iter().any(|name| name == exact)) {
        let is_similar = |name: &&String| (name.contains('.') || !exact.ends_with(".txt")) && stem(name) == stem(exact);
        let Some(name) = names.iter().filter(|name| !name.contains('/')).find(is_similar) else { continue };
        let what = format!("{name} is ignored: it must be named {exact} (git mv '{name}' {exact})");
        if exact == ".slugignore" || (exact == "Staticfile" && is_site) {
            return Err(invalid(what));
        }
        output.warn(&what);
    }
    Ok(())
}

/// Rewrite scripts, and the files that buildpacks read, as UTF-8 with `\n` line endings.
pub(crate) fn normalize(build: &Path, names: &[String], output: &mut Output<'_>) -> Result<(), Failure> {
    let mut changed = Vec::new();
    let scripts = names.iter().map(String::as_str).filter(|name| is_script(build, name));
    for name in scripts.chain(READ_BY_BUILDPACKS) {
        rewrite(build, name.as_ref(), &mut changed)?;
    }
    let mut seen = BTreeSet::new();
    let mut requirements = vec![PathBuf::from("requirements.txt")];
    while let Some(name) = requirements.pop() {
        if locate(build, &name).is_some_and(|real| seen.insert(real)) {
            let text = rewrite(build, &name, &mut changed)?.unwrap_or_default();
            requirements.extend(text.lines().filter_map(included).map(|file| name.with_file_name(file)));
        }
    }
    if !changed.is_empty() {
        let more = if changed.len() > 5 { format!(" and {} more", changed.len() - 5) } else { String::new() };
        changed.truncate(5);
        output.detail(&format!("converted to UTF-8 with Unix line endings: {}{more}", changed.join(", ")));
    }
    Ok(())
}

/// The file that a line of pip's requirements includes.
fn included(line: &str) -> Option<&str> {
    let line = text::uncommented(line).trim();
    let file = ["--requirement", "--constraint", "-r", "-c"].iter().find_map(|option| line.strip_prefix(option))?;
    Some(text::unquote(file.trim_start_matches(['=', ' ', '\t'])))
}

fn is_script(build: &Path, name: &str) -> bool {
    if name == ".profile" || Path::new(name).extension().is_some_and(|end| end == "sh" || end == "bash") {
        return true;
    }
    // Commits from Windows have no executable bits.
    let is_program = name.starts_with("bin/")
        || matches!(name, "gradlew" | "mvnw" | "manage.py" | "artisan")
        || fs::symlink_metadata(build.join(name))
            .is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o100 != 0);
    let Some(path) = is_program.then(|| locate(build, name.as_ref())).flatten() else { return false };
    let start = start_of(&path, 6).unwrap_or_default();
    [&b"#!"[..], b"\xef\xbb\xbf#!", b"\xff\xfe#\0!\0"].iter().any(|shebang| start.starts_with(shebang))
}

/// Gives the file's text. A file that is large or is not text is left to its own reader.
fn rewrite(build: &Path, name: &Path, changed: &mut Vec<String>) -> Result<Option<String>, Failure> {
    let is_small = |path: &PathBuf| path.metadata().is_ok_and(|meta| meta.len() <= SCRIPT_BYTES_MAX);
    let Some(path) = locate(build, name).filter(is_small) else { return Ok(None) };
    let bytes = fs::read(&path).map_err(at("read", &path))?;
    let Ok(text) = text::decode(&bytes) else { return Ok(None) };
    // A script whose first line is clean means its later carriage returns, in a here-document for instance.
    let first_line = text.split_inclusive('\n').next().unwrap_or_default();
    if !bytes.starts_with(first_line.as_bytes()) {
        let modified = path.metadata().and_then(|meta| meta.modified());
        let written = fs::write(&path, &text).and_then(|()| fs::File::open(&path)?.set_modified(modified?));
        written.map_err(at("write", &path))?;
        changed.push(os::text::printable(&name.to_string_lossy(), 80));
    }
    Ok(Some(text))
}
