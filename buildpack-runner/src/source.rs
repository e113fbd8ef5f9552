//! Reads the request line and unpacks the source tar, which is untrusted.

use std::fs;
use std::io::{BufRead, Read};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Component, Path};
use std::time::Duration;

use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use types::git_url::GitUrl;
use types::stack::{BuildRequest, GIT_LOGINS, GIT_ORIGIN};

use crate::buildpack::Surroundings;
use crate::core::git;
use crate::core::ignore::Kind;
use crate::core::reference::shown;
use crate::failure::{Failure, FailureCode, at};
use crate::limits::{FILES_MAX, REQUEST_BYTES_MAX, SOURCE_BYTES_MAX};
use crate::output::Output;
use crate::workspace::Workspace;
use crate::{app_files, fetch, files};
use types::units::format_size;

/// The unpacked source.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source {
    /// Paths of files, relative to the top.
    pub(crate) names: Vec<String>,
    pub(crate) bytes: u64,
}

pub(crate) fn request(input: &mut dyn BufRead) -> Result<BuildRequest, Failure> {
    let bad = |why: String| Failure::new(FailureCode::BadRequest, format!("the build request {why}"), "");
    let mut line = Vec::new();
    input
        .take(REQUEST_BYTES_MAX)
        .read_until(b'\n', &mut line)
        .map_err(|error| bad(format!("cannot be read: {error}")))?;
    serde_json::from_slice(&line).map_err(|error| bad(format!("is not a line of JSON: {error}")))
}

/// Unpack an archive of the app's source or of a buildpack. All files get the present time: build tools take a file with a known
/// time for unchanged, and the commits of one rebase have the same time.
pub(crate) fn unpack(input: &mut dyn Read, into: &Path, bytes_max: u64) -> Result<Source, Failure> {
    let bad = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => Failure::io("unpack into", into, &error),
        _ => Failure::new(FailureCode::BadRequest, format!("could not unpack the archive: {error}"), ""),
    };
    let too_large = |what: String| {
        let todo = "remove files that the app does not need (.slugignore does not help: it is read after the push)";
        Failure::new(FailureCode::SourceTooLarge, format!("the archive has more than {what}"), todo)
    };
    let mut archive = tar::Archive::new(input);
    archive.set_preserve_ownerships(false);
    archive.set_unpack_xattrs(false);
    let mut source = Source::default();
    let mut entries = 0;
    let now = TimeSpec::from_duration(Duration::from_millis(os::clock::wall().unix_millis()));
    for entry in archive.entries().map_err(bad)? {
        let mut entry = entry.map_err(bad)?;
        entries += 1;
        source.bytes = source.bytes.saturating_add(entry.size());
        if entries > FILES_MAX {
            return Err(too_large(format!("{FILES_MAX} files")));
        }
        if source.bytes > bytes_max {
            return Err(too_large(format_size(bytes_max)));
        }
        let kind = entry.header().entry_type();
        if !(kind.is_file() || kind.is_dir() || kind.is_symlink() || kind.is_hard_link() || kind.is_contiguous()) {
            continue;
        }
        let path = entry.path().map_err(bad)?.into_owned();
        let plain = path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        // `unpack_in` refuses links that lead out of the directory, and says so by unpacking nothing.
        if !plain || !entry.unpack_in(into).map_err(bad)? {
            let what =
                format!("the archive contains {:?}, which points outside the archive", path.display().to_string());
            return Err(Failure::new(FailureCode::BadRequest, what, "remove it from the repository"));
        }
        if !kind.is_dir() {
            utimensat(AT_FDCWD, &into.join(&path), &now, &now, UtimensatFlags::NoFollowSymlink)
                .map_err(|errno| bad(errno.into()))?;
            let name = path.to_string_lossy();
            source.names.push(name.strip_prefix("./").unwrap_or(&name).to_owned());
        }
    }
    Ok(source)
}

