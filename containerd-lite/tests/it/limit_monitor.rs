//! Golden scripts in `tests/limit_monitor`: a job's resource usage as commands, with the reports as the trace.
//!
//! `gauge LIMIT=N...` begins a run (memory and disk in MB, cpu in thousandths), `look MS NAME=N...` samples after that
//! many milliseconds, with unnamed counters unchanged, and `sleep MS` finds the job idle.

use std::time::Duration;

use containerd_lite::core::limit_monitor::{Allowance, Effect, Event, LimitMonitor, Raise, Reading};
use host_types::limit::LimitKind;
use stdx::{Instant, Machine};

struct Session {
    now: Instant,
    reading: Reading,
    monitor: LimitMonitor,
}

#[test]
fn gauge_scripts_give_their_traces() {
    testkit::script::run_sessions("tests/limit_monitor", |_| {
        let mut session: Option<Session> = None;
        move |commands: &str| {
            let mut trace = String::new();
            for command in commands.lines().filter(|line| !line.starts_with('#')) {
                step(&mut session, command, &mut trace);
            }
            trace
        }
    });
}

fn step(session: &mut Option<Session>, command: &str, trace: &mut String) {
    let words: Vec<&str> = command.split(' ').collect();
    let numbers =
        words.iter().filter_map(|word| word.split_once('=')).map(|(name, n)| (name, n.parse::<u64>().unwrap()));
    if words[0] == "gauge" {
        let mut may = Allowance {
            memory_bytes: 1 << 30,
            cpu_milli: None,
            processes: 1_024,
            files: 16_384,
            scratch_bytes: None,
            raise: Raise::OfType("web".to_owned()),
        };
        for (name, number) in numbers {
            match name {
                "memory" => may.memory_bytes = number << 20,
                "cpu" => may.cpu_milli = Some(u32::try_from(number).unwrap()),
                "processes" => may.processes = number,
                "files" => may.files = number,
                "disk" => may.scratch_bytes = Some(number << 20),
                other => panic!("unknown limit {other}"),
            }
        }
        let (now, reading) = (Instant::START, Reading::default());
        *session = Some(Session { now, reading, monitor: LimitMonitor::new(now, may, reading) });
        return;
    }
    let session = session.as_mut().expect("a script begins with `gauge`");
    session.now = session.now.after(Duration::from_millis(words[1].parse().expect("milliseconds")));
    let reading = &mut session.reading;
    for (name, number) in numbers {
        match name {
            "kills" => reading.oom_kills = number,
            "peak" => reading.memory_peak_bytes = number << 20,
            "refused" => reading.refused = number,
            "waited" => reading.throttled = Duration::from_millis(number),
            "cpu" => reading.cpu = Duration::from_millis(number),
            "files" => reading.files = number,
            "disk" => reading.scratch_bytes = number << 20,
            other => panic!("unknown counter {other}"),
        }
    }
    let event = match words[0] {
        "look" => Event::Looked { reading: *reading, wall_ms: session.now.millis() },
        "sleep" => Event::Slept,
        other => panic!("unknown command {other}"),
    };
    let mut effects = Vec::new();
    session.monitor.handle(session.now, event, &mut effects);
    trace.push_str(&format!("at {}\n", session.now));
    for effect in effects {
        let line = match effect {
            Effect::Note(text) => format!("log: {text}"),
            Effect::Report(limits) => {
                let each = |at: &host_types::limit::AtLimit| {
                    let bytes = matches!(at.kind, LimitKind::Memory | LimitKind::Disk);
                    let shift = if bytes { 20 } else { 0 };
                    format!(" {} {}/{} since {}", at.kind, at.usage >> shift, at.limit >> shift, at.since_ms)
                };
                format!("status:{}", limits.iter().map(each).collect::<Vec<_>>().join(","))
            }
            Effect::Keep(counts) => format!("keep {} {}", counts.oom_kills, counts.refused),
            Effect::End { reason } => format!("end: {reason}"),
        };
        trace.push_str(&format!("  {line}\n"));
    }
}
