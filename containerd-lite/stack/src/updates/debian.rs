//! Finds the newer versions of Debian packages. apt fetches and verifies the lists, and dpkg compares the versions.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use host_types::stack::PackageUpdate;
use stdx::IntoTree as _;

use crate::StackOptions;
use crate::apt::{Apt, System};
use crate::error::StackError;
use crate::manifest::Package;
use crate::sources::Source;
use crate::tools::Tools;

/// The time limit of one of apt's programs, as timeout(1) reads it.
const TIME_MAX: &str = "3m";

/// The options with which a mirror that does not answer fails the command, and soon.
const STRICT: [&str; 4] =
    ["APT::Update::Error-Mode=any", "APT::Get::List-Cleanup=false", "Acquire::Retries=1", "Acquire::http::Timeout=30"];

/// Prints those lines `NAME INSTALLED OFFERED SUITE` of a file whose offer is newer.
const KEEP_NEWER: &str = r#"while read -r name old new suite; do
    if dpkg --compare-versions "$new" gt "$old"; then echo "$name $old $new $suite"; fi
done <"$0""#;

const SECURITY: &str = "-security";

/// The update of each of these packages that has one.
pub(super) fn updates(
    options: &StackOptions,
    installed: &[&Package],
) -> Result<BTreeMap<Package, PackageUpdate>, String> {
    let text = |error: StackError| os::text::chain(&error);
    let system = System::of(options).map_err(text)?;
    let tools = Tools::choose(options, &mut |_| ()).map_err(text)?;
    let dir = options.dir.join(format!("check-{}", options.distribution.as_str()));
    let apt = Apt { options, system: &system, dir };
    let _held = apt.lock_lists().map_err(text)?;
    apt.write_settings().map_err(text)?;
    let program = |name: &str| {
        let mut command = tools.command(options, "timeout");
        command.args([TIME_MAX, name]);
        apt.with_options(command)
    };

    let mut reached = Vec::new();
    let mut errors = BTreeMap::new();
    for source in apt.sources().map_err(text)? {
        apt.write_sources(std::slice::from_ref(&source)).map_err(text)?;
        match output(program("apt-get").args(STRICT.iter().flat_map(|option| ["-o", option])).arg("update")) {
            Ok(_) => reached.push(source),
            Err(error) => drop(errors.entry(source.suite).or_insert(error)),
        }
    }
    apt.write_sources(&reached).map_err(text)?;
    let official = apt.official(reached, &apt.origins(&tools).map_err(text)?);
    need_suites(&system.codename, &official, &errors)?;
    apt.write_sources(&official).map_err(text)?;

    let names = installed.iter().map(|package| package.name.as_str()).into_set();
    let offers = output(program("apt-cache").args(["-o", "APT::Cmd::Pattern-Only=true", "madison"]).args(names))?;
    let file = apt.dir.join("offers");
    std::fs::write(&file, other_versions(installed, &offers))
        .map_err(|error| format!("cannot write a file: {error}"))?;
    let newer = output(tools.command(options, "sh").args(["-ec", KEEP_NEWER]).arg(&file))?;
    Ok(newest(&newer))
}

/// Without the lists of the release and of each security archive, a missing update means nothing. Other repositories on a host often
/// have the release's own suite.
fn need_suites(codename: &str, reached: &[Source], errors: &BTreeMap<String, String>) -> Result<(), String> {
    for suite in [codename.to_owned(), format!("{codename}{SECURITY}")] {
        let has_failed = suite.ends_with(SECURITY) && errors.contains_key(&suite);
        if has_failed || reached.iter().all(|source| source.suite != suite) {
            return Err(match errors.get(&suite) {
                Some(error) => format!("the mirror of {suite} cannot be read: {error}"),
                None => format!("the host has no mirror of {suite}"),
            });
        }
    }
    Ok(())
}