/// Remove the files that `.slugignore` matches. Returns the number of entries removed.
pub(crate) fn ignore(build: &Path) -> Result<usize, Failure> {
    let Some(ignore) = app_files::ignore(build)? else { return Ok(0) };
    let mut gone = Vec::new();
    let walked = files::walk(build, &mut |entry| {
        let kind = if entry.meta.is_dir() { Kind::Folder } else { Kind::File };
        let matched = ignore.matches(&entry.path.to_string_lossy(), kind);
        if matched {
            gone.push((build.join(&entry.path), kind));
        }
        !matched
    });
    walked.map_err(at("read", build))?;
    for (path, kind) in &gone {
        match kind {
            Kind::Folder => files::remove_tree(path),
            Kind::File => fs::remove_file(path),
        }
        .map_err(at("remove", path))?;
    }
    Ok(gone.len())
}

/// Give git and the package managers the logins in the config variables.
pub(crate) fn write_logins(workspace: &Workspace, request: &BuildRequest) -> Result<(), Failure> {
    let text = git::netrc(&request.env).map_err(|what| Failure::new(FailureCode::SourceInvalid, what, ""))?;
    if text.is_empty() {
        return Ok(());
    }
    // Beside the config variables, which are kept off the disk.
    let file = workspace.env.join(".netrc");
    fs::write(&file, text)
        .and_then(|()| fs::set_permissions(&file, fs::Permissions::from_mode(0o600)))
        .and_then(|()| symlink(&file, Path::new(workspace.home()).join(".netrc")))
        .map_err(at("write", &file))
}

/// Fetch the submodules that `.slugignore` has left.
pub(crate) fn submodules(around: &Surroundings<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let build = around.workspace.top();
    for (path, commit) in around.request.submodules.iter().filter(|(path, _)| build.join(path).is_dir()) {
        output.step("Fetching submodule", &format!("Fetching submodule {path} at {commit:.7}"));
        submodule(path, commit, around).map_err(|why| {
            let todo = format!(
                "give it an https URL in .gitmodules, commit its files, or add it to .slugignore or .dockerignore\n\
                 for a private repository: slipway env set {GIT_LOGINS}=USER:TOKEN@HOST"
            );
            Failure::new(FailureCode::SourceIncomplete, format!("could not fetch the submodule {path}: {why}"), todo)
        })?;
    }
    Ok(())
}

/// Unpack a `.gitmodules`, and fetch the submodules of the request beside it. Returns all entries.
pub(crate) fn with_submodules(
    input: &mut dyn Read,
    around: &Surroundings<'_>,
    output: &mut Output<'_>,
) -> Result<Vec<files::Entry>, Failure> {
    let top = around.workspace.top();
    unpack(input, top, SOURCE_BYTES_MAX)?;
    for path in around.request.submodules.keys().map(|path| top.join(path)) {
        fs::create_dir_all(&path).map_err(at("create", &path))?;
    }
    output.release();
    submodules(around, output)?;
    without_git(around)
}

/// Fetch a repository with its submodules as the source. Returns its commit.
pub(crate) fn clone(url: &str, around: &Surroundings<'_>) -> Result<String, Failure> {
    let url = GitUrl::parse(url).map_err(|error| Failure::new(FailureCode::BadRequest, error.message, ""))?;
    fetch::clone(url.url, url.reference, around.workspace.top(), around).map_err(|why| {
        let todo = "check the URL and the branch; for a private repository, use https://USER:TOKEN@HOST/PATH";
        Failure::new(FailureCode::SourceIncomplete, format!("could not fetch {url}: {why}"), todo)
    })
}

/// All entries of the source, except those of git itself.
pub(crate) fn without_git(around: &Surroundings<'_>) -> Result<Vec<files::Entry>, Failure> {
    let top = around.workspace.top();
    let mut entries = Vec::new();
    let walked = files::walk(top, &mut |entry| {
        let is_kept = !entry.path.ends_with(".git");
        entries.extend(is_kept.then(|| entry.clone()));
        is_kept
    });
    walked.map_err(at("read", top)).and(Ok(entries))
}

