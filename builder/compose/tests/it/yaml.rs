use compose::parse_yaml;
use serde_json::json;

fn parse(text: &str) -> Result<serde_json::Value, String> {
    parse_yaml("a.yml", text.as_bytes()).map_err(|error| error.to_string())
}

#[test]
fn values_keep_their_spelling() {
    let value = parse("a: &a {n: 8080, v: 3.10, on: yes, t: true}\nb: {<<: *a, n: ~, 1: 2024-01-01}").unwrap();
    assert_eq!(value["a"], json!({"n": 8080, "v": "3.10", "on": "yes", "t": true}));
    assert_eq!(value["b"], json!({"n": null, "v": "3.10", "on": "yes", "t": true, "1": "2024-01-01"}));
    assert_eq!(parse("# empty"), Ok(json!(null)));
    assert_eq!(parse("a: 1\n---\nb: 2").unwrap_err(), "a.yml:3: expected one YAML document, found a second");
}

#[test]
fn layouts_that_compose_tolerates_are_read() {
    for (text, expected) in [
        ("a:\n  b: [\n  x,\n  y\n  ]", json!({"b": ["x", "y"]})),
        ("a:\n  b: 'x\n  y'", json!({"b": "x y"})),
        ("a: [é, -O, -, x, -]", json!(["é", "-O", "-", "x", "-"])),
        ("a:\n- 'é'#comment\n- [x]#comment", json!(["é", ["x"]])),
        ("a: |\n  no line end", json!("no line end")),
    ] {
        assert_eq!(parse(text), Ok(json!({"a": expected})), "{text}");
    }
}

#[test]
fn size_depth_and_aliases_are_limited() {
    let level = |level: usize, value: &str| {
        format!("a{level}: &a{level} {}\n", value.replace('%', &format!("*a{}", level - 1)))
    };
    let wide: String = (1..30).map(|index| level(index, "[%, %, %, %]")).collect();
    let deep: String = (1..99).map(|index| level(index, "[%]")).collect();
    for (text, expected) in [
        (format!("a0: &a0 x\n{wide}"), "the input expands to more than 32 MiB"),
        ("- a: b\n".repeat(40_000), "the input expands to more than 32 MiB"),
        (format!("a0: &a0 x\n{deep}"), "nested more than 32 deep"),
        ("[".repeat(40) + &"]".repeat(40), "nested more than 32 deep"),
        ("- ".repeat(100_000), "invalid YAML"),
        ("a: &a [*a]".to_owned(), "an alias is inside its own anchor"),
        ("#".repeat((1 << 20) + 1), "the file is larger than 1 MiB"),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
