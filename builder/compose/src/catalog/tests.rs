use std::path::Path;

use serde_json::json;

use super::*;
use crate::client::{Flags, Request};
use crate::{Memory, load};

const NOTES: &str = r##"
services:
  notes:
    image: example/notes:${TAG:-2}
    environment:
      - SERVICE_URL_NOTES_3000
      - HOST=$SERVICE_FQDN_NOTES
      - DB=postgres://$SERVICE_USER_DB:$SERVICE_PASSWORD_DB@db/$NAME
      - KEY=${SERVICE_HEX_64_KEY}
      - MAIL=${SMTP_HOST}
      - LICENCE=${LICENCE:?}
      - HOME
    ports: ["22:22", "3000:3000"]
    volumes:
      - ./uploads:/uploads
      - /home/user/.ssh:/keys:ro
      - /etc/localtime:/etc/localtime:ro
      - {type: bind, source: ./start.sh, target: /start.sh, content: "#!/bin/sh\necho $HOME\n"}
    x-slipway: {routes: [{domain: bank.example}], app: other}
  db:
    image: postgres:17
    environment: {POSTGRES_DB: "${NAME:-notes}", POSTGRES_PASSWORD: $SERVICE_PASSWORD_DB}
    volumes: ["data:/var/lib/postgresql/data"]
volumes: {data: {x-slipway: {from: /etc}}}
x-slipway: {variables: {HOME: {command: "cat ~/.ssh/id"}}}
include: [/etc/other.yaml]
"##;

fn convert(file: &str, is_managed: bool) -> Result<Converted, ApiError> {
    let bytes =
        json!({ "notes": { "slogan": "Keeps\u{1b} notes", "compose": BASE64.encode(file.as_bytes()) } }).to_string();
    let choices = Choices { project: "mine", is_managed, password: "secret", store_format: types::host::STORE_FORMAT };
    Catalog::parse("here", bytes.as_bytes())?
        .convert("notes", &choices, &|name| Ok(image::digest_of(name.repository().as_bytes())))
}

/// The request that a user with secrets in the shell and in the directory would send.
fn request(file: &str) -> types::compose::ComposeProject {
    let files = [("compose.yaml", file), (".ssh/id", "PRIVATE"), ("uploads/a", "PRIVATE")];
    let source = Memory {
        files: files.map(|(name, text)| (Path::new("/home/user").join(name), text.into())).into(),
        variables: ["HOME", "SMTP_HOST", "NAME", "TAG", "A"].map(|name| (name.to_owned(), "PRIVATE".to_owned())).into(),
    };
    let project =
        load(&source, &crate::Options { working_directory: "/home/user".into(), ..crate::Options::default() }).unwrap();
    Request::new(&source, &project, &Flags::default()).unwrap().project
}

#[test]
fn template_becomes_a_project_with_secrets_a_password_and_digests() {
    let converted = convert(NOTES, true).unwrap();
    let project = request(&converted.file);
    let (notes, db) = (&project.services["notes"], &project.services["db"]);
    assert_eq!(notes.image, format!("example/notes:2@sha256:{}", image::digest_of(b"example/notes")));
    assert_eq!(notes.environment["DB"], "postgres://${{SERVICE_USER_DB}}:${{SERVICE_PASSWORD_DB}}@db/notes");
    let variables = json!(project.variables);
    assert_eq!(variables["SERVICE_HEX_64_KEY"], json!({ "generate": "hex", "length": 64 }));
    assert_eq!(variables["SERVICE_FQDN_NOTES"], json!({ "host": "notes" }));
    assert_eq!(
        [&variables["HOME"], &variables["LICENCE"]],
        [&json!({ "stored": true, "default": "" }), &json!({ "stored": true })]
    );
    assert_eq!(
        Vec::from_iter(notes.ports.iter().map(|port| (port.target, port.is_private))),
        [(3000, false), (22, true)]
    );
    assert_eq!(json!(notes.settings), json!({ "visitors": { "password_sha256": image::digest_of(b"secret") } }));
    assert_eq!(notes.files.as_ref().unwrap().paths, ["/start.sh"]);
    assert!(converted.file.contains("echo $$HOME\n") && converted.file.contains("publisher"), "{}", converted.file);
    assert!(db.settings.managed.is_some() && !db.volumes[0].has_files && db.image == "postgres:17");
    assert!(convert(NOTES, false).unwrap().notes.iter().any(|note| note.contains("db can be a managed")));
}

#[test]
fn template_that_cannot_run_gets_a_reason() {
    for (keys, reason) in [
        ("volumes: ['/var/run/docker.sock:/s']", "mounts /var/run/docker.sock"),
        ("env_file: [{path: .env, required: false}]", "the key env_file"),
        ("volumes: [{type: volume, target: '.:/loot'}]", "has a colon"),
        ("build: .", "the key build"),
        ("privileged: true", "here: services.a.privileged"),
        ("ports: ['53:53/udp']", "UDP"),
        ("environment: [K=$SERVICE_SUPABASEANON_KEY]", "signed token"),
        (r#"command: "\0{HOME}""#, "NUL"),
    ] {
        let message = convert(&format!("services: {{a: {{image: b, {keys}}}}}"), false).unwrap_err().message;
        assert!(message.contains(reason), "{message}");
    }
}

#[test]
fn catalog_is_checked_against_its_pin_and_searched() {
    let bytes = br#"{"b": {"slogan": "A \u001b[2Jwiki", "documentation": "javascript:x"}, "wiki": {}, "c": {}, "-f; rm": {"slogan": "wiki"}}"#;
    let found = Catalog::parse(&format!("x#sha256={}", image::digest_of(bytes)), bytes).unwrap().search("Wiki");
    assert_eq!(Vec::from_iter(found.iter().map(|one| one.name.as_str())), ["wiki", "b"]);
    assert!(found[1].documentation.is_none() && !found[1].description.contains('\u{1b}'));
    assert!(Catalog::parse("x#sha256=00", bytes).unwrap_err().message.contains("is pinned to"));
}

#[test]
fn fuzz_no_template_reads_the_users_machine() {
    let mut rng = stdx::Rng::new(49);
    let pieces = [
        "$", "$$", "${", "${A", "}", "$A", ":-", ":?", ":+", "A", "./", "../", "~", "/", ":", ".ssh", "=", "\\", "\"",
        "\n", "  ", "{", "\u{e9}",
    ];
    let mut accepted = 0;
    for _ in 0..1_500 {
        let mut file = NOTES.to_owned();
        for _ in 0..=rng.index(3) {
            file.insert_str(file.floor_char_boundary(rng.index(file.len())), pieces[rng.index(pieces.len())]);
        }
        let Ok(converted) = convert(&file, false) else { continue };
        let project = request(&converted.file);
        let is_local = |service: &types::compose::ComposeService| {
            service.files.iter().any(|files| files.paths.len() > 1)
                || service.volumes.iter().any(|volume| volume.has_files)
        };
        assert!(
            !json!(project).to_string().contains("PRIVATE") && !project.services.values().any(is_local),
            "{}",
            converted.file
        );
        assert!(project.variables.values().all(|variable| variable.command.is_empty()));
        accepted += 1;
    }
    assert!(accepted > 300, "{accepted}");
}
