//! Install, upgrade, remove and purge with the real dpkg and apt, in an overlay over `/` that only the test sees.

use super::*;

/// Run a function of `packaging/tests/lifecycle.sh` in new namespaces, with the releases in `dir/release`.
fn scenario(dir: &Path, name: &str) {
    let mut command = Command::new(workspace().join("packaging/tests/throwaway-root.sh"));
    command.arg(dir).args(["bash", "-c", &source("packaging/tests/lifecycle.sh").unwrap(), "lifecycle", name]);
    let done = command.stdin(Stdio::null()).output().unwrap();
    let log = String::from_utf8_lossy(&done.stdout) + String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success() && log.contains(&format!("passed {name}")), "{log}");
}

fn with_stand_in(name: &str) {
    if testkit::root::granted(name) {
        let dir = TempDir::new("lifecycle");
        stand_in_release(dir.path(), 1);
        stand_in_release(dir.path(), 2);
        scenario(dir.path(), name);
    }
}

#[test]
fn root_install_starts_nothing_and_upgrade_restarts_only_the_daemon() {
    with_stand_in("install_and_upgrade");
}

#[test]
fn root_purge_keeps_what_is_not_ours() {
    with_stand_in("foreign_data");
}

#[test]
fn root_package_leaves_a_host_of_another_binary_alone() {
    with_stand_in("other_binary");
}

/// The binary that `SLIPWAY_BIN` names, else the one that cargo has built beside this test.
fn real_binary() -> PathBuf {
    // A test is at `build/PACKAGE/HASH/out/NAME` in the directory of its profile.
    let beside = || std::env::current_exe().unwrap().ancestors().nth(5).unwrap().join("slipway");
    let binary = std::env::var_os("SLIPWAY_BIN").map_or_else(beside, PathBuf::from);
    assert!(binary.exists(), "{} is missing: run `cargo build` first", binary.display());
    binary
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_real_package_passes_lintian_and_purge_leaves_nothing() {
    let dir = TempDir::new("lifecycle");
    // As the release profile does.
    let binary = dir.path().join("slipway");
    output(Command::new("strip").arg("-o").arg(&binary).arg(real_binary())).unwrap();
    let options = Options { binary: Some(binary), out: dir.path().join("release"), ..Options::default() };
    let release = build(&options).unwrap();
    scenario(dir.path(), "real_purge");
    let mut lintian = Command::new("lintian");
    lintian.args(["--allow-root", "--fail-on=error,warning"]);
    let done = lintian.arg(release.deb).output().expect("lintian is installed");
    assert!(
        done.status.success(),
        "{}{}",
        String::from_utf8_lossy(&done.stdout),
        String::from_utf8_lossy(&done.stderr)
    );
}
