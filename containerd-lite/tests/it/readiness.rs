//! When a web job is up, against a model of a job whose answers change over time.

use std::time::Duration;

use containerd_lite::core::job::{Effect, Event, Found, Job, Peer, PeerRelease, Response};
use containerd_lite::stored::Record;
use host_types::job::JobSpec;
use host_types::readiness::Answer::{self, Gateway, Maintenance, NotHttp, Nothing, Status};
use host_types::readiness::Visit;
use serde_json::json;
use stdx::{Instant, Machine, Rng};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Up,
    Failed,
    Overdue,
}

/// A job that opens its port at `opens_s`, and gives `early` until `ready_s` and `late` from then on.
#[derive(Clone, Copy, Debug)]
struct Program {
    opens_s: u64,
    early: Answer,
    ready_s: u64,
    late: Answer,
    busy_s: u64,
    has_volume: bool,
    accepts_worse: bool,
    /// The second from which the peer answers 500.
    peer_fails_s: u64,
}

/// The status that stands for a redirect loop here.
const LOOP: Answer = Status(308);

fn visit(answer: Answer) -> Visit {
    Visit { loops: answer == LOOP, ..answer.into() }
}

fn always(answer: Answer) -> Program {
    Program {
        opens_s: 0,
        early: answer,
        ready_s: 0,
        late: answer,
        busy_s: 0,
        has_volume: false,
        accepts_worse: false,
        peer_fails_s: u64::MAX,
    }
}

fn until(ready_s: u64, early: Answer) -> Program {
    Program { early, ready_s, ..always(Status(200)) }
}

fn spec(Program { has_volume, accepts_worse, .. }: Program) -> JobSpec {
    let spec = json!({
        "app": "a", "app_name": "blog", "process_type": "web", "lifecycle": "service", "args": ["web"],
        "service": {
            "name": "blog-web", "port": 8080, "check": { "kind": "tcp" },
            "first_request": { "host": "blog.test", "path": "/", "accepts_worse": accepts_worse },
        },
        "volumes": Vec::from_iter(has_volume.then(|| json!({ "volume": "data", "path": "/data" }))),
    });
    serde_json::from_value(spec).unwrap()
}

/// The job's outcomes in ten minutes, each with its second.
fn outcomes(program: Program, peer: Option<(Answer, PeerRelease)>) -> Vec<(Outcome, u64)> {
    let mut job = Job::new(&spec(program), Record::default(), Rng::new(1));
    let mut events = vec![Event::Started { run: 1 }, Event::Created { run: 1 }, Event::Prepared { run: 1 }];
    events.push(Event::Found(Found::Nothing));
    let (mut is_checked, mut request, mut outcomes) = (false, None, Vec::new());
    for millis in (0..600_000).step_by(50) {
        let (now, second) = (Instant::START.after(Duration::from_millis(millis)), millis / 1_000);
        if second >= program.opens_s && std::mem::take(&mut is_checked) {
            events.push(Event::Healthy { run: 1 });
        }
        let answer = if second < program.ready_s { program.early } else { program.late };
        let cpu = |at: Instant| at.since(Instant::START).min(Duration::from_secs(program.busy_s));
        let is_over =
            |(sent, timeout, _): &mut (Instant, Duration, bool)| answer != Nothing || now.since(*sent) >= *timeout;
        if let Some((sent, _, compares)) = request.take_if(is_over) {
            let peer = match peer {
                Some((answer_of_peer, release)) if compares && visit(answer).needs_comparison() => {
                    let answer = if second < program.peer_fails_s { answer_of_peer } else { Status(500) };
                    Some(Peer { visit: visit(answer), release })
                }
                _ => None,
            };
            let response = Response { visit: visit(answer), peer, took: now.since(sent), cpu: [cpu(sent), cpu(now)] };
            events.push(Event::Responded { run: 1, response });
        }
        events.insert(0, Event::Tick);
        while let Some(event) = events.pop() {
            let mut effects = Vec::new();
            job.handle(now, event, &mut effects);
            for effect in effects {
                match effect {
                    Effect::WatchHealth { .. } => is_checked = true,
                    Effect::Request { timeout, compares, .. } => {
                        assert!(request.replace((now, timeout, compares)).is_none(), "two requests at once");
                    }
                    Effect::Report(_) if job.overdue().is_some() => outcomes.push((Outcome::Overdue, second)),
                    Effect::Register { .. } => return [outcomes, vec![(Outcome::Up, second)]].concat(),
                    Effect::Signal { .. } => return [outcomes, vec![(Outcome::Failed, second)]].concat(),
                    _ => {}
                }
            }
        }
    }
    outcomes
}

fn previous(answer: Answer) -> Option<(Answer, PeerRelease)> {
    Some((answer, PeerRelease::Replaced))
}

