//! The settings of a static site: `Staticfile`, Heroku's `static.json`, and `_headers` and `_redirects` in Netlify's form.

use std::collections::BTreeMap;

use appspec::settings_json;
use serde::Deserialize;
use types::text::{LineError, content_lines, uncommented, unquote};
use types::units;

mod nginx;
mod pattern;
#[cfg(test)]
mod tests;

pub use nginx::Config;
use pattern::{Pattern, Syntax};

const PUBLIC: &str = "is not supported, and the site would be public";

/// Keeps a target within one word of nginx's configuration.
const PLACEHOLDERS_MAX: usize = 32;

/// Keeps the variables of a value within one word of nginx's configuration.
const VALUE_BYTES_MAX: usize = 32 << 10;

/// The settings that have been read so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    /// The directory that is served, as it was written.
    pub root: Option<String>,
    /// The page for paths without a file.
    pub fallback: Option<String>,
    /// The page that is sent with the status 404.
    pub error_page: Option<String>,
    /// Settings and rules that have no effect.
    pub warnings: Vec<String>,
    https_only: bool,
    /// For each header the last rule that matches counts.
    headers: Vec<HeaderRule>,
    /// The first that matches counts.
    redirects: Vec<Redirect>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct HeaderRule {
    pattern: Pattern,
    /// Values by name in lower case. An empty list removes the header.
    values: BTreeMap<String, Vec<String>>,
}

