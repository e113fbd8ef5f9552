//! A fake host that runs nothing: it reports the status that each claim's environment selects, and stands in for further hosts.
//!
//! `BEHAVE` = `up` (the default), `crash` (ends at once with code 3), `deaf` (never healthy, found out after a
//! minute), `never` (starts for ever), `linger` (has an instance, and drains for ever), `serve` (responds to HTTP: see `host_serving`),
//! `answer` (up, and reports the status 200 for its first request).

use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;

use api::cell::{CLAIMS, HOSTS, PRESENCE, Presence, STATUS};
use api::controller::{Invitation, LogMessage, LogStream};
use api::discovery::{INSTANCES, Instance, InstanceState};
use api::host::{APP_LOG, ATTACH, BYTES, CONNECT};
use api::keyring::Confidential;
use os::signal::Shutdown;
use rpc::attach::{Frame, PROTOCOL, Stream, read_frame, write_frame};
use rpc_server::Service;
use rpc_server::serve::Listening;
use store_client::StoreClient;
use store_client::table::{RowChange, TableEvent};
use types::host::{Capacity, Claim, Host, HostState};
use types::job::{DownReason, JobState, JobStatus, Lifecycle, Stdio};
use types::readiness::FirstAnswer;
use types::{ApiError, Code, HostId};

pub(crate) const HOST: &str = "h1";

/// The socket in the run directory where the service `databases-web` is.
pub(crate) const PROVIDER: &str = "provider.sock";

/// While this file is in the run directory, no log is answered.
pub(crate) const SILENT: &str = "silent";

/// While this file is in the run directory, the host takes two seconds to find a database outside each job's volumes. With
/// [`SILENT`] as well, it gives no answer.
pub(crate) const STRAY: &str = "stray";

/// While this file is in the run directory, the layer `a` has a security update. If its text is `broken`, jobs on the new layer crash.
pub(crate) const FIX: &str = "fix";

/// An address at which nothing listens, for jobs that serve nothing. It is on the loopback interface, since a router may try it.
pub(crate) const NO_ADDRESS: &str = "127.0.0.1:1";

struct Pretender {
    store: StoreClient,
    silent: std::path::PathBuf,
}

/// Have a host with these tags in the cell.
pub(crate) fn add(store: &StoreClient, name: &str, tags: &[(&str, &str)]) -> Host {
    let host = HostId::parse(name).unwrap();
    let record = Host {
        id: host.clone(),
        state: HostState::Up,
        capacity: Capacity { memory_bytes: 1 << 40, cpu_milli: 1_000_000, jobs: 1_000 },
        zone: String::new(),
        tags: crate::world::map(tags),
        address: String::new(),
        addresses: Vec::new(),
        public_addresses: Vec::new(),
        port: None,
        subnet: String::new(),
        version: String::new(),
        store_format: types::host::STORE_FORMAT,
        started_ms: 0,
        restarting: false,
    };
    PRESENCE
        .put(
            store,
            &[name],
            &Presence {
                host,
                run: 1,
                unfit: None,
                has_previews: true,
                has_failover: true,
                has_users: true,
                has_comparisons: true,
            },
            None,
        )
        .unwrap();
    HOSTS.put(store, &[name], &record, None).unwrap();
    record
}

