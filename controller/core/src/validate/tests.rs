use alloc::string::{String, ToString};
use alloc::vec;

use types::app::ProcessVolume;
use types::{AppId, ReleaseId};

use super::*;

fn map(pairs: &[(&str, &str)]) -> Map {
    pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

fn sample(types: &[&str]) -> Release {
    Release {
        id: ReleaseId::parse("r1").unwrap(),
        app_id: AppId::parse("a1").unwrap(),
        artifacts: vec![],
        env: Map::new(),
        meta: Map::new(),
        processes: types.iter().map(|one| (ProcessType::parse(one).unwrap(), ProcessSpec::default())).collect(),
        version: 3,
        description: String::new(),
        copy_of: None,
        created_by: alloc::string::String::new(),
        files: types::app::Map::new(),
        created_at: None,
    }
}

#[test]
fn env_bad_name_is_named() {
    for name in ["", "1A", "A-B", "A B", "A=B", "Ä"] {
        let error = env("env", &map(&[(name, "secret")])).unwrap_err().to_string();
        assert!(error.starts_with("env name") && !error.contains("secret"), "{error}");
    }
    assert!(env("env", &map(&[("_A1", "x=y\nz"), ("a", "")])).is_ok());
}

#[test]
fn env_bad_value_names_the_variable_and_hides_the_value() {
    let error = env("env", &map(&[("TOKEN", "sec\0ret")])).unwrap_err().to_string();
    assert_eq!(error, "env.TOKEN contains a NUL byte");
    let long = "x".repeat(ENV_VALUE_BYTES_MAX + 1);
    assert!(env("env", &map(&[("A", &long)])).unwrap_err().to_string().starts_with("env.A is longer"));
}

#[test]
fn env_total_is_limited() {
    let value = "x".repeat(ENV_VALUE_BYTES_MAX);
    let many: Map = (0..5).map(|n| (format!("A{n}"), value.clone())).collect();
    assert!(env("env", &many).unwrap_err().to_string().contains("in all"));
}

#[test]
fn counts_unknown_type_lists_the_known_ones() {
    let release = sample(&["web", "worker"]);
    let wanted = [(ProcessType::parse("wbe").unwrap(), 1)].into();
    let error = counts(&release, &wanted).unwrap_err().to_string();
    assert_eq!(error, "processes.wbe is not a process type of release v3; it has: web, worker");
    let wanted = [(ProcessType::parse("web").unwrap(), 1_001)].into();
    assert!(counts(&release, &wanted).is_err());
}

#[test]
fn release_names_the_process_type_that_is_wrong() {
    let mut wrong = sample(&["web"]);
    let spec = wrong.processes.values_mut().next().unwrap();
    spec.volumes.push(ProcessVolume { path: "/data/../etc".into(), name: None, each_host: false });
    assert!(release(&wrong).unwrap_err().field.starts_with("processes.web.volumes[0]"));
}

#[test]
fn domain_is_normalised_or_refused() {
    assert_eq!(domain("Blog.Example.COM.").unwrap(), "blog.example.com");
    assert_eq!(domain("*.example.com").unwrap(), "*.example.com");
    for bad in ["", "a..b", "-a.com", "a.com/x", "a b", "*", "a.*.com", "http://a", "a:80"] {
        assert!(domain(bad).is_err(), "{bad}");
    }
}

#[test]
fn path_is_normalised_or_refused() {
    assert_eq!(path("").unwrap(), "/");
    assert_eq!(path("/api").unwrap(), "/api/");
    for bad in ["api", "//", "/a//b", "/a/../b", "/a?b", "/a b", "/%2e"] {
        assert!(path(bad).is_err(), "{bad}");
    }
}

#[test]
fn provider_is_a_service_and_never_an_address() {
    let read = |url| provider_url(url).map(|one| (one.service.to_string(), one.port, one.path));
    let of = |port, path: &str| Ok((String::from("pg-web"), port, String::from(path)));
    assert_eq!(read("http://pg-web.internal/databases"), of(None, "/databases"));
    assert_eq!(read("http://pg-web.discoverd:5433"), of(Some(5433), "/"));
    assert_eq!(read("http://pg-web/a/b"), of(None, "/a/b"));
    for wrong in [
        "",
        "pg-web",
        "https://pg-web.internal/",
        "http://",
        "http://127.0.0.1/",
        "http://[::1]/",
        "http://localhost.localdomain/",
        "http://user@pg-web/",
        "http://pg-web:99999/",
        "http://pg-web/?a=b",
        "http://pg-web/a b",
        "http://pg-web.internal.example.com/",
    ] {
        assert!(provider_url(wrong).is_err(), "{wrong}");
    }
    assert!(provider_name("pg-1").is_ok() && provider_name("a/b").is_err() && provider_name("").is_err());
}

#[test]
fn backup_with_an_exception_for_a_cloud_service_is_restored_without_it() {
    let of = |allow| types::network::AppNetwork { allow, host_ports: vec![] };
    let allow = ["100.100.100.200", "10.0.0.0/8", "168.63.129.16:80", "168.63.129.16:53"].map(String::from);
    assert!(app_network(&of(allow.to_vec()), &[]).is_err());
    assert_eq!(app_network(&of(restorable_exceptions(&allow)), &[]).unwrap().allow, ["10.0.0.0/8", "168.63.129.16:53"]);
}
