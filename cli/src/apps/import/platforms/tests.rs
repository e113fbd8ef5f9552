use super::*;

/// An export as Windows PowerShell writes it.
fn export(files: &[(&str, &str)]) -> Files {
    let dir = testkit::TempDir::new("export");
    for (name, text) in files {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        std::fs::write(dir.path().join(name), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    }
    Files::of_folder(dir.path()).unwrap()
}

#[track_caller]
fn lists(app: &Foreign, left: &[&str]) {
    assert_eq!(app.left.len(), left.len(), "{:#?}", app.left);
    left.iter().for_each(|words| assert!(app.left.iter().any(|line| line.contains(words)), "{words}: {:#?}", app.left));
}

#[test]
fn heroku_app_is_imported_as_far_as_it_can_be_and_the_rest_is_listed() {
    let files = export(&[
        ("config.json", r#"{"A": 1, "spring.profiles.active": "prod"}"#),
        ("scale.txt", "web=2:Performance-M console=0:Eco\nWarning: update available\n"),
        ("buildpacks.txt", "=== blog Buildpacks\n1. someone/allocator\n2. heroku/python\n"),
        ("crontab", "CRON_TZ=Europe/Berlin\n0 3 * * * A=1 clean\n@reboot start\nMAILTO=me\n0 3\n"),
    ]);
    let app = heroku(&files).unwrap().without_unusable();
    assert_eq!(format!("{:?}", app.env), r#"{"A": "1", "BUILDPACK_URL": "heroku/python"}"#);
    assert_eq!(format!("{:?}", app.counts), r#"{"console": 0, "web": 2}"#);
    let tasks = Vec::from_iter(app.cron.iter().map(|task| (task.schedule.as_str(), task.command.as_str())));
    assert_eq!(tasks, [("0 3 * * * Europe/Berlin", "A=1 clean")]);
    let left = [
        "SPRING_PROFILES_ACTIVE",
        "web memory=2.5G",
        "scale.txt, line 2",
        "someone/allocator",
        "@reboot",
        "MAILTO",
        "line 5",
    ];
    lists(&app, &left);
}

#[test]
fn suspended_task_of_dokku_stays_suspended() {
    let cron = r#"[{"command": "bill", "schedule": "@daily", "maintenance": true}]"#;
    let scale = "-----> Scaling for blog\nproctype: qty\n--------: ---\nweb:  2\n";
    let app = dokku(&export(&[("config.json", "{}"), ("cron.json", cron), ("scale.txt", scale)])).unwrap();
    assert!(app.cron[0].maintenance && app.counts["web"] == 2);
    lists(&app, &["suspended"]);
}

#[test]
fn limits_and_variables_of_flynns_process_types_are_listed() {
    let release = r#"{"processes": {"web": {"env": {"THREADS": "secret"}, "resources": {"memory": {"limit": 2147483648}, "cpu": {"limit": 500}}}}}"#;
    let files = [("app.json", r#"{"name": "blog"}"#), ("release.json", release)];
    let app = flynn(&Files(files.map(|(name, text)| (name.to_owned(), text.to_owned())).into())).unwrap();
    lists(&app, &["process set web memory=2G cpu=500m", "--type web THREADS=-"]);
}