pub(crate) fn start(run_dir: &Path, store: &StoreClient, shutdown: &Shutdown) -> Listening {
    let record = add(store, HOST, &[]);
    let (store_of_loop, stop, dir) = (store.clone(), shutdown.clone(), run_dir.to_path_buf());
    os::thread::spawn("pretend", move || pretend(&dir, &store_of_loop, &stop)).unwrap();
    let service = Service::new(Arc::new(Pretender { store: store.clone(), silent: run_dir.join(SILENT) }))
        .raw(&ATTACH, |host, call, exchange| {
            let job = call.param(0).to_owned();
            let (stream, early) = exchange.upgrade(PROTOCOL)?;
            // Else the word that it is up could come after that of its end.
            testkit::wait_until("the job's start", crate::world::LIMIT, || {
                let state = STATUS.get(&host.store, &[HOST, &job]).ok()??.value.state;
                (state != JobState::Starting).then_some(())
            });
            echo(early.as_slice().chain(&stream), &stream);
            say(&host.store, &job, JobState::Down(DownReason::Exited { code: 7 }));
            Ok(())
        })
        .lines(&APP_LOG, |host, call, (), out| {
            testkit::wait_until("it speaks", crate::world::LIMIT, || (!host.silent.exists()).then_some(()));
            // Who asks for all has asked before, and finds one more.
            let count = if call.query("lines") == Some("10000") { 4 } else { 3 };
            for n in 0..count {
                out.send(&line(call.query("job_id").unwrap_or("h1-all"), n))?;
            }
            Ok(())
        });
    let service = crate::host_storage::with_storage(service, store, record);
    let stray = run_dir.join(STRAY);
    let service = service.on(&api::host::STRAY_DATA, move |host, _, ()| {
        testkit::wait_until("it speaks", crate::world::LIMIT, || {
            (!stray.exists() || !host.silent.exists()).then_some(())
        });
        if !stray.exists() {
            return Ok(Vec::new());
        }
        os::clock::pause(std::time::Duration::from_secs(2));
        Ok(vec![types::cell::StrayData { path: "/data/notes.db".to_owned(), is_database: true }])
    });
    let fix = run_dir.join(FIX);
    let service = service.on(&api::host::STACK_CHECK, move |_, _, layers| {
        let update = serde_json::json!({ "package": "libc6", "installed": "1", "available": "2", "is_security": true });
        let of = |digest: types::Digest| {
            let updates = if fix.exists() && digest == crate::world::digest('a') { vec![&update] } else { Vec::new() };
            serde_json::from_value(
                serde_json::json!({ "digest": digest, "name": "run", "generation": 0, "updates": updates }),
            )
        };
        Ok(layers.into_iter().map(|digest| of(digest).unwrap()).collect())
    });
    let here = run_dir.to_path_buf();
    let service = service.on(&api::barrier::APPLY, move |_, _, revision| {
        Ok(api::barrier::apply_on_host(&here, revision, api::barrier::Applied::default))
    });
    let provider = run_dir.join(PROVIDER);
    let outside = run_dir.to_path_buf();
    let service = service
        .on(&api::operator::FETCH, move |_, _, request| Ok(crate::identity_providers::respond(&outside, &request)))
        .on(&api::operator::INVITE, |_, _, ()| Ok(Invitation { token: Confidential::default(), expires_ms: 0 }))
        .on(&api::operator::DRAIN, |_, _, ()| Ok(()))
        .on(&api::operator::UNDRAIN, |_, _, ()| Ok(()));
    let service = service.raw(&CONNECT, move |_, call, exchange| {
        if call.param(0) != "databases-web" {
            return Err(ApiError::retryable(
                Code::Unavailable,
                format!("service {} has no job that is up", call.param(0)),
            ));
        }
        let service = std::os::unix::net::UnixStream::connect(&provider).unwrap();
        let (client, _) = exchange.upgrade(BYTES)?;
        let (mut from, mut to) = (client.try_clone().unwrap(), service.try_clone().unwrap());
        let up = os::thread::spawn("up", move || std::io::copy(&mut from, &mut to)).unwrap();
        let _ = std::io::copy(&mut &service, &mut &client);
        let _ = client.shutdown(std::net::Shutdown::Both);
        let _ = up.join();
        Ok(())
    });
    service.listen(&socket(run_dir), shutdown).unwrap()
}

pub(crate) fn socket(run_dir: &Path) -> std::path::PathBuf {
    api::paths::host_socket_of(run_dir, &HOST.parse().unwrap())
}

fn line(job: &str, number: u32) -> LogMessage {
    LogMessage {
        host_id: HOST.into(),
        job_id: job.into(),
        msg: format!("last words {number}"),
        process_type: "web".into(),
        source: "app".into(),
        stream: LogStream::Stdout,
        cursor: None,
        timestamp: format!("2026-01-01T00:00:0{number}.000Z"),
    }
}

/// Echoes its input, then sends the exit status.
pub(crate) fn echo(mut input: impl Read, mut output: impl Write) {
    write_frame(&mut output, &Frame::Waiting).unwrap();
    write_frame(&mut output, &Frame::Attached).unwrap();
    loop {
        match read_frame(&mut input) {
            Ok(Some(Frame::Bytes(Stream::Stdin, bytes))) if bytes.is_empty() => break,
            Ok(Some(Frame::Bytes(Stream::Stdin, bytes))) => {
                write_frame(&mut output, &Frame::Bytes(Stream::Stdout, bytes)).unwrap();
            }
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => return,
        }
    }
    let _ = write_frame(&mut output, &Frame::Exit(7));
}

/// Have a job end by itself.
pub(crate) fn end(store: &StoreClient, job: &str, code: i32) {
    say(store, job, JobState::Down(DownReason::Exited { code }));
}

/// Wait until a job that lingers has got its order to stop, whose report would replace that of an earlier [`end`].
pub(crate) fn wait_stopping(store: &StoreClient, job: &str) {
    testkit::wait_until("the job is stopping", crate::world::LIMIT, || {
        (STATUS.get(store, &[HOST, job]).unwrap()?.value.state == JobState::Stopping).then_some(())
    });
}

