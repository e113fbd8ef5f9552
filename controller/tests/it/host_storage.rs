//! The fake host's job reports other than states, and its in-memory volumes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use api::cell::{CLAIMS, STATUS, VOLUMES};
use api::host::{self as endpoints, HostJob, HostStatus, RebootNeed, Snapshot, Volume, VolumeProgress};
use rpc::attach::PROTOCOL;
use rpc_server::Service;
use store_client::StoreClient;
use store_client::table::Table;
use types::cell::VolumeHome;
use types::host::Host;
use types::{ApiError, HostId, VolumeName};

use crate::host::{HOST, echo};

/// The hosts that report the need of a reboot.
pub(crate) const REBOOTS: Table<RebootNeed> = Table::new("test/reboots/");

#[derive(Default)]
struct Storage {
    volumes: BTreeSet<VolumeName>,
    snapshots: Vec<Snapshot>,
}

fn jobs(store: &StoreClient) -> Result<Vec<HostJob>, ApiError> {
    let job = |claim: types::host::Claim| {
        let status = STATUS.get(store, &[HOST, claim.job.as_str()]).ok()??.value;
        let (id, host) = (claim.job, claim.host);
        let (memory_bytes, memory_limit_bytes, cpu_us) = (Some(1 << 20), Some(1 << 30), Some(7));
        Some(HostJob { id, host, spec: claim.spec, status, memory_bytes, memory_limit_bytes, cpu_us })
    };
    Ok(CLAIMS.list(store, &[HOST])?.0.into_iter().filter_map(|row| job(row.value)).collect())
}

fn status(store: &StoreClient, host: &Host) -> HostStatus {
    HostStatus {
        standbys: Vec::new(),
        boot: String::new(),
        reboot: REBOOTS.get(store, &[host.id.as_str()]).ok().flatten().map(|row| row.value),
        old_binary_apps: Vec::new(),
        host: host.clone(),
        status: "healthy".into(),
        warnings: Vec::new(),
        // No process can have this id. The operator's commands send signals to it.
        pid: i32::MAX.cast_unsigned(),
        jobs_up: 1,
        jobs_not_up: 0,
        disk_free_bytes: 1 << 40,
        disk_bytes: 1 << 41,
        disk_total_bytes: 1 << 41,
        inodes_free: 1 << 20,
        inodes_total: 1 << 21,
        memory_available_bytes: 1 << 30,
        system_memory: Vec::new(),
        clock_ms: os::clock::wall().unix_millis(),
    }
}

fn volume(name: VolumeName) -> Volume {
    Volume {
        name,
        app: None,
        jobs: Vec::new(),
        bytes: Some(0),
        host: Some(HostId::parse(HOST).unwrap()),
        previous: None,
    }
}

