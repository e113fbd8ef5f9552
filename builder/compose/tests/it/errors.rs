use crate::{load, load_web, web};

#[test]
fn errors_name_the_line_the_key_and_the_cause() {
    for (text, expected) in [
        ("enviroment: {}", "enviroment: unknown key; did you mean `environment`?"),
        ("healthcheck: {Interval: 1s}", "healthcheck.Interval: unknown key; did you mean `interval`?"),
        (
            "depends_on: [wbe]",
            "depends_on.wbe: \"wbe\" is not defined under the top-level key `services`; did you mean `web`?",
        ),
        ("depends_on: [web]", "depends_on.web: the dependencies form a cycle: web -> web"),
        ("depends_on: {web: {condition: healthy}}", "depends_on.web.condition: expected service_started"),
        ("volumes: [data:/data]", "volumes[0]: \"data\" is not defined under the top-level key `volumes`"),
        (
            "volumes: ['$DATA:/data']",
            "volumes[0]: \":/data\" has an empty part (the variable DATA on this line is not set)",
        ),
        ("networks: [front]", "networks.front: \"front\" is not defined"),
        ("secrets: [key]", "secrets[0]: \"key\" is not defined"),
        ("user: 1000", "user: expected a string, found a number"),
        ("environment: [A: b]", "environment[0]: expected a string, found a mapping"),
        ("environment: [A = b]", "environment.A : expected NAME=VALUE"),
        ("environment:", "environment: expected a mapping or a list, found no value"),
        ("ports: 80", "ports: expected a list, found a number"),
        ("ports: [80, 65536]", "ports[1]: expected a port from 1 to 65535"),
        ("ports: ['1-2:1-3']", "ports[0]: expected two ranges of the same length"),
        ("mem_limit: 1 gig", "mem_limit: expected a size such as 512m or 2g, found \"1 gig\""),
        ("mem_limit: 99999999999p", "mem_limit: expected a size"),
        ("stop_grace_period: '10'", "stop_grace_period: expected a duration"),
        ("init: maybe", "init: expected true or false"),
        ("scale: 1\ndeploy: {replicas: 2}", "scale: the value differs from that of `deploy.replicas`"),
        ("container_name: shop\nscale: 2", "container_name: several replicas cannot have one container name"),
        ("command: echo 'a", "command: the command has a quotation that is not closed"),
        ("healthcheck: {test: [curl]}", "healthcheck.test: the list must start with CMD, CMD-SHELL or NONE"),
        ("user: ${WHO:?name a user}", "user: the required variable WHO has no value: name a user"),
        ("user: ${WHO/a/b}", "user: the name after `${` is not followed by"),
        ("env_file: none.env", "env_file[0]: the file none.env does not exist"),
        ("extends: web", "extends: `extends` forms a cycle"),
        (
            "extends: {file: 'https://example.com/a', service: a}",
            "extends.file: remote Compose files are not supported",
        ),
    ] {
        let error = load_web(text).unwrap_err().to_string();
        assert!(error.starts_with(&format!("compose.yaml:4: services.web.{expected}")), "{error}");
    }
}

#[test]
fn errors_of_whole_files_name_the_place() {
    for (text, expected) in [
        ("# nothing", "compose.yaml: the file is empty"),
        ("- a", "compose.yaml:1: expected a mapping with the key `services`, found a list"),
        ("service: {}", "compose.yaml:1: service: unknown key; did you mean `services`?"),
        ("services:\n  web: {}", "compose.yaml:2: services.web: the service has neither `image` nor `build`"),
        ("services:\n  a b: {}", "compose.yaml:2: services.a b: a name must have"),
        ("services:\n\tweb: {}", "compose.yaml:2: invalid YAML"),
        ("name: a\nname: b", "compose.yaml:2: the key \"name\" is already defined at line 1"),
        (
            "include: [compose.yaml]",
            "compose.yaml:1: include[0]: `include` forms a cycle: compose.yaml -> compose.yaml",
        ),
        (
            "services:\n  a: {image: a, depends_on: [b]}\n  b: {image: a, links: [c]}\n  c: {image: a, depends_on: [b]}",
            "compose.yaml:4: services.c.depends_on.b: the dependencies form a cycle: b -> c -> b",
        ),
        (
            "services:\n  a: {image: a, depends_on: [b]}\n  b: {image: a, profiles: [p]}",
            "compose.yaml:2: services.a.depends_on.b: the service b is not in an enabled profile",
        ),
    ] {
        let error = load(&[("compose.yaml", text)]).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn error_in_an_override_file_names_that_file() {
    let error = load(&[("compose.yaml", &web("ports: [80]")), ("compose.override.yml", &web("\nports: [http]"))]);
    assert!(error.unwrap_err().to_string().starts_with("compose.override.yml:5: services.web.ports[1]"));
}

#[test]
fn small_projects_cannot_expand_without_limit() {
    let doubling: String = (1..60).map(|level| format!("V{level}=$V{0}$V{0}\n", level - 1)).collect();
    let ranges: String = (0..9).map(|index| format!("  s{index}: {{image: a, expose: [1-65535]}}\n")).collect();
    let chain: String = (0..99).map(|index| format!("  s{index}: {{extends: s{}}}\n", index + 1)).collect();
    let nested = format!("user: {}{}", "${A:-".repeat(99), "}".repeat(99));
    for (text, variables, expected) in [
        (web(""), format!("V0=x\n{doubling}"), "the value expands to more than 1 MiB"),
        (web("") + &ranges, String::new(), "the input expands to more than 32 MiB"),
        (web("") + &chain, String::new(), "`extends` is nested more than 32 deep"),
        (web(&nested), String::new(), "variables are nested more than 32 deep"),
    ] {
        let error = load(&[("compose.yaml", &text), (".env", &variables)]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let mut files: Vec<_> =
        (0..20).map(|level| (format!("{level}.yaml"), format!("include: [{0}.yaml, {0}.yaml]", level + 1))).collect();
    files.extend([("20.yaml".into(), web("")), ("compose.yaml".into(), "include: [0.yaml]".into())]);
    let error = load(&files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect::<Vec<_>>()).unwrap_err();
    assert!(error.to_string().contains("the project reads more than 2000 files"), "{error}");
}
