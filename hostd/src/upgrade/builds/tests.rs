use testkit::TempDir;
use types::ApiError;

use super::*;

const PROGRAM: &str = "#!/bin/sh\necho '{\"version\": \"9.1.0\", \"commit\": \"abc\"}'\n";

fn builds_in(dir: &TempDir) -> Builds {
    Builds { dir: dir.path().join("upgrade"), spare_record: dir.path().join("upgrade.json") }
}

/// Runs a script that writes `file` from the program in `program`, and stages the result.
fn stage(dir: &TempDir, program: &str, script: &str) -> Result<Build> {
    fs::write(dir.path().join("program"), program).unwrap();
    run(Command::new("sh").args(["-ec", script]).current_dir(dir.path())).unwrap();
    let builds = builds_in(dir);
    let _lock = builds.lock().unwrap();
    let file = dir.path().join("file");
    builds.stage(&digest_of(&file).unwrap(), &mut File::open(&file).unwrap())
}

fn deb(name: &str) -> String {
    format!(
        "install -D program deb/usr/bin/slipway; install -d -m 755 deb/DEBIAN
         printf 'Package: {name}\\nVersion: 1\\nArchitecture: all\\nMaintainer: test\\nDescription: test\\n' >deb/DEBIAN/control
         dpkg-deb --build deb file"
    )
}

fn stored(dir: &TempDir) -> usize {
    assert!(!dir.path().join("upgrade/new").exists());
    fs::read_dir(dir.path().join("upgrade/builds")).unwrap().count()
}

#[test]
fn binary_tarball_and_package_give_the_same_build() {
    let dir = TempDir::new("builds");
    let build = stage(&dir, PROGRAM, "cp program file").unwrap();
    assert_eq!(build.version, "9.1.0+abc");
    assert_eq!(stage(&dir, PROGRAM, "install -D program s-1/bin/slipway; tar czf file s-1").unwrap(), build);
    let builds = builds_in(&dir);
    assert_eq!(builds.package(&build.digest), None);
    assert_eq!(stage(&dir, PROGRAM, &deb("slipway")).unwrap(), build);
    assert!(builds.package(&build.digest).is_some());
    builds.prune(&[build.digest.as_str()]).unwrap();
    assert_eq!(stored(&dir), 1);
    builds.prune(&[]).unwrap();
    assert_eq!(stored(&dir), 0);
}

#[test]
fn unusable_files_are_refused_with_their_cause_and_leave_nothing() {
    let client = format!("{PROGRAM}[ $1 = version ]\n");
    for (program, script, cause) in [
        ("<html>", "cp program file", "not a Debian package"),
        ("", "cp program file", "not a Debian package"),
        ("\x7fELF cut short", "cp program file", "does not run on this machine: it is cut short"),
        ("", "head -c 5000 /bin/sh > file", "it is cut short: 5000 of"),
        ("", "{ head -c 18 /bin/sh; printf xx; tail -c +21 /bin/sh; } > file", "it is not built for"),
        ("#!/bin/sh\necho hello", "cp program file", "not Slipway"),
        (client.as_str(), "cp program file", "only the client"),
        (PROGRAM, "tar czf file program", "no bin/slipway"),
        (PROGRAM, "install -D program s/bin/slipway; tar czf file s; truncate -s -20 file", "gzip"),
        (PROGRAM, &deb("other"), "the package other"),
        (PROGRAM, &format!("{}; truncate -s -40 file", deb("slipway")), "dpkg-deb"),
    ] {
        let dir = TempDir::new("builds");
        let error: ApiError = stage(&dir, program, script).unwrap_err().downcast().unwrap();
        assert!(error.message.contains(cause), "{script}: {}", error.message);
        assert_eq!(stored(&dir), 0);
    }
}

#[test]
fn file_that_changed_on_its_way_is_not_run() {
    let dir = TempDir::new("builds");
    let builds = builds_in(&dir);
    let _lock = builds.lock().unwrap();
    assert!(builds.is_locked().unwrap());
    let program = format!("#!/bin/sh\ntouch {}/ran", dir.path().display());
    let error = builds.stage(&Digest::parse(&"0".repeat(64)).unwrap(), &mut program.as_bytes()).unwrap_err();
    assert!(format!("{error:#}").contains("arrived with SHA-256"), "{error:#}");
    assert!(!dir.path().join("ran").exists());
}

#[test]
fn installation_is_recorded_while_the_data_directory_takes_no_writes() {
    let dir = TempDir::new("upgrade");
    let builds = builds_in(&dir);
    let build = Digest::parse(&"a".repeat(64)).unwrap();
    let request = api::upgrade::Install { attempt: "one".to_owned(), fallback: build.clone(), build };
    let begun = Installation { request, is_finished: false, error: None };
    // The directory does not exist yet.
    builds.record(&begun).unwrap();
    assert_eq!(builds.last().unwrap().as_ref(), Some(&begun));
    File::create(builds.log()).unwrap();
    let _lock = builds.lock().unwrap();
    let finished = Installation { is_finished: true, ..begun };
    builds.record(&finished).unwrap();
    assert_eq!(builds.last().unwrap(), Some(finished));
    assert!(builds.log().starts_with(&builds.dir));
}