fn submodule(path: &str, commit: &str, around: &Surroundings<'_>) -> Result<(), String> {
    let build = around.workspace.top();
    let list = fetch::git(build, &["config", "--file=.gitmodules", "--null", "--list"], around)?;
    let mut settings = list.split('\0').filter_map(|setting| setting.split_once('\n'));
    let name = settings.clone().find_map(|(key, value)| key.strip_suffix(".path").filter(|_| value == path));
    let url = name.and_then(|name| settings.find(|(key, _)| key.strip_suffix(".url") == Some(name)));
    let (_, url) = url.ok_or(".gitmodules has no URL for it")?;
    let url = &if git::is_relative(url) { absolute(url, around.request)? } else { url.to_owned() };
    if !matches!(url.split_once("://"), Some(("https" | "http" | "git", _))) {
        return Err(format!("{} is not an https, http or git URL", shown(url)));
    }
    fetch::clone(url, Some(commit), &build.join(path), around)?;
    files::remove_tree(&build.join(path).join(".git")).map_err(|error| error.to_string())
}

fn absolute(relative: &str, request: &BuildRequest) -> Result<String, String> {
    let setting = request.env.get(GIT_ORIGIN).map(|url| url.trim()).filter(|url| !url.is_empty());
    let advice = format!("set the URL that it starts from: slipway env set {GIT_ORIGIN}=https://HOST/TEAM/APP.git");
    let origin = setting.or(request.origin.as_deref());
    let origin =
        origin.ok_or_else(|| format!("{relative} is relative, and the app has no connected repository\n{advice}"))?;
    git::resolve(origin, relative).ok_or_else(|| format!("{relative} leads to no URL from {}\n{advice}", shown(origin)))
}

/// Refuse an app that would run with the pointers of Git LFS in place of its files.
pub(crate) fn check_pointers(build: &Path, names: &[String]) -> Result<(), Failure> {
    let says = |name: &str, test: fn(&str) -> bool| {
        app_files::read(build, name).ok().flatten().is_some_and(|text| test(&text))
    };
    if !names.iter().any(|name| name.ends_with(".gitattributes") && says(name, |text| text.contains("filter=lfs"))) {
        return Ok(());
    }
    let small = names.iter().filter(|name| fs::symlink_metadata(build.join(name)).is_ok_and(|meta| meta.len() < 1024));
    let mut pointers =
        small.filter(|name| says(name, |text| text.starts_with("version https://git-lfs.github.com/spec/v1\n")));
    let Some(first) = pointers.next() else { return Ok(()) };
    let what =
        format!("Git LFS is not supported, but stores {} of the app's files, including {first}", 1 + pointers.count());
    let todo = "move them out of Git LFS: git lfs migrate export --include='*'; or add them to .slugignore";
    Err(Failure::new(FailureCode::SourceIncomplete, what, todo))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_get_one_time_that_is_not_their_commits() {
        let mut archive = tar::Builder::new(Vec::new());
        for name in ["first", "second"] {
            let mut header = tar::Header::new_gnu();
            header.set_size(0);
            header.set_mode(0o644);
            header.set_mtime(1_000);
            archive.append_data(&mut header, name, std::io::empty()).unwrap();
        }
        let dir = testkit::TempDir::new("source");
        let before = std::time::UNIX_EPOCH + Duration::from_millis(os::clock::wall().unix_millis());
        unpack(&mut archive.into_inner().unwrap().as_slice(), dir.path(), 1).unwrap();
        let times = ["first", "second"].map(|name| dir.path().join(name).metadata().unwrap().modified().unwrap());
        assert!(times[0] >= before && times[0] == times[1], "{times:?}");
    }
}
