//! Endpoints for callers outside the hosts: exec, job usage, placement explanations and volumes.

use api::cell::{PRESENCE, VOLUMES};
use api::controller::{self as endpoints, NewAppVolume, Usage};
use api::host::{Exec, NewSnapshot, VolumeProgress};
use rpc::attach::{Frame, PROTOCOL, Stream, read_frame, write_bytes};
use testkit::wait_until;
use types::access::Role;
use types::cell::VolumeHome;
use types::{Code, Fault};

use crate::host::HOST;
use crate::permissions::{outside, token};
use crate::world::{LIMIT, World, refusal};

fn command(word: &str) -> Exec {
    Exec { args: vec![word.into()], ..Exec::default() }
}

#[test]
fn program_is_added_to_a_job_by_who_may_run_some() {
    let world = World::new();
    world.blog(1);
    let job = world.jobs("blog").remove(0);
    let deployer = outside(world.dir.path(), &token(&world, "anna", Role::AppDeploy, &["blog"]));
    let to = ["blog", job.id.as_str()];
    let (mut stream, _) = deployer.upgrade(&endpoints::JOB_EXEC, &to, &[], PROTOCOL, &command("cat")).unwrap();
    write_bytes(&mut stream, Stream::Stdin, b"hello").unwrap();
    assert_eq!(read_frame(&mut stream).unwrap(), Some(Frame::Bytes(Stream::Stdout, b"hello".to_vec())));
    write_bytes(&mut stream, Stream::Stdin, b"").unwrap();
    assert_eq!(read_frame(&mut stream).unwrap(), Some(Frame::Exit(7)));
    // Nothing else tells of it afterwards.
    let log = world.client.call(&endpoints::AUDIT, &[], &()).unwrap();
    let entry = log.iter().find(|entry| entry.request.ends_with("/exec")).unwrap();
    assert_eq!((entry.by.as_str(), entry.changed[0].as_str()), ("token anna", format!("job {}", job.id).as_str()));

    let exec = |client: &rpc::Client, job: &str| {
        refusal(client.upgrade(&endpoints::JOB_EXEC, &["blog", job], &[], PROTOCOL, &command("cat")))
    };
    let reader = outside(world.dir.path(), &token(&world, "reader", Role::AppRead, &["blog"]));
    assert_eq!(exec(&reader, &job.uuid).fault, Some(Fault::RoleTooSmall));
    assert_eq!(exec(&deployer, "nothing").fault, Some(Fault::JobNotFound));
    let plain = deployer.request(&http1::Method::Post, "/apps/blog/jobs/x/exec", &[], rpc::client::Body::None);
    assert_eq!(refusal(plain).code, Code::Validation);
    world.client.call(&endpoints::JOB_STOP, &to, &()).unwrap();
    wait_until("the job ends", LIMIT, || {
        world.client.call(&endpoints::JOB, &to, &()).ok().filter(|job| job.state == "down")
    });
    assert_eq!(exec(&deployer, &job.uuid).fault, Some(Fault::JobDown));
}

#[test]
fn usage_is_of_the_jobs_that_the_caller_may_see() {
    let world = World::new();
    world.blog(2);
    world.app("theirs");
    let other = world.release("theirs", &["web"], &[]);
    world.ended(&world.deploy("theirs", &other).unwrap());
    let reader = outside(world.dir.path(), &token(&world, "reader", Role::AppRead, &["blog"]));
    let all = |client: &rpc::Client| client.call(&endpoints::ALL_USAGE, &[], &()).unwrap();
    let own = reader.call(&endpoints::USAGE, &["blog"], &()).unwrap();
    assert!(own.jobs.len() == 2 && own.missing.is_empty(), "{own:?}");
    assert_eq!((own.jobs[0].cpu_us, own.jobs[0].state.as_str()), (Some(7), "up"));
    assert_eq!((all(&reader), all(&world.client).jobs.len()), (own, 3));
    let cluster = world.client.call(&endpoints::CLUSTER, &[], &()).unwrap();
    assert!(cluster.store.leader.is_some() && cluster.hosts[0].status.is_some(), "{cluster:?}");
    // Its lease ran out.
    PRESENCE.delete(&world.store, &[HOST]).unwrap();
    wait_until("the host is named", LIMIT, || {
        let Usage { jobs, missing } = all(&reader);
        (jobs.is_empty() && missing.len() == 1 && missing[0].as_str() == HOST).then_some(())
    });
}

#[test]
fn why_tells_of_jobs_there_are_and_of_the_last_there_was() {
    let world = World::new();
    let release = world.blog(1);
    let job = world.jobs("blog").remove(0);
    let why = |typed: &str| world.client.call(&endpoints::JOB_WHY, &["blog", typed], &());
    for typed in ["web", &job.uuid, &format!("web.{}", job.id.short())] {
        let told = why(typed).unwrap();
        assert!(told.iter().any(|one| one.what.starts_with("was placed on h1: ")), "{typed}: {told:?}");
    }
    assert_eq!(refusal(why("nothing")).fault, Some(Fault::JobNotFound));
    world.scale("blog", &release, &[("web", 0)]);
    wait_until("its end is told", LIMIT, || {
        let told = why("web").ok()?;
        (told[0].what.starts_with("ended: ") && told[1].what.starts_with("was stopped: ")).then_some(())
    });
}

