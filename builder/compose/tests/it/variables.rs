use serde_json::json;

use crate::{field, lines, load, load_web, web};

#[test]
fn interpolation_has_all_forms() {
    for (template, expected) in [
        ("$SET/${SET}x/$SETx", "a/ax/"),
        ("${EMPTY:-d}|${EMPTY-d}|${UNSET-d}", "d||d"),
        ("${EMPTY:+d}|${EMPTY+d}|${UNSET+d}|${SET:+d}", "|d||d"),
        ("${SET:?no}${EMPTY?no}", "a"),
        ("${UNSET:-${EMPTY:-<$SET>}}!", "<a>!"),
        ("${SET:-${UNSET:?not evaluated}}", "a"),
        (r#"${UNSET:-{"a":{"b":1}}}"#, r#"{"a":{"b":1}}"#),
        ("${UNSET:-{}}", "{}"),
        ("$$SET $${SET} $$$SET 5$ $1 $", "$SET ${SET} $a 5$ $1 $"),
        ("$DOLLAR", "$SET"),
        ("$OUTER $COMPOSE_PROJECT_NAME $PWD", "outer shop /srv/Shop"),
    ] {
        let text = web(&format!("user: '{template}'"));
        let project = load(&[("compose.yaml", &text), (".env", "SET=a\nEMPTY=\nOUTER=file\nDOLLAR='$SET'")]).unwrap();
        assert_eq!(field(&project, "user"), expected, "{template}");
    }
}

#[test]
fn unset_variable_has_one_note() {
    let project = load_web("user: a$NOBODY\nhostname: b$NOBODY").unwrap();
    assert_eq!(project.notes.len(), 1);
    assert!(lines(&project.notes)[0].contains("the variable NOBODY is not set"));
}

#[test]
fn env_files_have_quotes_comments_and_expansion() {
    let file = "\u{feff}# comment\r\nexport A = 1 # comment\r\nB=x#y\nC='$A \\n \\' #'\nD=\"$A\\t\\$A \\\"\" # comment\n\
                E=\"two\nlines\"\nF: ${OWN}-$OUTER\nG=\nUNSET\nOWN=file\nOUTER";
    let text = web(
        "env_file: [a.env, {path: none.env, required: false}, {path: raw.env, format: raw}]\nenvironment: [OWN=own, NONE]",
    );
    let project = load(&[("compose.yaml", &text), ("a.env", file), ("raw.env", "R=\"$A\" # x\r\n")]).unwrap();
    let expected = json!({
        "A": "1", "B": "x#y", "C": "$A \\n ' #", "D": "1\t$A \"", "E": "two\nlines", "F": "own-outer", "G": "",
        "OWN": "own", "OUTER": "outer", "NONE": null, "R": "\"$A\" # x",
    });
    assert_eq!(field(&project, "environment"), expected);
}

#[test]
fn carriage_returns_alone_end_the_lines_of_an_env_file() {
    let project = load(&[("compose.yaml", &web("user: $A$B")), (".env", "A=1\rB=2\r")]).unwrap();
    assert_eq!(field(&project, "user"), "12");
}

#[test]
fn env_file_errors_name_the_line_and_not_the_value() {
    for (file, expected) in [
        ("A=1\n\nB='hunter2\n", ".env:3: a quote is not closed"),
        ("A='x\ny'\nmy hunter2=1", ".env:3: expected NAME=VALUE"),
        ("A=hunter2${", ".env:1: A: `${` is not followed by the name of a variable"),
    ] {
        let error = load(&[("compose.yaml", &web("")), (".env", file)]).unwrap_err().to_string();
        assert!(error.starts_with(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn unquoted_values_are_printed_as_compose_prints_them() {
    for (written, expected) in [
        ("yes", "yes"),
        ("True", "true"),
        ("22:22", "22:22"),
        ("1.2.3", "1.2.3"),
        ("2024-02-30", "2024-02-30"),
        ("8080", "8080"),
        ("!!str 010", "010"),
    ] {
        let project = load_web(&format!("environment:\n  A: {written}")).unwrap();
        assert_eq!((field(&project, "environment"), project.notes), (json!({"A": expected}), vec![]));
    }
    for (written, expected) in [
        ("010", "8"),
        ("089", "89"),
        ("0x1F", "31"),
        ("1_000", "1000"),
        ("3.10", "3.1"),
        ("1000000.0", "1e+06"),
        ("2024-02-29", "2024-02-29 00:00:00 +0000 UTC"),
    ] {
        let project = load_web(&format!("environment:\n  A: {written}")).unwrap();
        assert_eq!(field(&project, "environment"), json!({"A": expected}));
        assert_eq!(project.notes[0].hint.as_deref(), Some("Put the value in quotes."), "{written}");
    }
}
