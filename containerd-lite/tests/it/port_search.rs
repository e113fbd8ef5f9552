//! The choice of an image's port, against a model of a job whose ports open over time.

use std::time::Duration;

use containerd_lite::core::job::{Effect, Event, Found, Job, Protocol};
use containerd_lite::stored::Record;
use host_types::job::JobSpec;
use serde_json::json;
use stdx::{Instant, Machine, Rng};

const HTTP: Option<Protocol> = Some(Protocol::Http);
const OTHER: Option<Protocol> = Some(Protocol::Other);
const SILENT: Option<Protocol> = None;

/// A job's ports, each with the second at which it opens, and the seconds for which the job is busy.
struct Program<'a> {
    ports: &'a [(u16, u64, Option<Protocol>)],
    busy_s: u64,
}

fn spec(ranked: &[u16], any_port: bool, check: &serde_json::Value) -> JobSpec {
    let spec = json!({
        "app": "a", "app_name": "blog", "process_type": "web", "lifecycle": "service", "args": ["web"],
        "service": { "name": "blog-web", "port": ranked[0], "check": { "kind": check } },
        "image": { "ports": ranked, "any_port": any_port },
    });
    serde_json::from_value(spec).unwrap()
}

/// The port with which the job is registered, and the second of that; `None` if the job fails. A command check always passes.
fn outcome(spec: &JobSpec, program: &Program<'_>) -> Option<(u16, u64)> {
    let service = spec.service.as_ref().unwrap();
    let is_command = service.check.as_ref().unwrap().kind != host_types::job::CheckKind::Tcp;
    let mut job = Job::new(spec, Record::default(), Rng::new(1));
    let mut events = vec![
        Event::Started { run: 1 },
        Event::Created { run: 1 },
        Event::Prepared { run: 1 },
        Event::Found(Found::Nothing),
    ];
    let mut checked = None;
    let mut stored = None;
    for millis in (0..120_000).step_by(50) {
        let second = millis / 1_000;
        let open = || program.ports.iter().filter(move |(_, from, _)| *from <= second);
        if checked.take_if(|port| is_command || open().any(|(open, ..)| open == port)).is_some() {
            events.push(Event::Healthy { run: 1 });
        }
        events.insert(0, Event::Tick);
        while let Some(event) = events.pop() {
            let mut effects = Vec::new();
            job.handle(Instant::START.after(Duration::from_millis(millis)), event, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Persist(record) => stored = record.port,
                    Effect::WatchHealth { .. } => checked = Some(job.chosen_port().unwrap_or(service.port)),
                    Effect::ScanPorts { run, probe } => {
                        assert!(!probe.contains(&9229), "a debugger's port was probed");
                        let found = open()
                            .map(|(port, _, protocol)| (*port, protocol.filter(|_| probe.contains(port))))
                            .collect();
                        events.push(Event::Scanned {
                            run,
                            found,
                            cpu: Duration::from_millis(millis.min(program.busy_s * 1_000)),
                        });
                    }
                    Effect::Register { .. } => return Some((stored.expect("the port is stored first"), second)),
                    Effect::Signal { .. } => return None,
                    _ => {}
                }
            }
        }
    }
    panic!("the job neither starts nor fails");
}

#[test]
fn port_that_speaks_http_is_chosen() {
    type Case<'a> = (&'a str, &'a [u16], bool, Program<'a>, Option<(u16, u64)>);
    let idle = |ports| Program { ports, busy_s: 0 };
    let cases: [Case<'_>; 13] = [
        ("the only one needs no probe", &[6379], false, idle(&[(6379, 1, SILENT)]), Some((6379, 1))),
        (
            "the best one is taken at once",
            &[3000, 22],
            false,
            idle(&[(22, 0, OTHER), (3000, 3, HTTP)]),
            Some((3000, 3)),
        ),
        (
            "a better one speaks another protocol",
            &[2222, 4567],
            false,
            idle(&[(2222, 0, OTHER), (4567, 0, HTTP)]),
            Some((4567, 0)),
        ),
        ("a better one is silent", &[2222, 4567], false, idle(&[(2222, 0, SILENT), (4567, 0, HTTP)]), Some((4567, 2))),
        ("a better one never opens", &[80, 8080], false, idle(&[(8080, 0, HTTP)]), Some((8080, 10))),
        (
            "metrics come first",
            &[8080, 9404],
            false,
            Program { ports: &[(9404, 0, HTTP), (8080, 30, HTTP)], busy_s: 30 },
            Some((8080, 30)),
        ),
        ("it is never idle", &[80, 8080], false, Program { ports: &[(8080, 0, HTTP)], busy_s: 999 }, Some((8080, 45))),
        ("none speaks HTTP", &[1883, 5672], false, idle(&[(1883, 0, OTHER), (5672, 0, OTHER)]), Some((1883, 2))),
        ("only SSH opens", &[3000, 22], false, idle(&[(22, 0, OTHER)]), None),
        ("none is exposed", &[8080], true, idle(&[(3000, 0, HTTP), (9229, 0, HTTP)]), Some((3000, 2))),
        ("two that are not exposed", &[8080], true, idle(&[(3000, 0, HTTP), (3001, 0, HTTP)]), None),
        ("another than the exposed one", &[80], false, idle(&[(3000, 0, HTTP)]), None),
        ("nothing opens", &[8080], true, idle(&[]), None),
    ];
    for (name, ranked, any_port, program, wanted) in cases {
        for check in [json!("tcp"), json!({ "exec": { "args": ["true"] } })] {
            assert_eq!(outcome(&spec(ranked, any_port, &check), &program), wanted, "{name}, {check}");
        }
    }
}

#[test]
fn sim_only_an_open_exposed_port_is_chosen_and_http_wins() {
    let ranked = [80, 3000, 4567, 22];
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut ports = Vec::new();
        for port in [80, 3000, 4567, 22, 5000] {
            let protocol = [HTTP, OTHER, SILENT][rng.index(3)];
            ports.extend(rng.chance(2, 3).then_some((port, rng.index(2) as u64, protocol)));
        }
        let chosen =
            outcome(&spec(&ranked, false, &json!("tcp")), &Program { ports: &ports, busy_s: rng.index(5) as u64 });
        let speaks_http = |port: &u16| ports.iter().any(|(open, _, protocol)| open == port && *protocol == HTTP);
        let wanted = ranked.into_iter().find(speaks_http).or(ports.iter().any(|(port, ..)| *port == 80).then_some(80));
        assert_eq!(chosen.map(|(port, _)| port), wanted, "seed {seed}: {ports:?}");
    }
}
