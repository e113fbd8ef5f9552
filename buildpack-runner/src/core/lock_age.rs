//! The versions of Node.js and Ruby that were current when an app's lock file was written.

use serde_json::Value;
use types::stack::Version;

use super::pack::NODE_LOCKS;
use super::project::Project;

/// `caniuse-lite` counts its releases, and most frontends depend on it. These are rough counts at which a major version
/// of Node.js became the one with long-term support.
const CANIUSE_RELEASES: [(u32, u32); 5] =
    [(30_001_700, 24), (30_001_670, 22), (30_001_550, 20), (30_001_420, 18), (0, 16)];

/// A lock file from the time of this version gets the default.
const NODE_RECENT: u32 = 24;

/// Code is often newer than its lock file, so only packages that are known to fail on this version get an older one.
const NODE_OLDEST_USUAL: u32 = 20;

/// The last version for which webpack 4 and node-sass were made.
const NODE_FOR_OLD_BUNDLERS: u32 = 16;

fn leading_number(text: &str) -> Option<u32> {
    text.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// The numbers of the newest locked version of a package.
fn locked(text: &str, npm: &Value, name: &str) -> Option<Vec<u32>> {
    let of_npm = [&npm["packages"][format!("node_modules/{name}")], &npm["dependencies"][name]];
    let mut versions = Vec::from_iter(of_npm.iter().filter_map(|package| package["version"].as_str()));
    let mut lines = text.lines().filter(|_| npm.is_null());
    while let Some(line) = lines.next() {
        let Some(rest) = line.trim_start_matches([' ', '"', '\'', '/']).strip_prefix(name) else { continue };
        if !line.starts_with(' ') && rest.starts_with('@') {
            // Yarn has ranges in the key, and the version below it.
            versions.extend(lines.next().and_then(|next| next.split_whitespace().nth(1)).map(types::text::unquote));
        } else if let Some(version) = rest.strip_prefix(['@', '/']) {
            versions.extend(version.split([':', '(', '_', '\'']).next());
        }
    }
    versions.into_iter().filter_map(|version| version.split('.').map(leading_number).collect()).max()
}

/// The highest major version at which the `engines` of a locked package start.
fn engines(text: &str, npm: &Value) -> Option<u32> {
    let packages = npm["packages"].as_object().into_iter().flatten();
    let of_npm = packages.filter_map(|(_, package)| package["engines"]["node"].as_str());
    let of_pnpm = text.lines().filter_map(|line| line.trim_start().strip_prefix("engines: {node: "));
    let alternatives = of_npm.chain(of_pnpm).flat_map(|range| range.split("||"));
    alternatives
        .filter_map(|range| leading_number(range.trim_start_matches([' ', '\'', '^', '~', '>', '=', 'v'])))
        .max()
}

/// The version of Node.js for an old lock file, and the reason. Each sign gives an earliest date, so the latest one counts.
#[must_use]
pub fn nodejs(project: &Project<'_>) -> Option<(Version, String)> {
    let (dir, file) = project.upwards().find_map(|dir| Some((dir, dir.first(&NODE_LOCKS)?)))?;
    let text = dir.source(file);
    let npm = if file.ends_with(".json") { dir.json(file).ok()? } else { Value::Null };
    let number = |name, at: usize| locked(&text, &npm, name).and_then(|numbers| numbers.get(at).copied());
    let pnpm = text.strip_prefix("lockfileVersion: ").and_then(|rest| leading_number(rest.trim_start_matches('\'')));
    let format = match (npm["lockfileVersion"].as_u64(), pnpm) {
        (Some(1), _) => Some(14),
        (Some(2), _) | (_, Some(5)) => Some(16),
        (_, Some(6)) => Some(18),
        _ => None,
    };
    let caniuse = number("caniuse-lite", 2)
        .and_then(|count| CANIUSE_RELEASES.into_iter().find(|(first, _)| count >= *first))
        .map(|(_, major)| major);
    // `engines` lag by years, so they can make a lock file newer, but do not date it.
    let dated = [format, caniuse, number("@types/node", 0)].into_iter().flatten().max()?;
    let major = dated.max(engines(&text, &npm).unwrap_or(0)).min(NODE_RECENT).next_multiple_of(2);
    let has_old_bundler = number("webpack", 0).is_some_and(|major| major < 5) || number("node-sass", 0).is_some();
    // Current versions of pnpm and of Yarn's second generation do not run on it.
    let is_tool_old = pnpm.is_none_or(|format| format < 6) && !text.contains("\n__metadata:");
    let oldest = if has_old_bundler && is_tool_old { NODE_FOR_OLD_BUNDLERS } else { NODE_OLDEST_USUAL };
    (major < NODE_RECENT).then(|| (Version::new(&[major.max(oldest)]), format!("it suits the age of {file}")))
}

/// The version of Ruby for an old lock file, and the reason. Each Ruby has its own Bundler, and newer ones lack libraries
/// that old gems load without declaring them.
#[must_use]
pub fn ruby(project: &Project<'_>) -> Option<(Version, String)> {
    let text = project.source("Gemfile.lock");
    let bundler = Version::parse(text.split_once("BUNDLED WITH")?.1.split_whitespace().next()?)?;
    let (_, minor) = [(4, 2), (6, 3)].into_iter().find(|(next, _)| bundler < Version::new(&[2, *next]))?;
    Some((Version::new(&[3, minor]), "it suits the age of Gemfile.lock".to_owned()))
}
