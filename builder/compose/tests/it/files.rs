use compose::{Error, Options};

use crate::{field, lines, load, options, source, web};

#[test]
fn nearest_file_and_its_override_are_found() {
    let files = source(&[
        ("compose.yml", &web("user: $A")),
        ("docker-compose.yml", "not read"),
        ("docker-compose.override.yml", &web("hostname: h")),
        (".env", "A=a"),
    ]);
    let project =
        compose::load(&files, &Options { working_directory: "/srv/Shop/src/ui".into(), ..options() }).unwrap();
    assert_eq!((field(&project, "user"), field(&project, "hostname")), ("a".into(), "h".into()));
    assert_eq!(
        lines(&project.notes),
        ["/srv/Shop/docker-compose.yml: the file is not read, because compose.yml takes precedence"]
    );
    assert!(matches!(load(&[("other.yaml", "")]), Err(Error::Missing(_))));
}

#[test]
fn named_files_replace_the_search() {
    let files = [
        ("compose.override.yaml", "not read"),
        ("ops/a.yaml", &*web("user: a")),
        ("b.yaml", &web("user: b$B\nbuild: .")),
        ("ops/.env", "B=1"),
        (".env", "COMPOSE_PATH_SEPARATOR=,\nCOMPOSE_FILE=ops/a.yaml,b.yaml"),
    ];
    let project = load(&files).unwrap();
    assert_eq!((project.name.as_str(), field(&project, "user")), ("ops", "b1".into()));
    assert_eq!(field(&project, "build")["context"], "/srv/Shop/ops");
    let named = Options { files: vec!["ops/a.yaml".into(), "b.yaml".into()], ..options() };
    assert_eq!(compose::load(&source(&files), &named).unwrap(), project);
}

#[test]
fn name_comes_from_the_option_the_variable_the_key_or_the_directory() {
    let named = format!("name: My.${{N:-App}}\n{}", web(""));
    let files = source(&[("compose.yaml", &named), ("ci.env", "COMPOSE_PROJECT_NAME=ci")]);
    let name = |options| compose::load(&files, &options).map(|project| project.name);
    let ci = Options { env_files: vec!["ci.env".into()], ..options() };
    assert_eq!(name(Options { name: Some("given".into()), ..ci.clone() }).unwrap(), "given");
    assert_eq!(name(ci).unwrap(), "ci");
    assert_eq!(name(options()).unwrap(), "myapp");
    assert_eq!(load(&[("compose.yaml", &web(""))]).unwrap().name, "shop");
    assert!(name(Options { name: Some("Given".into()), ..options() }).is_err());
}

#[test]
fn profiles_choose_the_services_that_are_checked() {
    let text = web("depends_on: {debug: {condition: service_started, required: false}}")
        + "  debug: {image: a, profiles: [dev, ci], privileged: true}\n  seed: {image: a, profiles: [seed]}";
    let files = source(&[("compose.yaml", &text), (".env", "COMPOSE_PROFILES=other, seed")]);
    let project = compose::load(&files, &options()).unwrap();
    assert_eq!(project.start_order(), ["seed", "web"]);
    assert_eq!((project.disabled_services, project.refusals), (vec!["debug".to_owned()], vec![]));
    for (profile, expected) in [("ci", &["debug", "web"][..]), ("*", &["debug", "seed", "web"])] {
        let project = compose::load(&files, &Options { profiles: vec![profile.into()], ..options() }).unwrap();
        assert_eq!((project.start_order().as_slice(), project.refusals.len()), (expected, 1));
    }
}

#[test]
fn encodings_and_line_ends_of_windows_give_the_same_project() {
    let files = [("compose.yaml", web("user: $A\ncommand: |\n  echo 'é\n  b'")), (".env", "A=ü\nB=\n".to_owned())];
    let plain = source(&files.each_ref().map(|(name, text)| (*name, text.as_str())));
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.as_bytes().to_vec(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        for mark in ["", "\u{feff}"] {
            let mut encoded = plain.clone();
            for bytes in encoded.files.values_mut() {
                *bytes = encode(&format!("{mark}{}", String::from_utf8_lossy(bytes).replace('\n', "\r\n")));
            }
            assert_eq!(compose::load(&encoded, &options()).unwrap(), compose::load(&plain, &options()).unwrap());
        }
    }
}

#[test]
fn other_encodings_are_an_error_where_they_would_change_a_value() {
    let mut files = source(&[("compose.yaml", &web(""))]);
    files.files.insert("/srv/Shop/.env".into(), b"# caf\xe9\nA=1\nB=caf\xe9".to_vec());
    assert_eq!(
        compose::load(&files, &options()).unwrap_err().to_string(),
        ".env:3: the text is not valid UTF-8 or UTF-16"
    );
}

#[cfg(unix)]
#[test]
fn symbolic_link_out_of_the_project_is_refused() {
    let directory = testkit::TempDir::new("compose");
    let project = directory.path().join("shop");
    std::fs::create_dir_all(project.join("conf")).unwrap();
    std::os::unix::fs::symlink("..", project.join("up")).unwrap();
    std::os::unix::fs::symlink("conf", project.join("settings")).unwrap();
    std::fs::write(project.join("compose.yaml"), web("volumes: [./settings:/a, ./new/data:/b, ./up/new:/c]")).unwrap();
    let options = Options { files: vec!["compose.yaml".into()], working_directory: project, ..options() };
    let refusals = compose::load(&compose::Disk, &options).unwrap().refusals;
    assert_eq!(refusals.iter().map(|refusal| refusal.key.as_str()).collect::<Vec<_>>(), ["services.web.volumes[2]"]);
}
