//! Links in Markdown files: each leads to a file that exists, and to a heading that the file has.

use std::collections::BTreeSet;
use std::path::Path;

/// The broken links of a document.
pub(super) fn check(file: &str, text: &str) -> Vec<String> {
    let folder = Path::new(file).parent().unwrap_or(Path::new(""));
    let mut faults = Vec::new();
    for (number, line) in prose(text) {
        for link in line.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
            let path = if target.is_empty() { Path::new(file).to_owned() } else { folder.join(target) };
            if target.contains("://") {
                continue;
            }
            if !path.exists() {
                faults.push(format!("{file}:{number}: a link to {target}, which does not exist"));
            } else if !anchor.is_empty()
                && !anchors(&std::fs::read_to_string(path).unwrap_or_default()).contains(anchor)
            {
                faults.push(format!("{file}:{number}: a link to {link}, but no heading has that anchor"));
            }
        }
    }
    faults
}

/// The lines outside code blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// The anchors that GitHub gives a document's headings: lower case, dashes for spaces, no punctuation, and a number for a repeat.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let headings =
        prose(text).filter_map(|(_, line)| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    for heading in headings {
        let kept = heading.trim().to_lowercase().replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
        let anchor = kept.replace(' ', "-");
        let mut candidates = std::iter::once(anchor.clone()).chain((1..).map(|repeat| format!("{anchor}-{repeat}")));
        anchors.extend(candidates.find(|candidate| !anchors.contains(candidate)));
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headings_get_the_anchors_of_github() {
        let text = "# Cluster and API ports\n## `slipway env set`\n```sh\n# a comment\n```\n## Limits, too?\n### Limits too\n#hash\n";
        let expected = ["cluster-and-api-ports", "limits-too", "limits-too-1", "slipway-env-set"];
        assert_eq!(Vec::from_iter(anchors(text)), expected);
    }

    #[test]
    fn missing_file_and_missing_anchor_are_faults() {
        let dir = testkit::TempDir::new("links");
        let page = dir.path().join("page.md");
        let text = "# Top\n[a](other.md#ports) [b](#top) [c](https://example.com/#x)\n[d](other.md#port)\n[e](#ports)\n[f](gone.md)\n";
        std::fs::write(&page, text).unwrap();
        std::fs::write(dir.path().join("other.md"), "# Ports\n").unwrap();
        let faults = check(page.to_str().unwrap(), text);
        let lines = Vec::from_iter(faults.iter().map(|fault| fault.split(':').nth(1).unwrap()));
        assert_eq!(lines, ["3", "4", "5"], "{faults:?}");
    }
}