/// A redirect, or with the status 200 a file that is served for paths without one of their own.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Redirect {
    pattern: Pattern,
    target: String,
    status: u16,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StaticJson {
    root: Option<String>,
    https_only: Option<String>,
    error_page: Option<String>,
    routes: BTreeMap<String, String>,
    redirects: BTreeMap<String, JsonRedirect>,
    headers: BTreeMap<String, BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct JsonRedirect {
    url: String,
    status: Option<String>,
}

impl Site {
    /// Add the settings of a `Staticfile`.
    ///
    /// # Errors
    /// At the first line that is not a setting, or has an unknown value.
    pub fn read_staticfile(&mut self, text: &str) -> Result<(), LineError> {
        let mut seen = BTreeMap::new();
        let mut unknown = Vec::new();
        for (number, line) in content_lines(text).filter(|(_, line)| *line != "---") {
            let error = |cause: String| LineError::new(number, cause);
            let (name, value) = line.split_once([':', '=']).ok_or_else(|| error("expected NAME: VALUE".to_owned()))?;
            let name = unquote(name.trim()).to_ascii_lowercase().replace('-', "_");
            let value = unquote(uncommented(value).trim());
            let switch = || match value {
                "" => Ok(false),
                _ => units::switch(value).map_err(|cause| error(format!("{name}: {cause}"))),
            };
            match name.as_str() {
                "root" if value.is_empty() => return Err(error("root has no value".to_owned())),
                "root" => self.root = Some(value.to_owned()),
                "pushstate" => self.fallback = switch()?.then(|| "index.html".to_owned()),
                "force_https" => self.https_only |= switch()?,
                _ if name.contains("root") => {
                    return Err(error(format!("{name:?} is not a setting; did you mean root?")));
                }
                _ => {
                    unknown.push(name);
                    continue;
                }
            }
            if seen.insert(name.clone(), value).is_some_and(|earlier| earlier != value) {
                return Err(error(format!("{name} is already set to a different value")));
            }
        }
        self.warn_of_unknown("Staticfile", &unknown);
        Ok(())
    }

    fn warn_of_unknown(&mut self, file: &str, names: &[String]) {
        if !names.is_empty() {
            self.warnings.push(format!("{file} has unsupported settings, which are ignored: {}", names.join(" ")));
        }
    }

    /// Add the settings of a `static.json`. Rules of files that are read later take precedence over its rules.
    ///
    /// # Errors
    /// Names the line or the field.
    pub fn read_static_json(&mut self, text: &str) -> Result<(), String> {
        const KNOWN: [&str; 8] =
            ["root", "clean_urls", "https_only", "error_page", "routes", "redirects", "headers", "basic_auth"];
        let mut value = settings_json::parse(text).map_err(|why| format!("invalid JSON: {why}"))?;
        if value.is_null() {
            return Ok(());
        }
        settings_json::lowercase_fields(&mut value);
        let fields = value.as_object().ok_or("it is not a JSON object")?;
        if fields.get("basic_auth").is_some_and(|auth| auth.as_str().map(units::switch) != Some(Ok(false))) {
            return Err(format!("basic_auth {PUBLIC}"));
        }
        self.warn_of_unknown(
            "static.json",
            &Vec::from_iter(fields.keys().filter(|name| !KNOWN.contains(&name.as_str())).cloned()),
        );
        let json: StaticJson = settings_json::typed(value)?;
        self.root = json.root.filter(|root| !root.is_empty()).or(self.root.take());
        self.error_page = json.error_page;
        let https_only = json.https_only.as_deref().map(units::switch).transpose();
        self.https_only |= https_only.map_err(|cause| format!("https_only: {cause}"))?.unwrap_or_default();
        for (path, headers) in longest_first(json.headers).into_iter().rev() {
            let field = |cause| format!("headers.{path}: {cause}");
            let mut rule = HeaderRule {
                pattern: Pattern::new(&path, Syntax::StaticJson).map_err(field)?,
                values: BTreeMap::new(),
            };
            headers.iter().try_for_each(|(name, value)| rule.add(name, Some(value))).map_err(field)?;
            self.headers.push(rule);
        }
        let redirects = longest_first(json.redirects).into_iter();
        let redirects =
            redirects.map(|(path, to)| ("redirects", path, to.url, to.status.unwrap_or_else(|| "301".to_owned())));
        let routes = longest_first(json.routes).into_iter();
        let routes =
            routes.map(|(path, file)| ("routes", path, format!("/{}", file.trim_start_matches('/')), "200".to_owned()));
        for (field, path, target, status) in redirects.chain(routes) {
            match Pattern::new(&path, Syntax::StaticJson).and_then(|pattern| Redirect::new(pattern, target, &status)) {
                Ok(redirect) => self.redirects.push(redirect),
                Err(cause) => self.warnings.push(format!("static.json, {field}.{path}: ignored: {cause}")),
            }
        }
        Ok(())
    }

    /// Add the rules of a `_headers` file; `file` names it in warnings.
    ///
    /// # Errors
    /// At the first line that is neither a path nor a header.
    pub fn read_headers(&mut self, file: &str, text: &str) -> Result<(), LineError> {
        let mut rules: Vec<Option<HeaderRule>> = Vec::new();
        for (number, line) in content_lines(text) {
            let error = |cause: String| LineError::new(number, cause);
            if line.starts_with('/') || line == "*" || is_url(line) {
                let pattern = Pattern::new(uncommented(line), Syntax::Headers);
                let pattern =
                    pattern.inspect_err(|cause| self.warnings.push(format!("{file}, line {number}: ignored: {cause}")));
                rules.push(pattern.ok().map(|pattern| HeaderRule { pattern, values: BTreeMap::new() }));
                continue;
            }
            let header = match line.strip_prefix('!') {
                Some(name) => Some((name, None)),
                // Values such as `url(#a)` and `/page #top` stay whole.
                None => line.split_once(':').map(|(name, value)| (name, value.split(" # ").next())),
            };
            let (Some(rule), Some((name, value))) = (rules.last_mut(), header) else {
                return Err(error("expected a path, or a header below a path".to_owned()));
            };
            if name.trim().eq_ignore_ascii_case("basic-auth") {
                return Err(error(format!("Basic-Auth {PUBLIC}")));
            }
            rule.iter_mut().try_for_each(|rule| rule.add(name, value)).map_err(error)?;
        }
        self.headers.extend(rules.into_iter().flatten());
        Ok(())
    }

    /// Add the rules of a `_redirects` file, before those that were read earlier; `file` names it in warnings.
    ///
    /// # Errors
    /// At the first line that is not a rule.
    pub fn read_redirects(&mut self, file: &str, text: &str) -> Result<(), LineError> {
        let mut redirects = Vec::new();
        for (number, line) in content_lines(text) {
            let words: Vec<&str> = uncommented(line).split_whitespace().map(unquote).collect();
            let is_rule = words.len() > 1 && (words[0].starts_with(['/', '*']) || is_url(words[0]));
            if !is_rule {
                return Err(LineError::new(number, "expected FROM TO [STATUS]"));
            }
            if words[2..].iter().any(|word| word.to_ascii_lowercase().starts_with("role=")) {
                return Err(LineError::new(number, format!("a condition on roles {PUBLIC}")));
            }
            let redirect = match words[..] {
                [from, to] | [from, to, _] if !to.contains('=') || to.starts_with('/') || is_url(to) => {
                    let status = words.get(2).map_or("301", |status| status.trim_end_matches('!'));
                    let pattern = Pattern::new(from, Syntax::Redirects { target: to });
                    pattern.and_then(|pattern| Redirect::new(pattern, to.to_owned(), status))
                }
                _ => Err("query parameters and conditions are not supported".to_owned()),
            };
            match redirect {
                Ok(redirect) => {
                    let note = format!(
                        "{file}, line {number}: a rule with the status 200 applies only to paths without a file"
                    );
                    self.warnings.extend((words.last() == Some(&"200!")).then_some(note));
                    redirects.push(redirect);
                }
                Err(cause) => self.warnings.push(format!("{file}, line {number}: ignored: {cause}")),
            }
        }
        self.redirects.splice(..0, redirects);
        Ok(())
    }
}

fn is_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

fn longest_first<T>(rules: BTreeMap<String, T>) -> Vec<(String, T)> {
    let mut rules = Vec::from_iter(rules);
    rules.sort_by_key(|(path, _)| std::cmp::Reverse(path.len()));
    rules
}

fn check_value(value: &str) -> Result<(), String> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(format!("a value is longer than {VALUE_BYTES_MAX} bytes"));
    }
    if value.chars().any(|c| c.is_control() && c != '\t') {
        Err("a value has a control character".to_owned())
    } else {
        Ok(())
    }
}

impl HeaderRule {
    fn add(&mut self, name: &str, value: Option<&str>) -> Result<(), String> {
        let name = name.trim().to_ascii_lowercase();
        if name.is_empty()
            || name.len() > 200
            || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        {
            return Err(format!("{name:.60} is not a valid header name"));
        }
        value.map(check_value).transpose()?;
        self.values.entry(name).or_default().extend(value.map(|value| value.trim().to_owned()));
        Ok(())
    }
}

impl Redirect {
    fn new(pattern: Pattern, target: String, status: &str) -> Result<Redirect, String> {
        check_value(&target)?;
        if target.matches(':').count() > PLACEHOLDERS_MAX {
            return Err(format!("a target may have at most {PLACEHOLDERS_MAX} placeholders"));
        }
        if target.contains("${") {
            return Err("variables in a target are not supported".to_owned());
        }
        match status.parse() {
            Ok(200) if !target.starts_with('/') => Err("proxying to other servers is not supported".to_owned()),
            Ok(status @ (200 | 301..=303 | 307 | 308)) => Ok(Redirect { pattern, target, status }),
            _ => Err(format!("the status {status:.20} is not one of 200, 301, 302, 303, 307 and 308")),
        }
    }
}
