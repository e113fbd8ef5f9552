//! Searches of logs over several hosts, their retention, and the roles and credentials of sinks.

use std::sync::Arc;

use api::cell::PRESENCE;
use api::controller::{self as endpoints, BackupObject, KnownSink, LogMessage, LogStream, NewSink};
use api::keyring::Confidential;
use api::logs::{HOST_SEARCH, LogCursor, LogRetention, LogRetentionChange, LogSearch, SearchEvent};
use api::objects::SINKS;
use os::signal::Shutdown;
use rpc::{CallError, Client};
use rpc_server::serve::{Listening, Service};
use types::access::Role;
use types::sink::SinkConfig;
use types::{ApiError, Code};

use crate::permissions::{outside, token};
use crate::world::{World, refusal};

/// A host with a line at each of `times`, whose connection breaks after every two lines.
fn searching_host(world: &World, name: &'static str, times: &'static [u64], shutdown: &Shutdown) -> Listening {
    crate::host::add(&world.store, name, &[]);
    let cursor = move |time_ms| LogCursor { time_ms, job: format!("{name}-a").parse().unwrap(), segment: 1, offset: 1 };
    let service = Service::new(Arc::new(())).lines(&HOST_SEARCH, move |(), call, (), out| {
        let after = LogSearch::parse(|name| call.query(name))?.after;
        let mut cursors: Vec<LogCursor> = times.iter().map(|time| cursor(*time)).collect();
        cursors.retain(|cursor| after.as_ref().is_none_or(|after| cursor > after));
        match call.number("lines")?.map(|lines| usize::try_from(lines).unwrap()) {
            Some(lines) if after.is_some() => cursors.truncate(lines),
            Some(lines) => {
                cursors.drain(..cursors.len().saturating_sub(lines));
                out.send(&SearchEvent::Count(cursors.len() as u64))?;
            }
            None => {}
        }
        for (sent, cursor) in cursors.iter().enumerate() {
            if sent == 2 {
                return Err(ApiError::retryable(Code::Unavailable, "restarting"));
            }
            out.send(&SearchEvent::Working)?;
            out.send(&SearchEvent::Line(Box::new(LogMessage {
                host_id: name.into(),
                job_id: cursor.job.to_string(),
                msg: cursor.time_ms.to_string(),
                process_type: "web".into(),
                source: "app".into(),
                stream: LogStream::Stdout,
                timestamp: String::new(),
                cursor: Some(cursor.to_string()),
            })))?;
        }
        out.send(&SearchEvent::CaughtUp)
    });
    service.listen(&api::paths::host_socket_of(world.dir.path(), &name.parse().unwrap()), shutdown).unwrap()
}

#[test]
fn search_merges_hosts_and_names_those_that_are_old_silent_or_down() {
    let world = World::new();
    world.app("blog");
    let shutdown = Shutdown::new();
    let hosts = [
        searching_host(&world, "h2", &[1, 3, 4, 8, 9], &shutdown),
        searching_host(&world, "h3", &[2, 5, 6, 7], &shutdown),
    ];
    for name in ["silent", "down"] {
        crate::host::add(&world.store, name, &[]);
    }
    PRESENCE.delete(&world.store, &["down"]).unwrap();
    let read = |query: &[(&str, &str)]| -> (String, Vec<String>) {
        let lines = world.client.lines(&endpoints::LOG, &["blog"], query, &()).unwrap().map(Result::unwrap);
        let (lines, notices): (Vec<_>, Vec<_>) = lines.partition(|line| !line.job_id.is_empty());
        (lines.into_iter().map(|line| line.msg).collect(), notices.into_iter().map(|line| line.msg).collect())
    };
    let (lines, notices) = read(&[("grep", "x")]);
    assert_eq!((lines.as_str(), notices.len()), ("123456789", 3), "{notices:?}");
    for start in ["down is unreachable", "silent is unreachable", "h1 runs a version that cannot search"] {
        assert!(notices.iter().any(|notice| notice.starts_with(start)), "{notices:?}");
    }
    assert_eq!(read(&[("grep", "x"), ("lines", "4")]).0, "6789");
    assert_eq!(read(&[("after", "2.1.1.h3-a"), ("lines", "5")]).0, "34567");
    // The hosts have lines of a job that the controller has forgotten.
    assert_eq!(read(&[("grep", "x"), ("job_id", "forgotten"), ("lines", "1")]).0, "9");
    let followed = world.client.lines(&endpoints::LOG, &["blog"], &[("grep", "x"), ("follow", "true")], &()).unwrap();
    assert_eq!(followed.take(9).map(|line| line.unwrap().msg).collect::<String>(), "123456789");
    assert_eq!(
        refusal(world.client.lines(&endpoints::LOG, &["blog"], &[("since", "noon")], &()).map(drop)).code,
        Code::Validation
    );
    shutdown.ask();
    hosts.into_iter().for_each(Listening::finish);
}

#[test]
fn plain_log_names_a_host_that_is_down() {
    let world = World::new();
    world.app("blog");
    crate::host::add(&world.store, "down", &[]);
    PRESENCE.delete(&world.store, &["down"]).unwrap();
    let mut lines = world.client.lines(&endpoints::LOG, &["blog"], &[], &()).unwrap();
    assert!(lines.any(|line| line.unwrap().msg.starts_with("down is unreachable")));
}