/// A command's output, or its first error.
fn output(command: &mut Command) -> Result<String, String> {
    let done = command.stdin(Stdio::null()).output().map_err(|error| format!("cannot run apt: {error}"))?;
    if done.status.success() {
        return Ok(String::from_utf8_lossy(&done.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&done.stderr);
    let first = errors.lines().find_map(|line| line.strip_prefix("E: ")).or(errors.lines().next());
    Err(first.map_or_else(|| format!("apt has ended with {}", done.status), str::to_owned))
}

/// The input of [`KEEP_NEWER`], from lines such as `curl | 8.14.1-2 | URL trixie/main amd64 Packages`.
fn other_versions(installed: &[&Package], offers: &str) -> String {
    let installed = installed.iter().copied().into_set();
    let mut lines = String::new();
    for offer in offers.lines() {
        let [name, "|", version, "|", _, suite, ..] = Vec::from_iter(offer.split_whitespace())[..] else { continue };
        let suite = suite.split('/').next().unwrap_or(suite);
        for old in installed.iter().filter(|old| old.name == name && old.version != version) {
            lines.push_str(&format!("{name} {} {version} {suite}\n", old.version));
        }
    }
    lines
}

/// The updates in the output of [`KEEP_NEWER`]. apt lists the newest version of a package first.
fn newest(lines: &str) -> BTreeMap<Package, PackageUpdate> {
    let mut updates = BTreeMap::new();
    for line in lines.lines() {
        let [name, old, new, suite] = Vec::from_iter(line.split(' '))[..] else { continue };
        let update =
            updates.entry(Package { name: name.to_owned(), version: old.to_owned() }).or_insert(PackageUpdate {
                package: name.to_owned(),
                installed: old.to_owned(),
                available: new.to_owned(),
                is_security: false,
            });
        update.is_security |= suite.ends_with(SECURITY);
    }
    updates
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFERS: &str = "\
      curl | 8.14.1-2+deb13u10 | http://m/debian trixie/main amd64 Packages
      curl | 8.14.1-2+deb13u9 | http://m/debian-security trixie-security/main amd64 Packages
    tzdata |    2026c-1 | http://m/debian trixie-updates/main amd64 Packages
      bash | 5.2.37-2 | http://m/debian trixie/main amd64 Packages
      bash | 5.2.37-2~old | http://m/debian-security trixie-security/main amd64 Packages
";

    fn installed() -> [Package; 4] {
        [("curl", "8.14.1-2"), ("curl", "8.14.1-2+deb13u9"), ("tzdata", "2026a-1"), ("bash", "5.2.37-2")]
            .map(|(name, version)| Package { name: name.to_owned(), version: version.to_owned() })
    }

    #[test]
    fn only_a_newer_version_in_the_security_archive_is_a_security_update() {
        let dir = testkit::TempDir::new("offers");
        let file = dir.path().join("offers");
        std::fs::write(&file, other_versions(&installed().each_ref(), OFFERS)).unwrap();
        let found = newest(&output(Command::new("sh").args(["-ec", KEEP_NEWER]).arg(file)).unwrap());
        let found = Vec::from_iter(found.values().map(|one| (&*one.installed, &*one.available, one.is_security)));
        assert_eq!(
            found,
            [
                ("8.14.1-2", "8.14.1-2+deb13u10", true),
                ("8.14.1-2+deb13u9", "8.14.1-2+deb13u10", false),
                ("2026a-1", "2026c-1", false)
            ]
        );
    }

    #[test]
    fn missing_security_archive_is_an_error_without_its_password() {
        let sources = crate::sources::of_mirror("http://m/debian", None, "trixie");
        let error = super::super::without_secrets("Failed to fetch http://me:secret@m/debian-security/InRelease 403");
        let errors = [("trixie-security".to_owned(), error)].into();
        assert_eq!(need_suites("trixie", &sources, &[("trixie".to_owned(), "404".to_owned())].into()), Ok(()));
        assert_eq!(
            need_suites("trixie", &sources[..2], &errors).unwrap_err(),
            "the mirror of trixie-security cannot be read: Failed to fetch http://m 403"
        );
    }

    #[test]
    fn fuzz_damaged_offers_name_only_installed_packages() {
        testkit::sweep_wide("apt-offers", 2_000, |seed| {
            let mut rng = stdx::Rng::new(seed);
            let mut bytes = OFFERS.as_bytes().to_vec();
            for _ in 0..=rng.index(6) {
                let at = rng.index(bytes.len());
                bytes[at] = b"\n |/9a"[rng.index(6)];
            }
            let found = newest(&other_versions(&installed().each_ref(), str::from_utf8(&bytes).unwrap()));
            assert!(found.keys().all(|package| installed().contains(package)));
        });
    }
}
