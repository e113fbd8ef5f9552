//! The files of a release, as its `SHA256SUMS` lists them, and the order of versions. Pure.

use std::collections::BTreeMap;

use types::Digest;

/// The digests of a release's files, by name.
pub(super) type Checksums = BTreeMap<String, Digest>;

/// Reads the output of `sha256sum`. The error is the number of a line that is not such output.
pub(super) fn parse(text: &str) -> Result<Checksums, usize> {
    let entry = |line: &str| {
        let (digest, name) = line.split_once(' ')?;
        let name = name.strip_prefix([' ', '*'])?;
        Some((name.strip_prefix("./").unwrap_or(name).to_owned(), Digest::parse(&digest.to_ascii_lowercase()).ok()?))
    };
    let lines = text.trim_start_matches('\u{feff}').lines().zip(1..);
    let lines = lines.filter(|(line, _)| !line.trim().is_empty() && !line.starts_with('#'));
    lines.map(|(line, number)| entry(line).ok_or(number)).collect()
}

/// The newest file for a host: the package or the tarball, whichever it was installed from, if the release has both.
pub(super) fn choose<'a>(checksums: &'a Checksums, architecture: &str, is_packaged: bool) -> Option<&'a str> {
    let package = ("slipway_", format!("_{architecture}.deb"));
    let tarball = ("slipway-", format!("-linux-{architecture}.tar.gz"));
    let candidate = |name: &'a String| {
        let version_in = |(start, end): &(&str, String)| name.strip_prefix(start)?.strip_suffix(end.as_str());
        let (version, revision, is_package) = match version_in(&package) {
            Some(version) => version.rsplit_once('-').map(|(version, revision)| (version, revision, true))?,
            None => (version_in(&tarball)?, "", false),
        };
        // The name becomes part of a path and of a URL.
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._+~-".contains(&byte));
        (is_plain && version.starts_with(|first: char| first.is_ascii_digit()))
            .then(|| (order(version), is_package == is_packaged, numbers(revision), name.as_str()))
    };
    checksums.keys().filter_map(candidate).max().map(|(.., name)| name)
}

/// Whether a version comes before another. Their commits do not count.
pub(super) fn is_older(version: &str, other: &str) -> bool {
    order(version) < order(other)
}

/// A key that sorts a pre-release, written with `-` or Debian's `~`, before its release.
fn order(version: &str) -> (Vec<u64>, bool, String, Vec<u64>) {
    let version = version.split('+').next().unwrap_or(version);
    let (release, stage) = version.split_once(['-', '~']).unwrap_or((version, ""));
    (numbers(release), stage.is_empty(), stage.chars().filter(char::is_ascii_alphabetic).collect(), numbers(stage))
}

fn numbers(text: &str) -> Vec<u64> {
    text.split(|letter: char| !letter.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(names: &[&str]) -> String {
        names.iter().flat_map(|name| ["A".repeat(64), format!("  {name}\r\n")]).collect()
    }

    const FILES: [&str; 8] = [
        "slipway_1.9.0-1_amd64.deb",
        "slipway_1.10.0-2_amd64.deb",
        "slipway_1.10.0-10_amd64.deb",
        "slipway_1.10.0~rc1-11_amd64.deb",
        "./slipway-1.10.0-linux-amd64.tar.gz",
        "slipway-1.10.0-linux-arm64.tar.gz",
        "slipway-client-2.0.0-linux-amd64.tar.gz",
        "slipway_9/../x-1_amd64.deb",
    ];

    #[test]
    fn newest_file_of_the_hosts_kind_is_chosen() {
        let checksums = parse(&listing(&FILES)).unwrap();
        assert_eq!(choose(&checksums, "amd64", true), Some("slipway_1.10.0-10_amd64.deb"));
        assert_eq!(choose(&checksums, "amd64", false), Some("slipway-1.10.0-linux-amd64.tar.gz"));
        assert_eq!(choose(&checksums, "arm64", true), Some("slipway-1.10.0-linux-arm64.tar.gz"));
        assert_eq!(choose(&checksums, "riscv64", true), None);
    }

    #[test]
    fn line_that_is_no_checksum_is_named() {
        assert_eq!(parse(&format!("# release\n{}\n<html>", listing(&["a"]))), Err(4));
    }

    #[test]
    fn versions_sort_as_releases_do() {
        let sorted = ["0.9.0+f", "0.10.0-alpha.3", "0.10.0-rc.2", "0.10.0-rc.10+a", "0.10.0+0-dirty", "1.0.0"];
        assert!(sorted.windows(2).all(|pair| is_older(pair[0], pair[1]) && !is_older(pair[1], pair[0])));
        assert!(!is_older("1.0.0+a", "1.0.0+b"));
    }

    #[test]
    fn fuzz_checksums_never_choose_a_path() {
        testkit::sweep_wide("checksums", 2_000, |seed| {
            let mut rng = stdx::Rng::new(seed);
            let mut text: Vec<char> = listing(&FILES).chars().collect();
            for _ in 0..=rng.index(3) {
                let at = rng.index(text.len());
                text[at] = ['/', '?', ' ', '\n', '9', '-', '~', 'é'][rng.index(8)];
            }
            let checksums = parse(&String::from_iter(text)).unwrap_or_default();
            let chosen = choose(&checksums, "amd64", seed % 2 == 0).unwrap_or_default();
            assert!(!chosen.contains(['/', '?', ' ', 'é']), "{chosen}");
        });
    }
}