pub(crate) fn say(store: &StoreClient, job: &str, state: JobState) {
    report(store, job, state, None);
}

fn report(store: &StoreClient, job: &str, state: JobState, first_answer: Option<FirstAnswer>) {
    let wall = os::clock::wall().unix_millis();
    // One that is found deaf had its whole start time.
    let lived = if matches!(&state, JobState::Down(DownReason::Failed { .. })) { 60_000 } else { 0 };
    let status = JobStatus {
        job: job.parse().unwrap(),
        address: None,
        pid: None,
        restarts: 0,
        last_exit: None,
        started_ms: wall - lived,
        ended_ms: if state.is_down() { wall } else { 0 },
        chosen_port: None,
        first_answer,
        overdue: None,
        paused: false,
        limits: Vec::new(),
        state,
    };
    STATUS.put(store, &[status.job.host().unwrap().as_str(), job], &status, None).unwrap();
}

fn pretend(run_dir: &Path, store: &StoreClient, shutdown: &Shutdown) {
    let mut begun = std::collections::BTreeSet::new();
    let mut ended = std::collections::BTreeSet::new();
    let mut servers = crate::host_serving::Servers::new(store, shutdown);
    for event in CLAIMS.watch(store, &[], shutdown) {
        let claims: Vec<Claim> = match event {
            TableEvent::Reset { rows, .. } => rows.into_values().map(|row| row.value).collect(),
            TableEvent::Changes { changes, .. } => changes
                .into_iter()
                .filter_map(|change| match change {
                    RowChange::Put(row) => Some(row.value),
                    RowChange::Deleted { id, .. } => {
                        servers.remove(&id);
                        None
                    }
                })
                .collect(),
        };
        for mut claim in claims {
            claim.spec.env = crate::keyring::environment(run_dir, &claim.spec);
            let job = claim.job.to_string();
            let is_broken = || std::fs::read(run_dir.join(FIX)).is_ok_and(|text| text == b"broken");
            if claim.spec.layers.contains(&crate::world::digest('5')) && is_broken() {
                claim.spec.env.insert("BEHAVE".to_owned(), "crash".to_owned());
            }
            let lingers = claim.spec.env.get("BEHAVE").is_some_and(|behave| behave == "linger");
            if crate::host_serving::serves(&claim) {
                servers.apply(claim);
            } else if claim.stop.is_some() && lingers && claim.spec.service.is_some() {
                say(store, &job, JobState::Stopping);
                register(store, &claim, NO_ADDRESS, InstanceState::Draining);
            } else if claim.stop.is_some() && ended.insert(job.clone()) {
                say(store, &job, JobState::Down(DownReason::Exited { code: 0 }));
            } else if claim.stop.is_none() && begun.insert(job.clone()) {
                begin(store, &claim, &mut ended);
            }
        }
    }
}

/// Returns the revision of the instance.
pub(crate) fn register(store: &StoreClient, claim: &Claim, address: &str, state: InstanceState) -> u64 {
    let service = claim.spec.service.as_ref().unwrap().name.clone();
    let (app, address) = (Some(claim.spec.app.clone()), address.to_owned());
    let release = claim.spec.release.clone();
    let instance = Instance { app, release, state, ..Instance::up(service.clone(), claim.job.clone(), address) };
    INSTANCES.put(store, &[service.as_str(), claim.job.as_str()], &instance, None).unwrap()
}

fn begin(store: &StoreClient, claim: &Claim, ended: &mut std::collections::BTreeSet<String>) {
    let job = claim.job.to_string();
    say(store, &job, JobState::Starting);
    let down = match claim.spec.env.get("BEHAVE").map_or("up", String::as_str) {
        "crash" => Some(DownReason::Exited { code: 3 }),
        "deaf" => Some(DownReason::Failed { reason: "nothing listens on port 8080".into() }),
        "never" => return,
        "answer" => {
            let answer = serde_json::from_value(serde_json::json!({ "answer": { "status": 200 } })).unwrap();
            return report(store, &job, JobState::Up, Some(answer));
        }
        "linger" if claim.spec.service.is_none() => None,
        "linger" => {
            register(store, claim, NO_ADDRESS, InstanceState::Up);
            None
        }
        _ if claim.spec.lifecycle == Lifecycle::Batch && claim.spec.stdio == Stdio::Log => {
            Some(DownReason::Exited { code: 0 })
        }
        _ => None,
    };
    match down {
        Some(reason) => {
            ended.insert(job.clone());
            say(store, &job, JobState::Down(reason));
        }
        None => say(store, &job, JobState::Up),
    }
}