#[test]
fn retention_is_validated_changed_in_part_and_restored() {
    let world = World::new();
    let set = |change| world.client.call(&endpoints::LOG_RETENTION_SET, &[], &change);
    set(LogRetentionChange { app_bytes: Some(1 << 30), ..Default::default() }).unwrap();
    assert_eq!(refusal(set(LogRetentionChange { age_s: Some(0), ..Default::default() })).code, Code::Validation);
    let retention = set(LogRetentionChange { age_s: Some(60), ..Default::default() }).unwrap();
    assert_eq!(retention, LogRetention { app_bytes: 1 << 30, age_s: 60, ..LogRetention::default() });
    let restored = restore_all(&world, |object| matches!(object, BackupObject::LogRetention(_)));
    assert_eq!(restored.client.call(&endpoints::LOG_RETENTION, &[], &()).unwrap(), retention);
}

/// A new cluster with the chosen objects of this one's backup.
pub(crate) fn restore_all(world: &World, is_chosen: impl Fn(&BackupObject) -> bool) -> World {
    let restored = World::new();
    for object in
        world.client.lines(&endpoints::BACKUP_OBJECTS, &[], &[], &()).unwrap().map(Result::unwrap).filter(is_chosen)
    {
        restored.client.call_query(&endpoints::RESTORE_OBJECT, &["none"], &[("partial", "true")], &object).unwrap();
    }
    restored
}

fn new_sink(app: &str, url: &str) -> NewSink {
    NewSink { app: app.into(), config: SinkConfig { url: url.into(), ..SinkConfig::default() }, ..NewSink::default() }
}

pub(crate) fn add_sink(client: &Client, app: &str, url: &str) -> Result<KnownSink, CallError> {
    client.call(&endpoints::SINK_CREATE, &[], &new_sink(app, url))
}

#[test]
fn admin_of_an_app_manages_only_its_own_sinks() {
    let world = World::new();
    world.app("mine");
    world.app("theirs");
    let admin = outside(world.dir.path(), &token(&world, "admin", Role::AppAdmin, &["mine"]));
    let [all, theirs, operators] =
        ["", "theirs", "mine"].map(|app| add_sink(&world.client, app, "https://logs.test/s3cret").unwrap());
    let own = add_sink(&admin, "mine", "https://logs.test/own").unwrap();
    assert!(own.app_network && !operators.app_network);
    assert_eq!(refusal(add_sink(&admin, "", "syslog://a")).code, Code::Forbidden);
    assert_eq!(refusal(add_sink(&admin, "theirs", "syslog://a")).code, Code::NotFound);
    assert_eq!(refusal(add_sink(&admin, "mine", "host - - syslog://a")).code, Code::Validation);
    let urls = admin.call(&endpoints::SINKS, &[], &()).unwrap().into_iter().map(|known| known.sink.config.url);
    assert_eq!(Vec::from_iter(urls), ["logs.test:443", "https://logs.test/own"]);
    let repeat = |known: &KnownSink| {
        admin.call(
            &endpoints::SINK_CREATE,
            &[],
            &NewSink { id: known.sink.id.to_string(), ..new_sink("mine", "syslog://a") },
        )
    };
    assert_eq!(refusal(repeat(&theirs)).code, Code::ObjectExists);
    assert_eq!(repeat(&operators).unwrap().sink.config.url, "logs.test:443");
    let remove = |known: &KnownSink| admin.call(&endpoints::SINK_DELETE, &[known.sink.id.as_str()], &());
    assert_eq!(
        [&all, &theirs, &operators].map(|known| refusal(remove(known)).code),
        [Code::NotFound, Code::NotFound, Code::Forbidden]
    );

    let restored = restore_all(&world, |object| matches!(object, BackupObject::App(_) | BackupObject::Sink(_)));
    assert!(restored.client.call(&endpoints::SINK, &[own.sink.id.as_str()], &()).unwrap().app_network);
    remove(&own).unwrap();
    for _ in 1..50 {
        add_sink(&admin, "mine", "syslog://a").unwrap();
    }
    assert_eq!(refusal(add_sink(&admin, "mine", "syslog://a")).code, Code::OverLimit);
    add_sink(&world.client, "theirs", "syslog://a").unwrap();
}

#[test]
fn credentials_are_sealed_and_never_shown() {
    let world = World::new();
    let basic = add_sink(&world.client, "", "https://me:s3cret@logs.test/in").unwrap();
    let new = NewSink { bearer_token: Some(Confidential("s3cret".into())), ..new_sink("", "https://logs.test/in") };
    let bearer = world.client.call(&endpoints::SINK_CREATE, &[], &new).unwrap();
    assert_eq!([basic.auth.as_deref(), bearer.auth.as_deref()], [Some("basic"), Some("bearer")]);
    let listed = world.client.call(&endpoints::SINKS, &[], &()).unwrap();
    assert!(
        SINKS.select(&world.store, Some).unwrap().iter().all(|row| types::secret::is_sealed(&row.value.config.url))
    );
    let removed = world.client.call(&endpoints::SINK_DELETE, &[basic.sink.id.as_str()], &()).unwrap();
    assert!(
        listed.iter().chain([&basic, &bearer, &removed]).all(|known| known.sink.config.url == "https://logs.test/in")
    );
    let events = format!("{:?}", api::objects::EVENTS.select(&world.store, Some).unwrap());
    assert!(events.contains("logs.test:443") && !events.contains("s3cret") && !events.contains("bWU6"), "{events}");
}
