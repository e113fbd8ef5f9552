//! The workspace's `build.rs` on a tiny crate, built as `cargo install` builds it: without `.cargo/config.toml`.

use super::*;

const MAIN: &str = r#"
fn main() {
    // Threads, unwinding and libm each need another of the C libraries.
    assert!(std::thread::spawn(|| panic!()).join().is_err());
    assert!((std::env::args().count() as f64).powf(0.3) > 0.0);
    print!("{}", env!("SLIPWAY_COMMIT"));
}
"#;

fn git(dir: &Path, args: &[&str]) -> String {
    let mut git = Command::new("git");
    git.args(["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"]);
    output(git.args(args).current_dir(dir)).unwrap().trim().to_owned()
}

/// Make the crate in `dir/tiny`, and a repository in `dir/REPOSITORY` with everything committed.
fn tiny_crate(dir: &Path, repository: &str) -> PathBuf {
    let tiny = dir.join("tiny");
    write(&tiny.join("Cargo.toml"), "[package]\nname = \"tiny\"\nedition = \"2024\"\n", 0o644).unwrap();
    write(&tiny.join("build.rs"), source("build.rs").unwrap(), 0o644).unwrap();
    write(&tiny.join("src/main.rs"), MAIN, 0o644).unwrap();
    write(&tiny.join("README.md"), "", 0o644).unwrap();
    for args in [&["init"][..], &["add", "."], &["commit", "--message=first"]] {
        git(&dir.join(repository), args);
    }
    tiny
}

/// Install the crate as `dir/bin/tiny`. Returns its output and whether cargo compiled it.
fn install(dir: &Path, from: [&str; 2]) -> (String, bool) {
    let mut cargo = crate::plain_cargo();
    cargo.args(["install", "--debug", "--force", "--color=never", "--root", "."]).args(from).current_dir(dir);
    cargo.env("CARGO_HOME", dir.join("home")).env("CARGO_TARGET_DIR", dir.join("target")).env("RUSTFLAGS", "");
    let done = cargo.output().unwrap();
    let log = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{log}");
    (output(&mut Command::new(dir.join("bin/tiny"))).unwrap(), log.contains("Compiling"))
}

#[test]
fn install_from_git_is_static_and_names_its_commit() {
    let dir = TempDir::new("install-git");
    let tiny = tiny_crate(dir.path(), "tiny");
    let (commit, _) = install(dir.path(), ["--git", &format!("file://{}", tiny.display())]);
    assert_eq!(commit, git(&tiny, &["rev-parse", "HEAD"]));
    let binary = dir.path().join("bin/tiny");
    assert_eq!(Architecture::of_file(&binary).unwrap(), native());
    assert_eq!(fs::read(binary).unwrap()[16], 2, "e_type is ET_EXEC: not position-independent");
}

#[test]
fn commit_follows_the_checkout_without_needless_builds() {
    let dir = TempDir::new("install-path");
    let tiny = tiny_crate(dir.path(), "tiny");
    let build = || install(dir.path(), ["--path", "tiny"]);
    let head = || git(&tiny, &["rev-parse", "HEAD"]);
    git(&tiny, &["pack-refs", "--all"]);
    assert_eq!(build(), (head(), true));
    fs::write(tiny.join("README.md"), "changed").unwrap();
    assert_eq!(build(), (head(), false));
    fs::write(tiny.join("src/main.rs"), format!("{MAIN}\n")).unwrap();
    assert_eq!(build(), (format!("{}-dirty", head()), true));
    git(&tiny, &["commit", "--all", "--message=second"]);
    assert_eq!(build(), (head(), true));
}

#[test]
fn source_archive_inside_another_repository_has_no_commit() {
    let dir = TempDir::new("install-archive");
    tiny_crate(dir.path(), ".");
    assert_eq!(install(dir.path(), ["--path", "tiny"]).0, "unknown");
}
