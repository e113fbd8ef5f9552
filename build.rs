//! Embeds the commit id in the binary, and links it statically when `.cargo/config.toml` is not in effect.

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Tracked files that go into the binary. A change in any other file neither counts as a modification nor causes a
/// rebuild.
const SOURCES: [&str; 14] = [
    ".",
    ":!*.md",
    ":!*/tests/*",
    ":!*/tests.rs",
    ":!.ci",
    ":!.github",
    ":!docs",
    ":!examples",
    ":!packaging/deb",
    ":!packaging/install.sh",
    ":!script",
    ":!testbed",
    ":!vagrant",
    ":!xtask",
];

/// The libraries that the standard library asks the linker for, each with the archives that replace it.
const STATIC_LIBRARIES: [(&str, &str); 7] = [
    ("gcc_s", "-l:libgcc_eh.a -l:libgcc.a"),
    ("c", "-l:libc.a -l:libgcc_eh.a -l:libgcc.a"),
    ("m", "-l:libm.a"),
    ("dl", "-l:libdl.a"),
    ("pthread", "-l:libpthread.a"),
    ("rt", "-l:librt.a"),
    ("util", "-l:libutil.a"),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=SLIPWAY_COMMIT={}", commit().as_deref().unwrap_or("unknown"));
    let is_static =
        env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default().split(',').any(|name| name == "crt-static");
    if env::var("TARGET")?.ends_with("-linux-gnu") && !is_static {
        link_statically()?;
    }
    if env::var("PROFILE")? == "release" && links_with_lld() {
        // Many crates instantiate the same generic functions.
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    }
    Ok(())
}

/// Whether rustc uses its own copy of LLD, as its official builds do for this one target. GNU ld cannot fold identical code.
fn links_with_lld() -> bool {
    const TARGET: &str = "x86_64-unknown-linux-gnu";
    let has_choice = env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("link"));
    if has_choice || env::var_os("RUSTC_LINKER").is_some() || !env::var("TARGET").is_ok_and(|target| target == TARGET) {
        return false;
    }
    let sysroot = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into())).arg("--print=sysroot").output();
    let sysroot = sysroot.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default();
    Path::new(&format!("{sysroot}/lib/rustlib/{TARGET}/bin/gcc-ld")).exists()
}

/// The commit of this checkout, with `-dirty` if sources differ from it.
fn commit() -> Option<String> {
    // Without this test, a source archive unpacked inside another repository would get that one's commit.
    if !Path::new(".git").exists() {
        return None;
    }
    let hash = git(&["rev-parse", "--verify", "HEAD"])?;
    watch_head();
    let sources = git(&[&["ls-files", "-z", "--"], &SOURCES[..]].concat())?;
    sources.split('\0').filter(|file| Path::new(file).is_file()).for_each(|file| watch(Path::new(file)));
    let changes = git(&[&["status", "--porcelain", "--untracked-files=no", "--"], &SOURCES[..]].concat())?;
    Some(if changes.is_empty() { hash } else { format!("{hash}-dirty") })
}

/// Have cargo run this script again when HEAD moves.
fn watch_head() {
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "reftable"].into_iter().chain(branch.as_deref()) {
        let Some(path) = git(&["rev-parse", "--git-path", name]).map(PathBuf::from) else { continue };
        // Cargo reruns at every build for a missing file. A packed branch has none until it moves: watch its directory.
        let levels = if name.starts_with("refs/") { name.matches('/').count() } else { 1 };
        if let Some(existing) = path.ancestors().take(levels).find(|path| path.exists()) {
            watch(existing);
        }
    }
}

fn watch(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}

fn git(args: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // A build that a git hook starts inherits the variables of another repository.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = git.arg("--no-optional-locks").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Jobs run this binary in root file systems that have no C library. `cargo install --git` and a `RUSTFLAGS` variable
/// both drop the flags of `.cargo/config.toml`, and a build script cannot add compiler flags.
///
/// `-static` alone fails, because rustc puts `-Bdynamic` before its libraries. So the linker gets a directory in which
/// each `libNAME.so` is a linker script that names static archives.
fn link_statically() -> Result<(), Box<dyn Error>> {
    let linker = env::var_os("RUSTC_LINKER").unwrap_or_else(|| "cc".into());
    let found = Command::new(linker).arg("-print-file-name=libc.a").output();
    // The compiler prints the bare name of a file that it cannot find.
    if found.is_ok_and(|found| found.stdout.trim_ascii() == b"libc.a") {
        println!("cargo::error=slipway is linked statically: install libc.a (libc6-dev or glibc-static)");
        return Ok(());
    }
    let dir = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?);
    for (name, archives) in STATIC_LIBRARIES {
        fs::write(dir.join(format!("lib{name}.so")), format!("GROUP({archives})\n"))?;
    }
    // For -no-pie, see docs/decisions/0007-fixed-place.md.
    for argument in [&format!("-L{}", dir.display()), "-static", "-no-pie"] {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
    Ok(())
}
