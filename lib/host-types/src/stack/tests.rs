use alloc::string::ToString;

use super::*;

#[test]
fn names_parse_back_and_layers_stand_on_known_ones() {
    for layer in LayerName::ALL {
        assert_eq!(Layer::parse(layer.as_str()), Some(layer.into()));
        assert_eq!(layer.on().is_none(), layer == LayerName::Run || layer.is_for_hosts());
    }
    for name in
        ["python-3.13", "nodejs-24.1.0", "run:ffmpeg:g++:@de_DE", "php:php-redis", "postgresql-15", "postgis-18"]
    {
        assert_eq!(Layer::parse(name).map(|layer| layer.to_string()).as_deref(), Some(name));
    }
    assert_eq!(Layer::parse("run:zip:@DE-de.utf-8:file:zip"), Layer::parse("run:file:zip:@de_DE"));
}

#[test]
fn names_that_apt_or_a_path_would_misread_are_refused() {
    let versions =
        ["perl", "python-", "python-3.", "python-3.13.1.1", "python-+3", "python-../x", "perl-5", "postgis-9"];
    let packages =
        ["run:", "run:-o", "run:bash-", "run:a b", "run:./x.deb", "run:~i", "run:@../x", "run:@de_DE.latin1"];
    for name in versions.into_iter().chain(packages) {
        assert_eq!(Layer::parse(name), None, "{name}");
    }
    let many: String = (0..=PACKAGES_MAX).map(|number| alloc::format!(":lib{number}")).collect();
    assert_eq!(Layer::parse(&alloc::format!("run{many}")), None);
}

#[test]
fn app_directory_has_one_form_and_stays_inside() {
    let dir = |text: &str| app_dir(&[(APP_DIR_SETTING.to_string(), text.to_string())].into());
    for text in ["apps/web", "/apps/web/", "./apps//web", " apps\\web "] {
        assert_eq!(dir(text).as_deref(), Ok("apps/web/"));
    }
    assert_eq!((dir(".").as_deref(), app_dir(&Map::new()).as_deref()), (Ok(""), Ok("")));
    assert!(dir("a/../..").is_err() && dir("a\"b").is_err());
}
