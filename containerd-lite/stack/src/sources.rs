//! Parses the host's apt sources and selects those of the distribution itself.

use std::collections::BTreeMap;

/// An apt package source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The repository URI.
    pub uri: String,
    /// The suite, e.g. `bookworm-updates`.
    pub suite: String,
    /// The components, e.g. `main`.
    pub components: Vec<String>,
    /// Options by their one-line names, e.g. `signed-by`.
    pub options: BTreeMap<String, String>,
    /// A public key embedded in the entry.
    pub key: Option<String>,
}

/// Read a file of the one-line form (`deb [signed-by=...] URI suite component...`).
#[must_use]
pub fn parse_list(text: &str) -> Vec<Source> {
    text.lines().filter_map(parse_line).collect()
}

fn parse_line(line: &str) -> Option<Source> {
    let line = line.split('#').next().unwrap_or_default().trim();
    let rest = line.strip_prefix("deb")?;
    if !rest.starts_with([' ', '\t', '[']) {
        return None;
    }
    let mut rest = rest.trim_start();
    let mut options = BTreeMap::new();
    if let Some(inner) = rest.strip_prefix('[') {
        let (inside, after) = inner.split_once(']')?;
        for (name, value) in inside.split_whitespace().filter_map(|option| option.split_once('=')) {
            options.insert(name.to_ascii_lowercase(), value.to_owned());
        }
        rest = after.trim_start();
    }
    let mut words = rest.split_whitespace().map(str::to_owned);
    let (uri, suite) = (words.next()?, words.next()?);
    Some(Source { uri, suite, components: words.collect(), options, key: None })
}

/// Read a file of the deb822 form (stanzas of `Name: value`).
#[must_use]
pub fn parse_deb822(text: &str) -> Vec<Source> {
    let mut sources = Vec::new();
    let mut fields: BTreeMap<String, String> = BTreeMap::new();
    let mut last = String::new();
    for line in text.lines().chain([""]) {
        if line.starts_with('#') {
            continue;
        }
        if line.trim().is_empty() {
            stanza(&fields, &mut sources);
            fields.clear();
        } else if line.starts_with([' ', '\t']) {
            if let Some(value) = fields.get_mut(&last) {
                value.push('\n');
                // A lone full stop stands for an empty line, as in keys.
                value.push_str(if line.trim() == "." { "" } else { line.trim() });
            }
        } else if let Some((name, value)) = line.split_once(':') {
            last = name.trim().to_ascii_lowercase();
            fields.insert(last.clone(), value.trim().to_owned());
        }
    }
    sources
}

fn stanza(fields: &BTreeMap<String, String>, sources: &mut Vec<Source>) {
    let words = |name: &str| -> Vec<String> {
        fields.get(name).map(|value| value.split_whitespace().map(str::to_owned).collect()).unwrap_or_default()
    };
    let off = fields.get("enabled").is_some_and(|value| matches!(value.as_str(), "no" | "false" | "0"));
    if off || !words("types").iter().any(|kind| kind == "deb") {
        return;
    }
    let mut options = BTreeMap::new();
    let mut key = None;
    for (field, option) in
        [("architectures", "arch"), ("trusted", "trusted"), ("check-valid-until", "check-valid-until")]
    {
        if let Some(value) = fields.get(field) {
            options.insert(option.to_owned(), value.split_whitespace().collect::<Vec<_>>().join(","));
        }
    }
    if let Some(signed) = fields.get("signed-by") {
        if signed.contains("BEGIN PGP") {
            key = Some(format!("{}\n", signed.trim()));
        } else {
            options.insert("signed-by".to_owned(), signed.split_whitespace().collect::<Vec<_>>().join(","));
        }
    }
    for uri in words("uris") {
        for suite in words("suites") {
            let components = words("components");
            sources.push(Source { uri: uri.clone(), suite, components, options: options.clone(), key: key.clone() });
        }
    }
}

/// Whether the source's name suggests that it belongs to the distribution. Its `Origin` is checked later.
#[must_use]
pub fn may_be_own(source: &Source, codename: &str) -> bool {
    let suite = source.suite.strip_prefix(codename);
    matches!(suite, Some("" | "-updates" | "-security" | "/updates"))
        && source.components.iter().any(|component| component == "main")
        && !source.uri.starts_with("cdrom:")
}

/// The same mirrors for another release.
#[must_use]
pub fn for_release(sources: Vec<Source>, from: &str, to: &str) -> Vec<Source> {
    let rename = |source: Source| Source { suite: source.suite.replacen(from, to, 1), ..source };
    sources.into_iter().map(rename).collect()
}

/// The sources for a release at one mirror. By default, security updates come from a sibling path, such as `debian-security` for `debian`.
#[must_use]
pub fn of_mirror(mirror: &str, security: Option<&str>, codename: &str) -> Vec<Source> {
    let mirror = mirror.trim_end_matches('/');
    let beside = format!("{mirror}-security");
    let source = |(uri, suffix): (&str, &str)| Source {
        uri: uri.to_owned(),
        suite: format!("{codename}{suffix}"),
        components: vec!["main".to_owned()],
        options: BTreeMap::new(),
        key: None,
    };
    [(mirror, ""), (mirror, "-updates"), (security.unwrap_or(&beside), "-security")].map(source).into()
}

/// The first URL in a list of apt-transport-mirror(1).
pub(super) fn first_mirror(list: &str) -> Option<&str> {
    list.lines().filter_map(|line| line.split_whitespace().next()).find(|url| url.starts_with("http"))
}

/// The equivalent of a variable such as `http_proxy` in the output of `apt-config dump`.
pub(super) fn proxy(settings: &str, variable: &str) -> Option<String> {
    let name = format!("Acquire::{}::Proxy", variable.strip_suffix("_proxy")?);
    let (_, value) =
        settings.lines().filter_map(|line| line.split_once(' ')).find(|(key, _)| key.eq_ignore_ascii_case(&name))?;
    Some(value.trim_matches(['"', ';']).to_owned()).filter(|url| url.starts_with("http"))
}

/// Format a source in apt's one-line format. `key_path` is the location of the source's own signing key.
#[must_use]
pub fn line(source: &Source, key_path: Option<&str>) -> String {
    let mut options: Vec<String> = source.options.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if let Some(path) = key_path {
        options.push(format!("signed-by={path}"));
    }
    let options = if options.is_empty() { String::new() } else { format!("[{}] ", options.join(" ")) };
    format!("deb {options}{} {} {}\n", source.uri, source.suite, source.components.join(" "))
}
