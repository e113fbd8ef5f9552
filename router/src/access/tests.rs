use std::time::Duration;

use router_core::{Change, Due, Found, RouteQuery};

use super::*;

fn record(path: &str, status: u16) -> Record {
    Record {
        method: Some(http1::Method::Get),
        path: path.into(),
        host: String::new(),
        status,
        is_event_stream: false,
        service: Duration::from_micros(1_034),
        unanswered_after: Duration::ZERO,
        connect: None,
        responded: None,
        bytes_out: 7,
        bytes_in: 0,
        request_id: "id".into(),
        code: None,
        cause: None,
        backend: None,
        entry: None,
        client: [10, 0, 0, 255].into(),
        protocol: "h2",
    }
}

fn logfmt(record: &Record) -> String {
    let mut line = Vec::new();
    Line { time: "T", record, instance: None, log_percent: None }.write_logfmt("a1", &mut line);
    String::from_utf8(line).unwrap()
}

#[test]
fn line_quotes_what_would_mislead_and_leaves_out_what_is_not() {
    let failed = Record { code: Some("backend_closed"), cause: Some("a\nb".into()), ..record("/a=b", 502) };
    assert_eq!(
        logfmt(&failed),
        "time=T level=info target=router::access msg=request app=a1 method=GET path=\"/a=b\" host=\"\" status=502 \
         service_ms=1.03 bytes=7 bytes_in=0 request_id=id client=10.0.0.255 protocol=h2 code=backend_closed cause=\"a\\nb\""
    );
    let far = Record { client: "::1".parse().unwrap(), connect: Some(Duration::from_micros(19_996)), ..failed };
    assert!(logfmt(&far).contains(" connect_ms=20.00 ") && logfmt(&far).contains(" client=::1 "));
}

#[test]
fn long_path_is_cut_at_any_character() {
    for path in ["x".repeat(16_000), "x".to_owned() + &"\u{fc}".repeat(8_000)] {
        let line = logfmt(&record(&path, 200));
        assert!(line.len() < 1_400 && line.contains("..."), "{} bytes", line.len());
    }
}

#[test]
fn route_has_a_sample_and_all_its_failures_logged_in_its_own_form() {
    let (mut routing, mut rng, mut writer) =
        (RoutingState::new(Rng::new(0), Duration::ZERO), Rng::new(0), start(AccessLog::Off, 1).unwrap().0.remove(0));
    writer.form = AccessLog::Logfmt;
    let route = r#"{"id": "r", "parent_ref": "controller/apps/a1", "service": "s", "domain": "*", "policy": {"log_percent": 10, "log_json": true}}"#;
    routing.apply(Change::route(serde_json::from_str(route).unwrap()), &mut Due::default());
    let Found::Route(entry) = routing.find(RouteQuery::Url { host: "h", path: "/" }) else { panic!("no route") };
    for (status, expected) in [(200, 70..=130), (500, 1_000..=1_000)] {
        let record = Record { entry: Some(entry.clone()), ..record("/\"", status) };
        (0..1_000).for_each(|_| writer.add(Instant::START, &record, &routing, &mut rng));
        let lines = String::from_utf8(std::mem::take(&mut writer.batch)).unwrap();
        assert!(expected.contains(&lines.lines().count()), "{status}");
        let (app, said) = api::router::request_in(lines.lines().next().unwrap().as_bytes()).unwrap();
        let access = serde_json::from_slice::<Access>(said).unwrap();
        assert_eq!((app, access.path), (b"a1".as_slice(), record.path));
        assert_eq!(access.log_percent, if status == 200 { Some(10) } else { None });
    }
}

#[test]
fn line_marks_a_sample_and_an_event_stream() {
    let record = Record { is_event_stream: true, ..record("/events", 200) };
    let mut line = Vec::new();
    Line { time: "T", record: &record, instance: None, log_percent: Some(5) }.write_logfmt("a1", &mut line);
    assert!(line.ends_with(b" protocol=h2 event_stream=true log_percent=5"));
}
