//! The error codes that tests have seen coming out of the product.
//!
//! When `SLIPWAY_TEST_CODES` names a file, every test process appends to it, and `every_code_is_provoked_by_a_test` compares it with the
//! catalogue after all other tests. Commands of the test bed and traces of script tests are recorded automatically.

use std::fmt::Display;
use std::fs::File;
use std::io::Write as _;

/// The variable that names the file.
pub const FILE_VARIABLE: &str = "SLIPWAY_TEST_CODES";

/// The text before and after a code: in a message, on a page of the router, and in JSON.
const FORMS: [(&str, &str); 6] = [
    ("(", ")"),
    ("code ", ","),
    ("\"code\":\"", "\""),
    ("\"code\": \"", "\""),
    ("\"fault\":\"", "\""),
    ("\"fault\": \"", "\""),
];

/// Record a code that the product returned, and give it back for an assertion.
///
/// # Panics
/// If the file cannot be written.
pub fn record<T: Display>(code: T) -> T {
    if let Some(path) = std::env::var_os(FILE_VARIABLE) {
        let mut file = File::options().create(true).append(true).open(path).expect("open the file of codes");
        // One write, so that lines of several processes do not mix.
        file.write_all(format!("{code}\n").as_bytes()).expect("append to the file of codes");
    }
    code
}

/// Record the codes in output of the product, and give it back for an assertion.
pub fn record_in<T: AsRef<str>>(output: T) -> T {
    for code in candidates(output.as_ref()) {
        record(code);
    }
    output
}

/// Words that stand where a code would.
fn candidates(text: &str) -> std::collections::BTreeSet<&str> {
    let words = FORMS.iter().flat_map(|(before, after)| {
        text.split(before).skip(1).filter_map(move |rest| {
            let end = rest.find(|letter: char| !letter.is_ascii_lowercase() && letter != '_')?;
            (end > 0 && rest[end..].starts_with(after)).then(|| &rest[..end])
        })
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn codes_are_found_only_where_the_product_puts_them() {
        let text =
            "no app (app_not_found)\ncode no_backend, request 1\n{\"code\":\"syntax\"} crash_loop (see log) (Job) (x";
        assert!(super::candidates(text).into_iter().eq(["app_not_found", "no_backend", "syntax"]));
    }
}
