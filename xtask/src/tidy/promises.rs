//! The table of promises in CONTRIBUTING.md: every promise has a cluster test that each run of `script/test` includes.

const PAGE: &str = "CONTRIBUTING.md";

/// The promises are P1 to this one.
const PROMISES: u32 = 9;

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

pub(super) fn check() -> Vec<String> {
    faults(&read(PAGE), PROMISES, |module| read(&format!("testbed/tests/it/{}.rs", module.replace("::", "/"))))
}

/// The tests of all promises.
pub(crate) fn tests() -> Vec<String> {
    let page = read(PAGE);
    (1..=PROMISES).flat_map(|number| tests_of(&page, number)).map(str::to_owned).collect()
}

/// A row begins with the promise's number, and its last column names tests as `module::test`.
fn tests_of(page: &str, number: u32) -> Vec<&str> {
    let row = page.lines().find(|line| line.starts_with(&format!("| P{number} |"))).unwrap_or("");
    row.rsplit('|').nth(1).unwrap_or("").split('`').skip(1).step_by(2).collect()
}

fn faults(page: &str, promises: u32, source: impl Fn(&str) -> String) -> Vec<String> {
    let mut faults = Vec::new();
    for number in 1..=promises {
        let tests = tests_of(page, number);
        if tests.is_empty() {
            faults.push(format!("{PAGE}: promise P{number} has no test"));
        }
        for test in tests {
            let (module, name) = test.rsplit_once("::").unwrap_or(("main", test));
            let text = source(module);
            let before = text.split_once(&format!("\nfn {name}()")).map_or("", |(before, _)| before);
            let attributes = before.rsplit("\n\n").next().unwrap_or("");
            if !attributes.contains("#[test]") {
                faults.push(format!("{PAGE}: the test {test} of promise P{number} does not exist"));
            } else if ["#[ignore", "#[cfg", "#[should_panic"].iter().any(|attribute| attributes.contains(attribute)) {
                faults.push(format!("{PAGE}: the test {test} of promise P{number} is ignored"));
            }
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str =
        "#[test]\nfn runs() {}\n\n#[test]\n#[ignore = \"slow\"]\nfn slow() {}\n\n/// No test.\nfn step() {}\n";

    #[test]
    fn promise_needs_tests_that_exist_and_are_not_ignored() {
        let page =
            "| P1 | `git push` works | `a::runs` |\n| P2 | x | `a::slow`, `a::step`, `b::runs` |\n| P3 | `x` | |\n";
        let faults = faults(page, 4, |module| if module == "a" { SOURCE.to_owned() } else { String::new() });
        let expected = [
            "a::slow of promise P2 is ignored",
            "a::step of promise P2 does not exist",
            "b::runs of promise P2 does not exist",
            "P3 has no test",
            "P4 has no test",
        ];
        assert!(
            faults.len() == expected.len() && faults.iter().zip(expected).all(|(fault, end)| fault.ends_with(end)),
            "{faults:?}"
        );
    }
}