#[test]
fn volumes_are_made_kept_and_removed_for_their_app_alone() {
    let world = World::new();
    let mine = world.app("mine").id;
    world.app("theirs");
    let [deployer, admin] = [("deployer", Role::AppDeploy), ("admin", Role::AppAdmin)]
        .map(|(name, role)| outside(world.dir.path(), &token(&world, name, role, &["mine"])));
    let make = |client: &rpc::Client, app: &str, name: &str, new: &NewAppVolume| {
        let lines = client.lines(&endpoints::VOLUME_CREATE, &[app, name], &[], new)?;
        lines.collect::<Result<Vec<_>, _>>()
    };
    let from = |text: &str| NewAppVolume { from: text.into(), ..NewAppVolume::default() };
    let made = make(&deployer, "mine", "notes", &from("")).unwrap();
    assert!(matches!(made[..], [VolumeProgress::Copied { .. }, VolumeProgress::Volume(_)]), "{made:?}");
    assert_eq!(refusal(make(&deployer, "mine", "notes", &from(""))).code, Code::ObjectExists);
    let snapshot = deployer.lines(&endpoints::SNAPSHOT_CREATE, &["mine", "notes"], &[], &NewSnapshot::default());
    assert_eq!(snapshot.unwrap().count(), 1);
    make(&deployer, "mine", "copy", &from("notes@1")).unwrap();
    make(&deployer, "mine", "notes", &NewAppVolume { replace: true, ..from("notes@1") }).unwrap();
    let listed = deployer.call(&endpoints::STORAGE, &["mine"], &()).unwrap();
    assert_eq!((listed.volumes.len(), listed.snapshots.len(), listed.missing.len()), (2, 1, 0), "{listed:?}");
    assert!(listed.volumes.iter().all(|volume| volume.name.is_of(&mine)));

    // One that is on a host which is gone is missed, and what is elsewhere is told all the same.
    let lost = VolumeHome::on("h9".parse().unwrap());
    let row = types::VolumeName::of_app(&mine, "lost").unwrap();
    VOLUMES.put(&world.store, &[row.as_str()], &lost, None).unwrap();
    let partly = deployer.call(&endpoints::STORAGE, &["mine"], &()).unwrap();
    assert_eq!((partly.volumes.len(), partly.missing), (2, vec![lost.host]));
    let lines = deployer.lines(&endpoints::SNAPSHOT_CREATE, &["mine", "lost"], &[], &NewSnapshot::default());
    let refused = refusal(lines.map(drop));
    assert!(refused.fault == Some(Fault::HostAbsent) && refused.message.contains("h9"), "{refused}");

    // Another app has no part in it, whatever it calls them.
    assert_eq!(world.client.call(&endpoints::STORAGE, &["theirs"], &()).unwrap(), endpoints::Storage::default());
    let foreign = format!("{mine}-notes@1");
    for wrong in ["notes@1", &foreign] {
        let refused = refusal(make(&world.client, "theirs", "stolen", &from(wrong)));
        assert_eq!(refused.fault, Some(Fault::VolumeNotFound), "{wrong}: {refused}");
    }
    for wrong in ["../x", "a/b", ".snapshots"] {
        assert_eq!(refusal(make(&deployer, "mine", wrong, &from(""))).code, Code::Validation, "{wrong}");
    }
    let elsewhere = NewAppVolume { host: "h2".into(), ..NewAppVolume::default() };
    assert_eq!(refusal(make(&deployer, "mine", "far", &elsewhere)).fault, Some(Fault::HostNotFound));
    assert_eq!(refusal(make(&deployer, "mine", "notes", &elsewhere)).code, Code::Conflict);

    // Who deploys cannot destroy what is kept.
    let gone = |client: &rpc::Client| client.call(&endpoints::SNAPSHOT_DELETE, &["mine", "notes", "1"], &());
    assert_eq!(refusal(gone(&deployer)).fault, Some(Fault::RoleTooSmall));
    gone(&admin).unwrap();
    admin.call(&endpoints::VOLUME_DELETE, &["mine", "notes"], &()).unwrap();
    assert_eq!(
        refusal(admin.call(&endpoints::VOLUME_DELETE, &["mine", "notes"], &())).fault,
        Some(Fault::VolumeNotFound)
    );
    let log = admin.call(&endpoints::AUDIT, &[], &()).unwrap();
    assert!(log.iter().any(|entry| entry.changed == ["snapshot_deletion notes@1"] && entry.by == "token admin"));
}
