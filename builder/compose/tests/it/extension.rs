//! The keys `x-slipway`, and environments.

use compose::Options;
use compose::client::{Flags, Request};
use serde_json::json;

use crate::{load, load_web, options, source};

const FULL: &str = r#"
x-slipway:
  variables: {KEY: {generate: hex, length: 8}, URL: {url: web}}
  previews: {fork: true, idle_s: 5m, inherit: KEY}
services:
  web:
    image: shop
    environment: {KEY: "${KEY}", OTHER: "$$KEY ${OUTER}"}
    ports: [80]
    x-slipway:
      builder: image
      routes: [{domain: shop.example, policy: {body_bytes: 1m, response_timeout_ms: 2s}}]
      tasks: {report: {command: bin/report, schedule: "0 3 * * *", retries: "${RETRIES:-2}"}}
      processes: {worker: {command: [run, 1], resources: {memory_bytes: 512m}}}
  db: {image: "postgres:17", x-slipway: {managed: true}}
"#;

#[test]
fn values_take_units_variables_and_short_forms() {
    let files = source(&[("compose.yaml", FULL)]);
    let project =
        json!(Request::new(&files, &compose::load(&files, &options()).unwrap(), &Flags::default()).unwrap().project);
    let (web, settings) = (&project["services"]["web"], &project["services"]["web"]["settings"]);
    assert_eq!(web["environment"], json!({ "KEY": "${{KEY}}", "OTHER": "$KEY outer" }));
    assert_eq!(settings["routes"][0]["policy"], json!({ "body_bytes": 1 << 20, "response_timeout_ms": 2_000 }));
    assert_eq!(
        settings["tasks"]["report"],
        json!({ "command": ["bin/report"], "schedule": "0 3 * * *", "retries": 2 })
    );
    assert_eq!(
        settings["processes"]["worker"],
        json!({ "command": ["run", "1"], "resources": { "memory_bytes": 512 << 20 } })
    );
    assert_eq!((&project["previews"]["idle_s"], &project["previews"]["inherit"]), (&json!(300), &json!(["KEY"])));
    assert_eq!(project["services"]["db"]["settings"], json!({ "managed": {} }));
}

#[test]
fn a_wrong_key_or_value_is_named_with_its_line() {
    for (lines, expected) in [
        ("x-slipway:\n  route: []", "compose.yaml:5: services.web.x-slipway.route: unknown key"),
        (
            "x-slipway:\n  routes:\n    - policy: {rat: 5}",
            "compose.yaml:6: services.web.x-slipway.routes[0].policy.rat: unknown key",
        ),
        ("x-slipway: {idle_s: soon}", "compose.yaml:4: services.web.x-slipway.idle_s: "),
        ("x-slipway: {builder: docker}", "compose.yaml:4: services.web.x-slipway.builder: "),
        ("x-slipway: {app: 'Not a name'}", "compose.yaml:4: services.web.x-slipway: app name"),
    ] {
        let error = load_web(lines).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    let files = [(
        "compose.yaml",
        &*FULL.replace("image: shop", "image: shop\n    user: ${KEY}").replace("builder: image", "app: a"),
    )];
    let error = Request::new(&source(&files), &load(&files).unwrap(), &Flags::default()).err().unwrap();
    assert!(error.message.contains("services.web.user: a variable of x-slipway can be only in"), "{error}");
}

#[test]
fn an_environment_has_its_own_name_and_file_instead_of_the_override() {
    let image = |name: &str| format!("services: {{web: {{image: {name}}}}}");
    let files =
        ["yaml", "override.yaml", "staging.yaml", "preview.yaml"].map(|end| (format!("compose.{end}"), image(end)));
    let files = source(&files.each_ref().map(|(name, text)| (name.as_str(), text.as_str())));
    let read = |environment: &str, is_preview| {
        let options = Options { environment: Some(environment.to_owned()), is_preview, ..options() };
        compose::load(&files, &options)
            .map(|project| format!("{} {}", project.name, project.services["web"].image.clone().unwrap()))
    };
    assert_eq!(read("production", false).unwrap(), "shop yaml");
    assert_eq!(read("staging", false).unwrap(), "shop-staging staging.yaml");
    assert_eq!(read("staging", true).unwrap(), "shop-staging preview.yaml");
    assert!(read("stagign", false).unwrap_err().to_string().contains("has no file compose.stagign.yaml"));
}

#[test]
fn fuzz_extension_is_read_or_refused() {
    let mut rng = stdx::Rng::new(49);
    let pieces = [
        "true",
        "null",
        "[]",
        "{}",
        "[[1]]",
        "-1",
        "1e99",
        "99999999999999999999",
        "''",
        "{a: {b: c}}",
        "${KEY}",
        "5m",
        "\u{e9}",
    ];
    let places = Vec::from_iter(FULL.match_indices(": ").map(|(at, _)| at + 2));
    let mut accepted = 0;
    for _ in 0..3_000 {
        let start = places[rng.index(places.len())];
        let end = start + FULL[start..].find([',', '}', '\n']).unwrap();
        let text = format!("{}{}{}", &FULL[..start], pieces[rng.index(pieces.len())], &FULL[end..]);
        let files = [("compose.yaml", text.as_str())];
        accepted += usize::from(
            load(&files).is_ok_and(|project| Request::new(&source(&files), &project, &Flags::default()).is_ok()),
        );
    }
    assert!((100..2_900).contains(&accepted), "{accepted}");
}

#[test]
fn an_environment_gets_only_the_domains_of_its_own_file() {
    let base = "services:\n  web: {image: a, ports: [80], x-slipway: {routes: [{domain: shop.example}, {policy: {login: true}}]}}";
    let domains = |environment: &str, own: &str| {
        let files = source(&[("compose.yaml", base), ("compose.staging.yaml", own)]);
        let project =
            compose::load(&files, &Options { environment: Some(environment.to_owned()), ..options() }).unwrap();
        let routes = project.services["web"].settings.routes.iter();
        (Vec::from_iter(routes.map(|route| route.domain.as_str())).join(","), crate::lines(&project.notes).join("\n"))
    };
    let plain = "services: {web: {environment: {MODE: test}}}";
    assert_eq!(domains("production", plain).0, "shop.example,");
    let (left, notes) = domains("staging", plain);
    assert!(left.is_empty() && notes.contains("the environment staging does not get shop.example"), "{left} {notes}");
    assert_eq!(
        domains("staging", "services: {web: {x-slipway: {routes: [{domain: test.example}]}}}").0,
        "test.example"
    );
}