fn sibling(answer: Answer) -> Option<(Answer, PeerRelease)> {
    Some((answer, PeerRelease::Same))
}

#[test]
fn job_is_up_when_it_answers_and_fails_only_if_another_release_does_better() {
    use Outcome::{Failed, Up};
    let good = previous(Status(200));
    let later = Some((Status(200), PeerRelease::Other));
    for (name, program, peer, outcome) in [
        ("a redirect to another site is an answer", always(Status(301)), good, (Up, 0)),
        ("so is a request for a login", always(Status(401)), good, (Up, 0)),
        ("the page is refused", always(Status(400)), good, (Failed, 5)),
        ("the page is gone", always(Status(404)), good, (Failed, 5)),
        ("the page is a loop", always(LOOP), good, (Failed, 5)),
        ("the page is gone on purpose", Program { accepts_worse: true, ..always(Status(404)) }, good, (Up, 0)),
        ("there never was a page", always(Status(404)), previous(Status(404)), (Up, 0)),
        ("a missing page becomes an error", always(Status(500)), previous(Status(404)), (Failed, 3)),
        ("the server has yet to load the app", Program { busy_s: 20, ..until(20, Status(404)) }, good, (Up, 20)),
        ("a rollback to a release without the page", always(Status(404)), later, (Up, 0)),
        ("a rollback to a release that fails", always(Status(500)), later, (Failed, 3)),
        ("the database goes down for both", Program { peer_fails_s: 1, ..always(Status(500)) }, good, (Up, 3)),
        ("a proxy starts first", until(8, Gateway(502)), good, (Up, 8)),
        ("the same in a first release", until(8, Gateway(502)), None, (Up, 8)),
        ("the app says that it is starting", until(20, Status(503)), None, (Up, 20)),
        ("the server loads the app", Program { busy_s: 30, ..until(30, Nothing) }, None, (Up, 30)),
        ("the first requests fail", until(2, Status(500)), good, (Up, 2)),
        ("all requests fail", always(Status(500)), good, (Failed, 3)),
        ("they failed before", always(Status(500)), previous(Status(500)), (Up, 0)),
        ("the database is still empty", always(Status(500)), None, (Up, 0)),
        ("a restart during an outage", always(Status(500)), sibling(Status(200)), (Up, 0)),
        ("the app never starts behind its proxy", always(Gateway(502)), good, (Failed, 60)),
        ("the deployment judges a first one", always(Gateway(502)), None, (Up, 60)),
        ("it hangs", always(Nothing), good, (Failed, 60)),
        ("it ignores HTTP", always(Nothing), None, (Up, 5)),
        ("it did so before", always(Nothing), previous(Nothing), (Up, 5)),
        ("it speaks another protocol", always(NotHttp), None, (Up, 0)),
        ("it has stopped speaking HTTP", always(NotHttp), good, (Failed, 3)),
        ("it announces maintenance", always(Maintenance), good, (Up, 0)),
        ("it stays unavailable", always(Status(503)), good, (Failed, 60)),
        ("a first release stays unavailable", always(Status(503)), None, (Up, 60)),
        ("it was unavailable before", always(Status(503)), previous(Status(503)), (Up, 0)),
        ("it opens its port at the last moment", Program { opens_s: 59, ..until(62, Nothing) }, good, (Up, 62)),
    ] {
        assert_eq!(outcomes(program, peer), [outcome], "{name}");
    }
}

#[test]
fn slow_start_is_killed_only_without_a_volume() {
    let slow = Program { opens_s: 400, ..always(Status(200)) };
    assert_eq!(outcomes(slow, None), [(Outcome::Failed, 65)]);
    assert_eq!(outcomes(Program { has_volume: true, ..slow }, None), [(Outcome::Overdue, 65), (Outcome::Up, 400)]);
}

#[test]
fn job_that_opens_its_port_is_up_in_the_end_unless_a_release_does_better() {
    let answers =
        [Status(200), Status(404), LOOP, Status(500), Status(503), Gateway(502), Maintenance, NotHttp, Nothing];
    testkit::sweep("readiness", |seed| {
        let mut rng = Rng::new(seed);
        let [early, late, other] = [(); 3].map(|()| answers[rng.index(answers.len())]);
        let [opens_s, ready_s, busy_s] = [60, 90, 90].map(|most| rng.below(most));
        let program = Program { opens_s, early, ready_s, late, busy_s, has_volume: rng.below(2) == 0, ..always(early) };
        for peer in [None, sibling(other), previous(Nothing)] {
            let outcomes = outcomes(program, peer);
            assert!(matches!(outcomes[..], [(Outcome::Up, ..=70)]), "{program:?} beside {peer:?}: {outcomes:?}");
        }
    });
}
