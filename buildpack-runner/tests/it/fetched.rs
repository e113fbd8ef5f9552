//! Buildpacks that an app names by URL, from a real server.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use testkit::TempDir;
use types::stack::BuildRequest;

use crate::job::{Bench, Outcome};
use crate::refusals::{app, refused};
use crate::root::request;
use crate::web::Web;

fn git(dir: &Path, args: &[&str]) -> String {
    let mut command = Command::new("git");
    command.arg("-C").arg(dir).args(["-c", "user.name=a", "-c", "user.email=a@b.test"]).args(args);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Commit a buildpack that says its version; gives the commit.
fn commit(work: &Path, version: &str) -> String {
    fs::create_dir_all(work.join("bin")).unwrap();
    fs::write(work.join("bin/compile"), format!("#!/bin/bash\necho 'this is {version}'\n")).unwrap();
    git(work, &["add", "."]);
    git(work, &["commit", "--quiet", "-m", version]);
    git(work, &["rev-parse", "HEAD"])
}

/// `pack.git` with a branch, a tag and a commit of its own, and `empty.git`, which is no buildpack.
fn repositories(root: &Path) -> String {
    let work = root.join("work");
    fs::create_dir_all(root.join("git")).unwrap();
    fs::create_dir_all(&work).unwrap();
    git(&work, &["init", "--quiet", "--initial-branch=main"]);
    git(&work, &["commit", "--quiet", "--allow-empty", "-m", "empty"]);
    git(root, &["clone", "--quiet", "--bare", "work", "git/empty.git"]);
    let first = commit(&work, "the commit");
    commit(&work, "the tag");
    git(&work, &["tag", "v1"]);
    git(&work, &["checkout", "--quiet", "-b", "next"]);
    commit(&work, "the branch");
    git(&work, &["checkout", "--quiet", "main"]);
    commit(&work, "the latest");
    git(root, &["clone", "--quiet", "--bare", "work", "git/pack.git"]);
    git(&root.join("git/pack.git"), &["update-server-info"]);
    fs::create_dir(root.join("files")).unwrap();
    std::os::unix::fs::symlink("../git/pack.git", root.join("files/pack.git")).unwrap();
    first
}

fn build(bench: &Bench, url: &str) -> Outcome {
    bench.build(app(&[("Procfile", "web: true\n")]).path(), &request(&[("BUILDPACK_URL", url)]))
}

#[test]
fn root_buildpack_comes_from_a_git_url_in_the_state_that_was_named() {
    if !testkit::root::granted("root_buildpack_comes_from_a_git_url_in_the_state_that_was_named") {
        return;
    }
    let (bench, root) = (Bench::new(), TempDir::new("web"));
    let first = repositories(root.path());
    let web = Web::new(root.path());
    for (path, version) in [
        ("git/pack.git".to_owned(), "the latest"),
        ("git/pack.git#next".to_owned(), "the branch"),
        ("git/pack.git#v1".to_owned(), "the tag"),
        (format!("git/pack.git#{first}"), "the commit"),
        (format!("git/pack.git#{}", &first[..9]), "the commit"),
        // Read file by file, as from a web server that knows nothing of git.
        ("files/pack.git".to_owned(), "the latest"),
        ("files/pack.git#next".to_owned(), "the branch"),
    ] {
        let outcome = build(&bench, &web.url(&path));
        let _ = outcome.built();
        assert!(outcome.told.contains(&format!("this is {version}")), "{path}: {}", outcome.told);
    }
}

/// A packed directory with an entry of this name, as no honest program makes it.
fn hostile(path: &Path, name: &str) {
    let mut header = tar::Header::new_gnu();
    header.as_gnu_mut().unwrap().name[..name.len()].copy_from_slice(name.as_bytes());
    header.set_size(1);
    header.set_mode(0o755);
    header.set_cksum();
    let mut tar = tar::Builder::new(File::create(path).unwrap());
    tar.append(&header, &b"x"[..]).unwrap();
    tar.finish().unwrap();
}

#[test]
fn root_buildpack_comes_from_a_packed_folder() {
    if !testkit::root::granted("root_buildpack_comes_from_a_packed_folder") {
        return;
    }
    let (bench, root) = (Bench::new(), TempDir::new("web"));
    let files = root.path().join("files");
    fs::create_dir(&files).unwrap();
    let pack = app(&[("pack-1.0/bin/compile", "echo this is packed\n")]);
    for (name, how) in [("pack.tgz", "-czf"), ("pack.tar", "-cf")] {
        let status = Command::new("tar").arg("-C").arg(pack.path()).arg(how).arg(files.join(name)).arg(".").status();
        assert!(status.unwrap().success());
    }
    let web = Web::new(root.path());
    for name in ["files/pack.tgz", "files/pack.tar?token=1"] {
        let outcome = build(&bench, &web.url(name));
        let _ = outcome.built();
        assert!(outcome.told.contains("this is packed"), "{}", outcome.told);
    }
    hostile(&files.join("up.tar"), "../../../app/evil");
    hostile(&files.join("top.tar"), "/app/evil");
    fs::write(files.join("page.tgz"), "<html>sign in first</html>\n".repeat(40)).unwrap();
    for (name, why) in [
        ("up.tar", "\"../../../app/evil\", which points outside the archive"),
        ("top.tar", "\"/app/evil\", which points outside the archive"),
        ("page.tgz", "could not unpack the archive"),
        ("gone.tgz", "404"),
    ] {
        let outcome = build(&bench, &web.url(&format!("files/{name}")));
        refused(&outcome, "buildpack-unavailable", 67, &[name, why, "check BUILDPACK_URL"]);
    }
}

#[test]
fn root_buildpack_that_cannot_be_had_is_named_without_its_password() {
    if !testkit::root::granted("root_buildpack_that_cannot_be_had_is_named_without_its_password") {
        return;
    }
    let (bench, root) = (Bench::new(), TempDir::new("web"));
    let _ = repositories(root.path());
    let web = Web::new(root.path());
    let closed = testkit::unused_port();
    for (url, why) in [
        (format!("http://me:s3cret@127.0.0.1:{closed}/pack.git"), "onnect"),
        (format!("http://me:s3cret@127.0.0.1:{closed}/pack.tgz"), "onnect"),
        (web.url("git/gone.git"), "not found"),
        (web.url("git/pack.git#gone"), "gone"),
        (web.url("git/empty.git"), "it has no bin/compile"),
    ] {
        let outcome = build(&bench, &url);
        refused(&outcome, "buildpack-unavailable", 67, &["127.0.0.1", why, "check BUILDPACK_URL"]);
        assert!(!outcome.told.contains("s3cret"), "{}", outcome.told);
    }
}

#[test]
fn root_buildpack_stays_what_it_was_when_first_used() {
    if !testkit::root::granted("root_buildpack_stays_what_it_was_when_first_used") {
        return;
    }
    let (bench, root) = (Bench::new(), TempDir::new("web"));
    let _ = repositories(root.path());
    let (web, work) = (Web::new(root.path()), root.path().join("work"));
    let archive = || git(&work, &["archive", "--output=../files/pack.tgz", "HEAD"]);
    archive();
    let requests = ["git/pack.git", "files/pack.tgz"].map(|path| BuildRequest {
        pins: build(&bench, &web.url(path)).built().pins.clone(),
        ..request(&[("BUILDPACK_URL", &web.url(path))])
    });
    commit(&work, "taken over");
    git(&work, &["push", "--quiet", "../git/pack.git", "main"]);
    archive();
    let [cloned, packed] = requests.map(|request| bench.build(app(&[("Procfile", "web: true\n")]).path(), &request));
    assert!(cloned.told.contains("this is the latest"), "{}", cloned.told);
    refused(&packed, "buildpack-unavailable", 67, &["the archive has changed", "update-buildpacks"]);
    assert!(build(&bench, &web.url("git/pack.git")).told.contains("this is taken over"));
}

#[test]
fn root_submodules_are_fetched_and_pointers_refused() {
    if !testkit::root::granted("root_submodules_are_fetched_and_pointers_refused") {
        return;
    }
    let (bench, root) = (Bench::new(), TempDir::new("web"));
    let request = BuildRequest { submodules: [("lib".to_owned(), repositories(root.path()))].into(), ..request(&[]) };
    let web = Web::new(root.path());
    let build = |url: &str, ignored| {
        let modules = format!("[submodule \"a.b\"]\npath = lib\nurl = {url}\n");
        let pointer = ("logo.psd", "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 1\n");
        let app = app(&[
            ("index.html", ""),
            (".gitmodules", &modules),
            (".gitattributes", "*.psd filter=lfs"),
            pointer,
            (".slugignore", ignored),
        ]);
        fs::create_dir(app.path().join("lib")).unwrap();
        bench.build(app.path(), &request)
    };
    let whole = build(&web.url("git/pack.git"), "*.psd");
    assert!(bench.command(&whole, &["[ ! -e lib/.git ] && cat lib/bin/compile"]).0.contains("the commit"));
    refused(&build("git@a.test:b", "*.psd"), "source-incomplete", 77, &["the submodule lib", "not an https"]);
    refused(&build("git@a.test:b", "lib"), "source-incomplete", 77, &["Git LFS", "logo.psd"]);
    let _ = build("git@a.test:b", "lib\n*.psd").built();
}

#[test]
fn root_private_submodule_is_fetched_by_its_relative_url() {
    if !testkit::root::granted("root_private_submodule_is_fetched_by_its_relative_url") {
        return;
    }
    let (bench, root) = (Bench::new(), TempDir::new("web"));
    let submodules = types::app::Map::from([("lib".to_owned(), repositories(root.path()))]);
    let web = Web::new(root.path());
    let app = app(&[("index.html", ""), (".gitmodules", "[submodule \"a\"]\npath = lib\nurl = ../pack.git\n")]);
    fs::create_dir(app.path().join("lib")).unwrap();
    let build = |origin: Option<String>, env: &[(&str, &str)]| {
        bench.build(app.path(), &BuildRequest { submodules: submodules.clone(), origin, ..request(env) })
    };
    let (origin, login) = (web.url("private/blog.git"), format!("{}@127.0.0.1", crate::web::LOGIN));
    refused(&build(None, &[]), "source-incomplete", 77, &["is relative", "SLIPWAY_GIT_ORIGIN"]);
    refused(&build(Some(origin.clone()), &[]), "source-incomplete", 77, &["SLIPWAY_GIT_LOGINS"]);
    let whole =
        build(Some(web.url("elsewhere/blog")), &[("SLIPWAY_GIT_ORIGIN", &origin), ("SLIPWAY_GIT_LOGINS", &login)]);
    assert!(bench.command(&whole, &["[ ! -e .netrc ] && cat lib/bin/compile"]).0.contains("the commit"));
}
