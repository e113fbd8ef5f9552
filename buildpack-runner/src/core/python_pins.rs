//! The newest Python that an app's pinned dependencies work with.
//!
//! Old releases of these packages have no wheel for a newer Python and do not compile on it, or import modules that it has dropped.

use types::stack::Version;

use super::project::Project;

/// A package, and its first releases for Python 3.12 and for Python 3.13.
const FIRST_RELEASES: [(&str, &str, &str); 20] = [
    ("aiohttp", "3.9.0", "3.10.5"),
    ("asyncpg", "0.29.0", "0.30.0"),
    ("cffi", "1.16.0", "1.17.0"),
    ("django", "4.1.0", "4.1.0"),
    ("gevent", "23.7.0", "24.10.1"),
    ("greenlet", "3.0.0", "3.1.0"),
    ("grpcio", "1.59.0", "1.66.2"),
    ("httptools", "0.6.1", "0.6.2"),
    ("lxml", "4.9.3", "5.3.0"),
    ("numpy", "1.26.0", "2.1.0"),
    ("pandas", "2.1.1", "2.2.3"),
    ("pillow", "10.1.0", "10.4.0"),
    ("psycopg-binary", "3.1.12", "3.2.2"),
    ("psycopg2", "2.9.9", "2.9.10"),
    ("psycopg2-binary", "2.9.9", "2.9.10"),
    ("pydantic", "1.10.15", "1.10.17"),
    ("pydantic-core", "2.6.0", "2.20.0"),
    ("pyyaml", "6.0.1", "6.0.2"),
    ("scipy", "1.11.2", "1.14.1"),
    ("uvloop", "0.18.0", "0.21.0"),
];

/// The exact versions of the file that the app is installed from.
fn pins(project: &Project<'_>) -> Vec<(String, String)> {
    let Some(file) = project.first(&["requirements.txt", "uv.lock", "poetry.lock", "pdm.lock", "Pipfile.lock"]) else {
        return Vec::new();
    };
    let pair = |name: &str, version: &str| (name.to_owned(), version.trim_start_matches('=').to_owned());
    if file == "Pipfile.lock" {
        let lock = project.json(file).unwrap_or_default();
        let packages = lock["default"].as_object().into_iter().flatten();
        return packages.filter_map(|(name, package)| Some(pair(name, package["version"].as_str()?))).collect();
    }
    if file == "requirements.txt" {
        let lines = project.lines(file).unwrap_or_default();
        // A line with a marker may be for another Python.
        let exact = lines
            .iter()
            .filter(|(_, line)| !line.contains("python_version <"))
            .filter_map(|(_, line)| line.split_once("=="));
        return exact
            .filter_map(|(name, rest)| {
                Some(pair(name.split('[').next()?.trim(), rest.trim().split([' ', ';']).next()?))
            })
            .collect();
    }
    let lock = project.toml(file).unwrap_or_default();
    let packages = lock["package"].as_array().into_iter().flatten();
    packages.filter_map(|package| Some(pair(package["name"].as_str()?, package["version"].as_str()?))).collect()
}

/// The version, if it is older than 3.13, and the reason.
#[must_use]
pub fn newest_python(project: &Project<'_>) -> Option<(Version, String)> {
    let pins = pins(project);
    let limit = |(name, for_12, for_13): (&str, &str, &str)| {
        // A lock file for several versions of Python may have a package twice.
        let own = pins.iter().filter(|(other, _)| other.replace('_', "-").eq_ignore_ascii_case(name));
        let pinned = own.filter_map(|(_, version)| Version::parse(version)).max()?;
        let is_before =
            |first: &str| Version::parse(first).is_some_and(|first| pinned < first.cut(pinned.numbers().len()));
        let minor = [(11, for_12), (12, for_13)].into_iter().find(|(_, first)| is_before(first))?.0;
        Some((Version::new(&[3, minor]), format!("the newest for {name} {pinned}, now pinned for this app")))
    };
    FIRST_RELEASES.into_iter().filter_map(limit).min()
}
