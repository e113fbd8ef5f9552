use clap::Parser;
use serde_json::json;

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: SettingsFlags,
}

fn read(line: &str) -> Result<(Settings, Map)> {
    Line::try_parse_from(shell_split::split(&format!("deploy {line}")).unwrap().words)?.flags.read_with(|_| Ok(()))
}

#[test]
fn flags_of_docker_run_become_settings() {
    let line = "-p 8000:80/tcp -p 81 -v data:/data/ -v /logs -m 512m --cpus 0.5 --limit grace=1s -e A=b=c -e PORT=80 --init \
        --entrypoint '' --process 'worker=jobs --queue \"a b\"' --scale web=2 -- server --port 80";
    let (settings, variables) = read(line).unwrap();
    let expected = json!({
        "main": {
            "overrides": { "entrypoint": [], "command": ["server", "--port", "80"] },
            "ports": [{ "port": 80, "host_port": 8000 }, { "port": 81 }],
            "volumes": { "/data": "data", "/logs": null },
            "resources": { "memory_bytes": 512 << 20, "cpu_milli": 500 },
            "stopping": { "grace_ms": 1000 },
            "init": true,
        },
        "others": { "worker": { "overrides": { "command": ["jobs", "--queue", "a b"] } } },
        "counts": { "web": 2 },
    });
    assert_eq!(settings, serde_json::from_value(expected).unwrap());
    assert_eq!(variables, [("A".to_owned(), "b=c".to_owned())].into());
    assert!(read("").unwrap().0.is_empty());
    assert_eq!(read("-e PORT=3000").unwrap().0.main.ports[0].port, 3000);
}

#[test]
fn flags_that_cannot_be_honoured_are_refused_with_the_reason() {
    for (line, reason) in [
        ("-p 80:80", "--port 80 alone"),
        ("-p 53/udp", "only TCP"),
        ("-p 127.0.0.1:8000:80", "leave the address out"),
        ("-p 0", "not a port"),
        ("-p 80 -p 8000:80", "names 80 twice"),
        ("-p 80 -e PORT=81", "PORT is 81"),
        ("-v ./data:/data", "cannot be mounted"),
        ("-v data:/data:ro", "read-only"),
        ("-v data", "not an absolute path"),
        ("-v Data:/data", "lower-case"),
        ("-v a:/data -v b:/data/", "names /data twice"),
        ("--limit memory=default", "cannot reset"),
        ("--limit speed=1", "no limit"),
        ("--process worker", "TYPE=ARGS"),
        ("--process 'worker=a && b'", "no shell"),
        ("--scale web=many", "not a number"),
        ("-e A_VARIABLE_THAT_NO_SHELL_EXPORTS", "has no value"),
        ("--worker --type clock", "cannot be used with"),
    ] {
        let error = read(line).unwrap_err().to_string();
        assert!(error.contains(reason), "{line}: {error}");
    }
}

#[test]
fn fuzz_values_of_flags() {
    let parts = ["", ":", "/", "=", "0", "80", "8000", "tcp", "..", "é", "'", "\\", " ", "data", "rw"];
    let mut rng = stdx::Rng::new(27);
    for _ in 0..20_000 {
        let text = String::from_iter((0..rng.below(7)).map(|_| parts[rng.index(parts.len())]));
        assert!(parse_port(&text).ok().is_none_or(|port| port.port > 0), "{text}");
        let is_mountable = |(path, _): (String, _)| path.len() > 1 && path.split('/').all(|part| part != "..");
        assert!(parse_volume(&text).ok().is_none_or(is_mountable), "{text}");
        assert!(parse_process(&text).ok().is_none_or(|(_, words)| !words.is_empty()), "{text}");
    }
}
