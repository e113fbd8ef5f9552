//! An app's files as Windows and editors save them.

use std::fs;

use crate::job::Bench;
use crate::refusals::{app, refused};
use crate::root::request;

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn root_scripts_and_settings_from_windows_work_as_their_clean_forms() {
    if !testkit::root::granted("root_scripts_and_settings_from_windows_work_as_their_clean_forms") {
        return;
    }
    let bench = Bench::new();
    let app = app(&[
        ("index.html", "page\r\n"),
        ("start", "#!/bin/bash\r\necho \"[$API_HOST]\"\r\n"),
        ("reply.sh", "cat <<EOF\nkept\r\nEOF\n"),
        (".profile", "\u{feff}export API_HOST=a.test\r\n"),
        ("Procfile.txt", "release: false\n"),
    ]);
    let manifest = r#"{"env": {"WORKERS": {"value": 2}}, "scripts": {"dokku": {"predeploy": "./start >made"}},}"#;
    fs::write(app.path().join("app.json"), utf16(manifest)).unwrap();
    let built = bench.build(app.path(), &request(&[]));
    assert_eq!(
        bench.command(&built, &["./start; cat made index.html; sh reply.sh"]).0,
        "[a.test]\n[a.test]\npage\r\nkept\r\n"
    );
    for words in ["Procfile.txt is ignored: it must be named Procfile", "with Unix line endings"] {
        assert!(built.told.contains(words), "{}", built.told);
    }
    fs::write(app.path().join("Procfile"), utf16("worker: ./start\r\n")).unwrap();
    assert_eq!(bench.build(app.path(), &request(&[])).built().process_types["worker"], "./start");
}

#[test]
fn root_settings_that_cannot_be_read_refuse_the_build() {
    if !testkit::root::granted("root_settings_that_cannot_be_read_refuse_the_build") {
        return;
    }
    let bench = Bench::new();
    let long = "# padding\n".repeat(30_000) + "secrets.txt\n";
    for (name, text, cause) in [
        ("app.json", r#"{"formation": {"web": {"quantity": -1}}}"#, "formation.web.quantity"),
        (".slugignore", "a\ndocs\\private\n", ".slugignore, line 2"),
        (".slugignore", &long, ".slugignore is larger than 256 KiB"),
        (".slugignore.txt", "secrets.txt", "it must be named .slugignore"),
        ("staticfile", "root: dist", "it must be named Staticfile"),
    ] {
        let outcome = bench.build(app(&[("index.html", ""), (name, text)]).path(), &request(&[]));
        refused(&outcome, "source-invalid", 80, &[cause]);
    }
    let of_another_tool =
        app(&[("index.html", ""), ("app.json", r#"{"cron": "daily"}"#), (".slugignore", "/app.json")]);
    let _ = bench.build(of_another_tool.path(), &request(&[])).built();
}

#[test]
fn root_change_in_included_requirements_is_installed_in_any_encoding() {
    if !testkit::root::granted("root_change_in_included_requirements_is_installed_in_any_encoding") {
        return;
    }
    let bench = Bench::new();
    let app = app(&[("Procfile", "web: true\n"), ("lists/all.txt", "\u{feff}-r base.txt\n")]);
    fs::write(app.path().join("requirements.txt"), utf16("-r lists/all.txt\r\n")).unwrap();
    for version in ["1.16.0", "1.17.0"] {
        fs::write(app.path().join("lists/base.txt"), utf16(&format!("six=={version}\r\n"))).unwrap();
        let built = bench.build(app.path(), &request(&[]));
        assert_eq!(bench.command(&built, &["python -c 'import six; print(six.__version__)'"]).0.trim(), version);
    }
}
