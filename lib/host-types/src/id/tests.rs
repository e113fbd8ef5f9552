use super::*;

#[test]
fn app_name_rule_accepts_and_refuses() {
    for good in ["a", "blog", "my-app-2"] {
        assert!(AppName::parse(good).is_ok(), "{good}");
    }
    let long = "a".repeat(41);
    for bad in ["", "-a", "a-", "a--b", "A", "1a", "a_b", "a.b", "../x", "a b", long.as_str()] {
        assert!(AppName::parse(bad).is_err(), "{bad}");
    }
}

#[test]
fn job_id_splits_into_host_and_uuid() {
    let host = HostId::parse("h1").unwrap();
    let job = JobId::on(&host, "0a1b2c3d-aaaa-4bbb-8ccc-000000000000");
    assert_eq!(job.host(), Some(host));
    assert_eq!(job.short(), "0a1b2c3d");
}

#[test]
fn ids_refuse_path_tricks() {
    for bad in ["..", ".", "a/b", "a\0b", "-rf", "é"] {
        assert!(JobId::parse(bad).is_err(), "{bad}");
        assert!(VolumeName::parse(bad).is_err(), "{bad}");
    }
}

#[test]
fn volume_tells_whose_it_is() {
    let app = |text| AppId::parse(text).unwrap();
    let web = ProcessType::parse("Web").unwrap();
    for volume in [VolumeName::build_cache(&app("ab")), VolumeName::of_process(&app("ab"), &web, 0)] {
        let volume = volume.unwrap();
        assert!(volume.is_of(&app("ab")) && !volume.is_of(&app("a")) && !volume.is_of(&app("b")), "{volume}");
    }
    assert!(!VolumeName::parse("abc").unwrap().is_of(&app("ab")));
}

#[test]
fn volumes_are_called_by_their_name_within_the_app() {
    let app = AppId::parse("a1").unwrap();
    for (short, full) in [("notes", "a1-notes"), ("web-0", "a1-web-0"), ("build-cache", "build-cache-a1")] {
        let volume = VolumeName::of_app(&app, short).unwrap();
        assert_eq!((volume.as_str(), volume.within(&app)), (full, short));
        assert!(volume.is_of(&app));
    }
    assert!(VolumeName::of_app(&app, "../x").is_err() && VolumeName::of_app(&app, "").is_err());
}
