//! Masks the secrets among the config variables in the text that a build leaves behind: its log, its error and its step names.

use types::app::{Map, Release};

/// Shorter values are not searched for across line breaks: they would match too much.
const WRAPPED_BYTES_MIN: usize = 8;

/// Every secret that a build's jobs could read, by the label that replaces it.
#[derive(Debug, Default)]
pub(crate) struct Secrets(Map);

impl Secrets {
    /// Adds variables. A second value of the same name gets a numbered label.
    pub(crate) fn add(&mut self, prefix: &str, env: &Map) {
        for (name, value) in &types::secret::secrets(env) {
            // The log has no control characters, so a value is searched for without them too.
            let plain = Vec::from_iter(value.lines().map(os::text::plain)).join("\n");
            for value in [value.clone(), plain] {
                if self.0.values().any(|known| *known == value) {
                    continue;
                }
                let mut labels =
                    [format!("{prefix}{name}")].into_iter().chain((2..).map(|n| format!("{prefix}{name}#{n}")));
                let label = labels.find(|label| !self.0.contains_key(label)).expect("the labels are endless");
                self.0.insert(label, value);
            }
        }
    }

    /// Adds a release's variables, and those of its process types.
    pub(crate) fn add_release(&mut self, release: &Release) {
        self.add("", &release.env);
        release.processes.iter().for_each(|(kind, spec)| self.add(&format!("{kind}."), &spec.env));
    }

    /// Replaces each value with `[LABEL]`, also where line breaks and indentation interrupt it.
    pub(crate) fn mask(&self, text: &str) -> String {
        let mut all = self.0.clone();
        let positions =
            Vec::from_iter(text.bytes().enumerate().filter(|(_, byte)| !byte.is_ascii_whitespace()).map(|(at, _)| at));
        let compact = without_whitespace(text);
        // Each interrupted occurrence is first joined into one line, so that a single pass masks everything.
        let mut joined = std::collections::BTreeMap::new();
        for (label, value) in &self.0 {
            for part in value.lines().map(without_whitespace).filter(|part| part.len() >= WRAPPED_BYTES_MIN) {
                let mut is_wrapped = false;
                for (at, _) in compact.match_indices(&part) {
                    let range = positions[at]..positions[at + part.len() - 1] + 1;
                    if text[range.clone()].contains('\n') {
                        joined.entry(range.start).and_modify(|end| *end = range.end.max(*end)).or_insert(range.end);
                        is_wrapped = true;
                    }
                }
                if is_wrapped && !value.contains(&part) {
                    all.entry(label.clone()).and_modify(|value| value.extend(["\n", &part]));
                }
            }
        }
        let mut unwrapped = String::with_capacity(text.len());
        let mut done = 0;
        for (start, end) in joined {
            unwrapped.push_str(&text[done..start.max(done)]);
            unwrapped.push_str(&without_whitespace(&text[start.max(done)..end.max(done)]));
            done = end.max(done);
        }
        types::secret::mask_all(&(unwrapped + &text[done..]), &all)
    }
}

fn without_whitespace(text: &str) -> String {
    text.split_ascii_whitespace().collect()
}

#[cfg(test)]
mod tests {
    use types::stack::DOCKERFILE;

    use super::*;
    use crate::core::release::tests::first;

    fn env(name: &str, value: &str) -> Map {
        [(name.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn values_of_process_types_and_changed_values_are_masked() {
        let mut release = Release { env: env("KEY", "app-value"), ..first(&["release"]) };
        release.processes.values_mut().for_each(|spec| spec.env = env("KEY", "app-value-of-a-type"));
        let mut secrets = Secrets::default();
        secrets.add_release(&release);
        secrets.add("", &env("KEY", "changed\x07value"));
        secrets.add("", &env(DOCKERFILE, "Dockerfile"));
        assert_eq!(secrets.mask("Building Dockerfile"), "Building Dockerfile");
        assert_eq!(secrets.mask("app-value app-value-of-a-type changedvalue"), "[KEY] [release.KEY] [KEY#3]");
    }

    #[test]
    fn value_is_masked_wherever_a_line_break_splits_it() {
        let value = "s\u{e9}cret pass-phrase";
        let mut secrets = Secrets::default();
        secrets.add("", &env("KEY", value));
        for (at, _) in value.char_indices().skip(1) {
            let text = format!("a {}\n       {} b\n{value}\n", &value[..at], &value[at..]);
            assert_eq!(secrets.mask(&text), "a [KEY] b\n[KEY]\n", "{text}");
        }
    }
}