pub(crate) fn with_storage<S: Send + Sync + 'static>(
    service: Service<S>,
    store: &StoreClient,
    record: Host,
) -> Service<S> {
    let storage: Arc<Mutex<Storage>> = Arc::default();
    let [of_status, of_jobs, of_tools, of_home, of_renames] = std::array::from_fn(|_| store.clone());
    let [made, renamed, gone, listed, kept, seen, dropped] = std::array::from_fn(|_| Arc::clone(&storage));
    service
        .on(&endpoints::STATUS, move |_, _, ()| Ok(status(&of_status, &record)))
        .on(&endpoints::JOBS, move |_, _, ()| jobs(&of_jobs))
        .lines(&endpoints::STACK, |_, call, (), out| {
            let name = types::stack::Layer::parse(call.param(0)).unwrap();
            let layer = endpoints::StackLayer {
                name,
                digest: crate::world::digest('5'),
                bytes: 1,
                packages: [].into(),
                system: String::new(),
            };
            out.send(&endpoints::StackProgress::Ready(layer))
        })
        .raw(&endpoints::EXEC, move |_, call, exchange| {
            let exec = exchange.json_body()?;
            let (stream, early) = exchange.upgrade(PROTOCOL)?;
            if !crate::host_members::run_tool(&of_tools, call.param(0), &exec, &stream) {
                echo(std::io::Read::chain(early.as_slice(), &stream), &stream);
            }
            Ok(())
        })
        .on(&endpoints::VOLUMES, move |_, _, ()| {
            Ok(listed.lock().unwrap().volumes.iter().cloned().map(volume).collect())
        })
        .lines(&endpoints::VOLUME_CREATE, move |_, call, new, out| {
            let name: VolumeName = call.param(0).parse().unwrap();
            let home = VolumeHome::on(HostId::parse(HOST).unwrap());
            VOLUMES.put(&of_home, &[name.as_str()], &home, None)?;
            let is_new = made.lock().unwrap().volumes.insert(name.clone());
            if !is_new && !new.replace {
                return Err(ApiError::new(types::Code::ObjectExists, format!("volume {name} exists")));
            }
            out.send(&VolumeProgress::Copied { bytes: 1, entries: 1 })?;
            out.send(&VolumeProgress::Volume(volume(name)))
        })
        .on(&endpoints::VOLUME_RENAME, move |_, call, to| {
            let volumes = &mut renamed.lock().unwrap().volumes;
            if volumes.contains(&to) {
                return Err(ApiError::new(types::Code::ObjectExists, format!("volume {to} exists")));
            }
            volumes
                .take(&call.param(0).parse().unwrap())
                .ok_or_else(|| ApiError::not_found("volume", call.param(0)))?;
            let home = VolumeHome::on(HostId::parse(HOST).unwrap());
            VOLUMES.put(&of_renames, &[to.as_str()], &home, None)?;
            volumes.insert(to);
            Ok(())
        })
        .on(&endpoints::VOLUME_DELETE, move |_, call, ()| {
            let name = call.param(0).parse().unwrap();
            let was_there = gone.lock().unwrap().volumes.remove(&name);
            if was_there { Ok(()) } else { Err(ApiError::not_found("volume", name.as_str())) }
        })
        .on(&endpoints::SNAPSHOTS, move |_, _, ()| Ok(seen.lock().unwrap().snapshots.clone()))
        .lines(&endpoints::SNAPSHOT_CREATE, move |_, call, new, out| {
            let (volume, name) = (call.param(0).parse().unwrap(), new.name.unwrap_or_else(|| "1".parse().unwrap()));
            let made = Snapshot { volume, name, bytes: 1, created_ms: 1, still_ms: 1 };
            kept.lock().unwrap().snapshots.push(made.clone());
            out.send(&VolumeProgress::Snapshot(made))
        })
        .on(&endpoints::SNAPSHOT_DELETE, move |_, call, ()| {
            let is_it = |one: &Snapshot| (one.volume.as_str(), one.name.as_str()) == (call.param(0), call.param(1));
            dropped.lock().unwrap().snapshots.retain(|one| !is_it(one));
            Ok(())
        })
}

/// Give the world a second host, and both an API that moves volumes without copying anything.
pub(crate) fn start_movers(world: &crate::world::World) -> [rpc_server::serve::Listening; 2] {
    ["h1", "h2"].map(|name| {
        let host = crate::host::add(&world.store, name, &[]);
        let socket = api::paths::host_socket_of(world.dir.path(), &host.id);
        let _ = std::fs::remove_file(&socket);
        let service = with_storage(Service::new(Arc::new(())), &world.store, host)
            .on(&endpoints::LAYERS_FETCH, |_, _, _| Ok(()))
            .on(&endpoints::MOVE_INSTALL, |_, _, ()| Ok(()))
            .raw(&endpoints::MOVE_SEND, |_, _, exchange| {
                let (stream, _) = exchange.upgrade(endpoints::MOVE)?;
                let done = format!("{}\n", serde_json::json!(endpoints::PassReport::Done));
                let passes = std::io::BufRead::lines(std::io::BufReader::new(&stream)).map_while(Result::ok);
                passes.for_each(|_| drop(std::io::Write::write_all(&mut &stream, done.as_bytes())));
                Ok(())
            });
        service.listen(&socket, &world.shutdown).unwrap()
    })
}
