//! The variables of a template. Each becomes a value or a variable of `x-slipway`, so that none is read from the user's shell.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde_json::Value;
use types::compose::{ProjectVariable, SecretFormat};

use crate::emit::DOLLAR;
use crate::interpolate::interpolate;

/// The forms of generated values, by the start of a name after `SERVICE_`. `BASE64` is not base64.
const GENERATED: [(&str, SecretFormat, u32); 17] = [
    ("PASSWORD_64_", SecretFormat::Alphanumeric, 64),
    ("PASSWORD_", SecretFormat::Alphanumeric, 32),
    ("PASSWORDWITHSYMBOLS_64_", SecretFormat::Alphanumeric, 64),
    ("PASSWORDWITHSYMBOLS_", SecretFormat::Alphanumeric, 32),
    ("BASE64_64_", SecretFormat::Alphanumeric, 64),
    ("BASE64_128_", SecretFormat::Alphanumeric, 128),
    ("BASE64_", SecretFormat::Alphanumeric, 32),
    ("REALBASE64_64_", SecretFormat::Base64, 64),
    ("REALBASE64_128_", SecretFormat::Base64, 128),
    ("REALBASE64_", SecretFormat::Base64, 32),
    ("HEX_32_", SecretFormat::Hex, 32),
    ("HEX_64_", SecretFormat::Hex, 64),
    ("HEX_128_", SecretFormat::Hex, 128),
    ("HEX_", SecretFormat::Hex, 32),
    ("USER_", SecretFormat::Letters, 16),
    ("LOWERCASEUSER_", SecretFormat::Letters, 16),
    ("SUPABASE", SecretFormat::Letters, 0),
];

/// The longest chain of defaults, and the most lookups for one template.
const DEPTH_MAX: usize = 4;
const LOOKUPS_MAX: usize = 20_000;

/// The label and the port of a variable such as `SERVICE_URL_LABEL_8080`.
pub(super) fn address(name: &str) -> Option<(&str, Option<u16>)> {
    let rest = name.strip_prefix("SERVICE_URL_").or(name.strip_prefix("SERVICE_FQDN_"))?;
    let split = rest.rsplit_once('_').and_then(|(label, port)| Some((label, Some(port.parse().ok()?))));
    Some(split.unwrap_or((rest, None)))
}

#[derive(Default)]
pub(super) struct Variables {
    /// The first default of each variable, anywhere in the template. That of a required one is absent.
    defaults: BTreeMap<String, Option<String>>,
    /// The service of each label of an address.
    pub(super) labels: BTreeMap<String, String>,
    pub(super) declared: RefCell<BTreeMap<String, ProjectVariable>>,
    lookups: RefCell<usize>,
}

impl Variables {
    /// Notes the defaults in all texts of a value. Coolify takes the message of `${NAME:?message}` for one too.
    pub(super) fn scan(&mut self, value: &Value) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.scan(item)),
            Value::Object(entries) => {
                entries.iter().filter(|(key, _)| *key != "content").for_each(|(_, item)| self.scan(item))
            }
            Value::String(text) => self.scan_text(text),
            _ => {}
        }
    }

    fn scan_text(&mut self, text: &str) {
        let is_escaped = |start: usize| text[..start].bytes().rev().take_while(|byte| *byte == b'$').count() % 2 == 1;
        for (start, _) in text.match_indices("${").filter(|(start, _)| !is_escaped(*start)).take(LOOKUPS_MAX / 100) {
            let rest = &text[start + 2..];
            let (name, rest) =
                rest.split_at(rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len()));
            let rest = rest.strip_prefix(':').unwrap_or(rest);
            let Some(word) = rest.strip_prefix(['-', '?']) else { continue };
            let mut depth = 1;
            let is_end = |c: char| {
                depth += i32::from(c == '{') - i32::from(c == '}');
                depth == 0
            };
            match &word[..word.find(is_end).unwrap_or(0)] {
                "" if rest.starts_with('?') => _ = self.defaults.entry(name.to_owned()).or_default(),
                word => self.suggest(name, word),
            }
        }
    }

    /// Notes a default, unless the variable has one. Coolify gives all services the variables of each.
    pub(super) fn suggest(&mut self, name: &str, word: &str) {
        if !word.is_empty() && !word.contains(&format!("${name}")) && !word.contains(&format!("${{{name}")) {
            self.defaults.entry(name.to_owned()).or_default().get_or_insert_with(|| word.to_owned());
        }
    }

    /// A text with its variables replaced. Unless `may_refer`, those without a default are empty.
    pub(super) fn expand(&self, text: &str, may_refer: bool) -> Result<String, String> {
        self.expand_at(text, may_refer, 0)
    }

    fn expand_at(&self, text: &str, may_refer: bool, depth: usize) -> Result<String, String> {
        let failure = RefCell::new(None);
        let lookup = |name: &str| self.value(name, may_refer, depth).map_err(|error| failure.replace(Some(error))).ok();
        let result = interpolate(text, &lookup);
        failure.into_inner().map_or_else(|| result.map(|done| done.text).map_err(|error| error.message), Err)
    }

    fn value(&self, name: &str, may_refer: bool, depth: usize) -> Result<String, String> {
        if self.lookups.replace_with(|count| *count + 1) > LOOKUPS_MAX {
            return Err("it has too many variables".to_owned());
        }
        let generated = GENERATED
            .iter()
            .find(|(start, ..)| name.strip_prefix("SERVICE_").is_some_and(|rest| rest.starts_with(start)));
        let service = address(name).and_then(|(label, _)| self.labels.get(label)).cloned();
        let variable = match (generated, service, self.defaults.get(name)) {
            (Some((.., 0)), ..) => return Err(format!("{name} is a signed token, which is not generated here")),
            (Some((_, format, length)), ..) => {
                ProjectVariable { generate: Some(*format), length: Some(*length), ..ProjectVariable::default() }
            }
            (_, url @ Some(_), _) if name.starts_with("SERVICE_URL_") => {
                ProjectVariable { url, ..ProjectVariable::default() }
            }
            (_, host @ Some(_), _) => ProjectVariable { host, ..ProjectVariable::default() },
            (.., Some(Some(default))) if depth < DEPTH_MAX => return self.expand_at(default, may_refer, depth + 1),
            _ if !may_refer => return Ok(String::new()),
            (.., default) => ProjectVariable {
                stored: true,
                default: (default != Some(&None)).then(String::new),
                ..ProjectVariable::default()
            },
        };
        self.declared.borrow_mut().insert(name.to_owned(), variable);
        Ok(format!("{DOLLAR}{{{name}}}"))
    }
}
