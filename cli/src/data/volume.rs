//! `volume`: persistent storage for jobs.
//!
//! Users name a volume within its app. Everywhere else the name starts with the app's id.

mod moves;
pub(crate) mod standby;
pub(crate) mod upload;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, NewAppVolume};
use api::host::{NewSnapshot, VolumeProgress};
use clap::{Args, Subcommand};
use rpc::Client;
use types::app::{App, ProcessVolume};
use types::job::VolumeMount;
use types::process::{normal_path, quoted};
use types::units::format_size;
use types::{ApiError, AppId, Fault, ProcessType, SnapshotName, VolumeName};

use crate::releases::deployments::DeployOptions;
use crate::releases::release;
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::input::Consent;
use crate::support::term::{self, Format};

/// How long a volume's host may say nothing: all that others have written must reach the disk before a copy begins.
const QUIET_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub(crate) struct Volume {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List volumes and snapshots, with their size and their users
    List,
    /// Create a volume: empty, from a snapshot, or with local files
    Create {
        /// Volume name
        name: String,
        /// Snapshot to copy, as VOLUME@SNAPSHOT
        #[arg(long, value_name = "SNAPSHOT")]
        from: Option<String>,
        /// Local directory or tar archive whose files it starts with, with their owners and modes
        #[arg(long, value_name = "PATH", conflicts_with = "from")]
        files: Option<PathBuf>,
        /// Host for the volume and the jobs that use it; default: that of the app's other volumes, or the one with the most free space
        #[arg(long)]
        host: Option<String>,
    },
    /// Mount a volume in all jobs of a process type, in a new release
    Attach {
        /// Volume name; it is created if needed
        name: String,
        /// The process type
        kind: ProcessType,
        /// Mount path
        path: String,
        /// Start a new volume with the files that the running job has at the mount path, or that JOB had at PATH
        #[arg(long, value_name = "JOB[:PATH]", num_args = 0..=1, default_missing_value = "")]
        copy: Option<String>,
        #[command(flatten)]
        options: DeployOptions,
    },
    /// Unmount a volume from a process type; its data stays
    Detach {
        /// The volume
        name: String,
        /// The process type
        kind: ProcessType,
        #[command(flatten)]
        options: DeployOptions,
    },
    /// Take a snapshot of a volume; its jobs keep running
    Snapshot {
        /// The volume
        name: String,
        /// Snapshot name; default: the next number
        snapshot: Option<SnapshotName>,
    },
    /// Restore a volume from a snapshot, with its jobs stopped, or from the scheduled backups. Its current contents become a snapshot
    Restore {
        /// The snapshot, as VOLUME@SNAPSHOT; with --from-backup or --at, the volume
        snapshot: String,
        /// Use the scheduled backups. Its jobs are restarted
        #[arg(long)]
        from_backup: bool,
        /// Use the last of those backups before this time; default: the latest
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Move a volume to another host; its jobs stop only for the last changes
    Move(moves::Move),
    /// Keep a copy of a volume on another host, a few seconds behind
    Standby(standby::Set),
    /// Switch a volume to its standby. If its host has failed, the writes since the last copy are lost
    #[command(name = "failover", alias = "promote")]
    Promote(standby::Promote),
    /// Retire a volume: new jobs get an empty one in its place, on any host with space
    Decommission {
        /// The volume; its data stays until it is deleted
        name: String,
    },
    /// Delete an unused volume, or a snapshot
    Delete {
        /// VOLUME or VOLUME@SNAPSHOT
        name: String,
        #[command(flatten)]
        purge: crate::data::trash::Purge,
        #[command(flatten)]
        consent: Consent,
    },
}

pub(crate) fn volume(context: &Context, args: Volume) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let patient = controller.clone().timeout(Some(QUIET_MAX));
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => list(context, &patient, &app),
        Verb::Create { name, from, files, host } => {
            let (from, host) = (from.unwrap_or_default(), host.unwrap_or_default());
            match files {
                Some(path) => upload::fill(&controller, app.id.as_str(), &name, &host, &path)?,
                None => drop(create(&patient, &app, &name, &NewAppVolume { from, host, ..NewAppVolume::default() })?),
            }
            term::out(&format!("Created {name}"));
            term::note(&format!(
                "next: `slipway volume attach {name} TYPE PATH`, or `slipway run --volume {name}:PATH -- COMMAND`"
            ));
            Ok(())
        }
        Verb::Attach { name, kind, path, copy, options } => {
            let command = format!("slipway volume attach {name} {kind} {} --app {}", quoted(&[&path]), app.name);
            let Some(source) = copy.filter(|_| !options.dry_run) else {
                let previous = if options.dry_run { None } else { running_job(&controller, &app, &kind) };
                attach(context, &controller, &app, &options, &name, &kind, path.clone())?;
                if let Some(job) = previous {
                    term::note(&offer_to_copy(context, &controller, &app, &job, (&name, &path)));
                }
                return Ok(());
            };
            let from_job = job_and_path(&controller, &app, &kind, &source, &path)?;
            check_beside_job(context, &controller, &app, &kind, &from_job)?;
            crate::support::plan::check(context, &controller, &app, options.how(), |new| {
                add_mount(new, &app, (&name, &kind, &path))
            })?;
            create(&patient, &app, &name, &NewAppVolume { from_job, ..NewAppVolume::default() })?;
            if options.no_wait {
                term::note(&format!(
                    "if the deployment fails or is cancelled, only {name} has the files: `{command}` mounts it"
                ));
            }
            attach(context, &controller, &app, &options, &name, &kind, path).inspect_err(|_| {
                term::note(&format!(
                    "warning: a job that was restarted lacks the files; the volume {name} has them, or gets them at its \
                     first use: `{command}` tries again"
                ));
            })
        }
        Verb::Detach { name, kind, options } => detach(context, &controller, &app, &options, &name, &kind),
        Verb::Snapshot { name, snapshot } => snapshot_of(context, &patient, &app, &name, snapshot),
        Verb::Restore { snapshot, from_backup, at, consent } if from_backup || at.is_some() => {
            crate::cluster::backups::restore_volume(context, &controller, &app, &snapshot, at.as_deref(), consent)?;
            standby::await_restore(&controller, &app, &snapshot);
            Ok(())
        }
        Verb::Restore { snapshot, consent, .. } => {
            let (name, _) = split(&snapshot)?;
            consent.confirm(&format!("replacing volume {name} of {} with {snapshot}", app.name), name)?;
            let new = NewAppVolume { from: snapshot.clone(), replace: true, ..NewAppVolume::default() };
            let kept = create(&patient, &app, name, &new)?;
            term::out(&format!("Restored {snapshot}"));
            if let Some(kept) = kept {
                term::note(&format!("undo: slipway volume restore {name}@{kept} --app {}", app.name));
            }
            standby::await_restore(&controller, &app, name);
            Ok(())
        }
        Verb::Move(args) => moves::run(context, &controller, &app, &args),
        Verb::Standby(args) => standby::set(context, &controller, &app, &args),
        Verb::Promote(args) => standby::promote(context, &controller, &app, &args),
        Verb::Decommission { name } => decommission(context, &controller, &app, &name),
        Verb::Delete { name, purge, consent } => {
            if purge.is_permanent() || name.contains('@') {
                consent.confirm(&format!("permanently deleting {name} of {}", app.name), &name)?;
            }
            delete(&patient, &app, &name, purge)
        }
    }
}

fn decommission(context: &Context, controller: &Client, app: &App, name: &str) -> Result<()> {
    let volume = controller.call(&endpoints::VOLUME_DECOMMISSION, &[app.id.as_str(), name], &())?;
    if context.format == Format::Json {
        return term::json(&volume);
    }
    let app = controller.call(&endpoints::APP, &[app.id.as_str()], &())?;
    term::out(&format!("{} is unchanged; new jobs get {}", volume.id, app.volume_for(&volume.id)));
    term::note("`slipway restart` replaces all running jobs");
    Ok(())
}

/// The name that a volume has outside of its app.
pub(crate) fn full(app: &AppId, name: &str) -> Result<VolumeName> {
    let full = VolumeName::of_app(app, name).map_err(|error| ApiError::invalid("the volume's name", error.rule))?;
    Ok(full)
}

/// `NAME:/PATH` as people type it.
pub(crate) fn mount(app: &AppId, typed: &str) -> Result<VolumeMount> {
    let (name, path) = typed.split_once(':').ok_or_else(|| invalid(format!("{typed:?} is not NAME:PATH")))?;
    Ok(VolumeMount { volume: full(app, name)?, path: path.to_owned(), each_host: false })
}

/// `VOLUME@SNAPSHOT` as people type it.
fn split(typed: &str) -> Result<(&str, &str), ApiError> {
    typed
        .split_once('@')
        .ok_or_else(|| invalid(format!("{typed:?} is not VOLUME@SNAPSHOT; `slipway volume` lists snapshots")))
}

fn list(context: &Context, controller: &Client, app: &App) -> Result<()> {
    let found = controller.call_query(&endpoints::STORAGE, &[app.id.as_str()], &[("sizes", "1")], &())?;
    for host in &found.missing {
        term::note(&format!("{host} does not answer: its volumes are not listed"));
    }
    for volume in &found.lost {
        let name = volume.within(&app.id);
        term::note(&match app.volume_for(name) {
            successor if successor != name => format!(
                "volume {name} was lost, and jobs get {successor}; backups keep its last one until `slipway volume delete {name}`"
            ),
            _ => types::cell::lost_volume_message(name, "has lost its directory or its host"),
        });
    }
    for copy in &found.other_copies {
        let (name, host) =
            (copy.name.within(&app.id), copy.host.as_ref().map_or("another host", types::HostId::as_str));
        term::note(&format!(
            "warning: {host} has another copy of {name} ({0}), which no job uses and which may have newer data; \
             save its files from volumes/{1} in that host's data directory, and those of its snapshots from \
             volumes/.snapshots/{1}, and then delete both directories",
            copy.bytes.map_or_else(|| "of unknown size".to_owned(), format_size),
            copy.name
        ));
    }
    found.standbys.iter().flat_map(standby::describe).for_each(|line| term::note(&line));
    found.moves.iter().for_each(|record| term::note(&moves::progress(record)));
    if context.format == Format::Json {
        return term::json(&found);
    }
    if found.volumes.is_empty() && found.snapshots.is_empty() && found.missing.is_empty() && found.lost.is_empty() {
        term::note(&format!("{} has no volumes; `slipway volume create NAME` creates one", app.name));
    }
    let short = |name: &VolumeName| name.within(&app.id).to_owned();
    let blank = || "-".to_owned();
    // A volume is followed by its snapshots, which may outlive it.
    let mut rows: BTreeMap<(String, u64), Vec<String>> = BTreeMap::new();
    for volume in &found.volumes {
        let jobs: Vec<&str> = volume.jobs.iter().map(types::JobId::short).collect();
        let size = volume.bytes.map_or_else(blank, format_size);
        let host = volume.host.as_ref().map_or_else(blank, ToString::to_string);
        let name = short(&volume.name);
        rows.insert((name.clone(), 0), vec![name, size, blank(), host, jobs.join(" ")]);
    }
    for one in &found.snapshots {
        let name = short(&one.volume);
        let age = term::age(one.created_ms);
        let row = vec![format!("{name}@{}", one.name), format_size(one.bytes), age, blank(), String::new()];
        rows.insert((name, one.created_ms), row);
    }
    term::table(&["VOLUME", "SIZE", "AGE", "HOST", "JOBS"], &rows.into_values().collect::<Vec<_>>());
    Ok(())
}

/// Follow a copy to its end, and say how far it is.
fn follow(lines: impl Iterator<Item = Result<VolumeProgress, rpc::CallError>>) -> Result<VolumeProgress> {
    for line in lines {
        match line? {
            VolumeProgress::Copied { bytes, entries } => {
                term::note(&format!("  {} copied, {entries} names", format_size(bytes)));
            }
            last => return Ok(last),
        }
    }
    bail!(
        Fault::Unavailable
            .error("the connection ended before the copy was done")
            .hint("`slipway volume` lists the volumes")
    )
}

/// Returns the snapshot that has the contents which were replaced.
fn create(controller: &Client, app: &App, name: &str, new: &NewAppVolume) -> Result<Option<SnapshotName>> {
    match follow(controller.lines(&endpoints::VOLUME_CREATE, &[app.id.as_str(), name], &[], new)?)? {
        VolumeProgress::Volume(volume) => Ok(volume.previous),
        _ => Ok(None),
    }
}

fn snapshot_of(
    context: &Context,
    controller: &Client,
    app: &App,
    name: &str,
    snapshot: Option<SnapshotName>,
) -> Result<()> {
    let new = NewSnapshot { name: snapshot };
    let lines = controller.lines(&endpoints::SNAPSHOT_CREATE, &[app.id.as_str(), name], &[], &new)?;
    let VolumeProgress::Snapshot(made) = follow(lines)? else {
        bail!(Fault::Internal.error("the host returned an unexpected result"));
    };
    if context.format == Format::Json {
        return term::json(&made);
    }
    term::out(&format!(
        "Created snapshot {name}@{}, {}; its jobs were paused for {} ms",
        made.name,
        format_size(made.bytes),
        made.still_ms
    ));
    term::note(&format!(
        "next: slipway volume create NAME --from {name}@{0}, or slipway volume restore {name}@{0}",
        made.name
    ));
    Ok(())
}

fn delete(controller: &Client, app: &App, typed: &str, purge: crate::data::trash::Purge) -> Result<()> {
    if typed.contains('@') {
        let (volume, snapshot) = split(typed)?;
        controller.call(&endpoints::SNAPSHOT_DELETE, &[app.id.as_str(), volume, snapshot], &())?;
    } else {
        controller.call_query(&endpoints::VOLUME_DELETE, &[app.id.as_str(), typed], purge.query(), &())?;
    }
    term::out(&format!("Deleted {typed}"));
    purge.explain(controller, |entry| entry.name == format!("{}/{typed}", app.name));
    Ok(())
}

/// The value of `--copy` as `JOB:PATH`. It defaults to the only job of the process type, and to the mount path.
fn job_and_path(controller: &Client, app: &App, kind: &ProcessType, typed: &str, mount_path: &str) -> Result<String> {
    let (job, path) = typed.split_once(':').unwrap_or((typed, mount_path));
    if !job.is_empty() {
        return Ok(format!("{job}:{path}"));
    }
    let mut jobs = controller.call_query(&endpoints::JOBS, &[app.id.as_str()], &[("ended", "no")], &())?;
    jobs.retain(|job| job.process_type == *kind && job.state == "up");
    let [job] = jobs.as_slice() else {
        let error =
            Fault::Validation.error(format!("{kind} has {} jobs up, and --copy takes the files of one", jobs.len()));
        bail!(error.hint(format!("name it with `--copy JOB`; `slipway ps -A --app {}` lists them", app.name)));
    };
    Ok(format!("{}:{path}", job.id))
}

/// A job of the type that is up. Only a note depends on it, so errors give none.
fn running_job(controller: &Client, app: &App, kind: &ProcessType) -> Option<endpoints::Job> {
    let jobs = controller.call_query(&endpoints::JOBS, &[app.id.as_str()], &[("ended", "no")], &()).ok()?;
    jobs.into_iter().find(|job| job.process_type == *kind && job.state == "up")
}

/// The command that brings a type's volumes to the host of a job, if they are on another. Only that host has the job's files.
fn move_to_job(
    context: &Context,
    controller: &Client,
    app: &App,
    kind: &ProcessType,
    job: &endpoints::Job,
) -> Result<Option<String>> {
    let Some(host) = &job.host_id else { return Ok(None) };
    let app = controller.call(&endpoints::APP, &[app.id.as_str()], &())?;
    let release = context.release(controller, &app)?;
    let mounts = release.iter().filter_map(|release| release.processes.get(kind)).flat_map(|spec| &spec.volumes);
    let mounted = Vec::from_iter(mounts.filter(|one| !one.each_host).filter_map(|one| one.name.as_deref()));
    let volumes = controller.call(&endpoints::STORAGE, &[app.id.as_str()], &())?.volumes;
    let elsewhere = volumes.iter().filter(|one| one.host.as_ref().is_some_and(|other| other != host));
    let name = elsewhere.map(|one| one.name.within(&app.id)).find(|name| mounted.iter().any(|one| one == name));
    Ok(name.map(|name| format!("slipway volume move {name} --host {host} --app {}", app.name)))
}

/// Refuse to copy the files of a job, given as `JOB:PATH`, into a volume that no job could mount beside the type's others.
fn check_beside_job(context: &Context, controller: &Client, app: &App, kind: &ProcessType, source: &str) -> Result<()> {
    let job = source.split_once(':').map_or(source, |(job, _)| job);
    // The request for the volume reports a job that does not exist.
    let Ok(job) = controller.call(&endpoints::JOB, &[app.id.as_str(), job], &()) else { return Ok(()) };
    let Some(command) = move_to_job(context, controller, app, kind, &job)? else { return Ok(()) };
    let text =
        format!("the files are on another host than the volumes of {kind}, and a job mounts only volumes of one host");
    bail!(Fault::VolumeElsewhere.error(text).hint(format!("nothing was changed; first run `{command}`")))
}

/// The note for a volume that has hidden a directory of the previous job.
fn offer_to_copy(
    context: &Context,
    controller: &Client,
    app: &App,
    job: &endpoints::Job,
    (name, path): (&str, &str),
) -> String {
    let kind = &job.process_type;
    let first = move_to_job(context, controller, app, kind, job).ok().flatten();
    let first = first.map(|command| format!("{command} && ")).unwrap_or_default();
    let (source, aside) =
        (quoted(&[format!("{}:{path}", job.id.short())]), quoted(&[format!("{}-old", normal_path(path))]));
    format!(
        "any files that the previous job wrote to {path} were not copied; to get them within 10 minutes: \
         `{first}slipway volume attach {name}-old {kind} {aside} --copy {source} --app {}`",
        app.name
    )
}

fn attach(
    context: &Context,
    controller: &Client,
    app: &App,
    options: &DeployOptions,
    name: &str,
    kind: &ProcessType,
    path: String,
) -> Result<()> {
    full(&app.id, name)?;
    let volumes = controller.call(&endpoints::STORAGE, &[app.id.as_str()], &())?.volumes;
    let host_of = |name: &str| volumes.iter().find(|one| one.name.within(&app.id) == name)?.host.as_ref();
    release::change(context, controller, app, options, &format!("attach {name} to {kind} at {path}"), |new| {
        add_mount(new, app, (name, kind, &path))?;
        let Some(host) = host_of(name) else { return Ok(()) };
        for other in release::process(new, kind)?
            .volumes
            .iter()
            .filter(|one| !one.each_host)
            .filter_map(|one| one.name.as_deref())
        {
            if let Some(other_host) = host_of(other).filter(|other_host| *other_host != host) {
                let text = types::cell::split_volumes_message((other, other_host), (name, host));
                return Err(Fault::VolumeElsewhere
                    .error(text)
                    .hint("nothing was changed; attach it again after that move"));
            }
        }
        Ok(())
    })
}

fn add_mount(
    new: &mut endpoints::NewRelease,
    app: &App,
    (name, kind, path): (&str, &ProcessType, &str),
) -> Result<(), types::ApiError> {
    let is_at_path = |volume: &ProcessVolume| normal_path(&volume.path) == normal_path(path);
    let process = release::process(new, kind)?;
    let wanted = ProcessVolume { path: path.to_owned(), name: Some(name.to_owned()), each_host: false };
    if let Some(other) = process.volumes.iter().find(|volume| is_at_path(volume) && volume.name != wanted.name) {
        let hint = match &other.name {
            Some(other) => format!("first run `slipway volume detach {other} {kind} --app {}`", app.name),
            None => "choose another path, or remove that volume with `slipway releases update FILE`".to_owned(),
        };
        let other = other.name.as_deref().unwrap_or("another volume");
        return Err(Fault::Conflict.error(format!("{kind} has {other} at {path} already")).hint(hint));
    }
    if !process.volumes.iter().any(is_at_path) {
        process.volumes.push(wanted);
    }
    Ok(())
}

fn detach(
    context: &Context,
    controller: &Client,
    app: &App,
    options: &DeployOptions,
    name: &str,
    kind: &ProcessType,
) -> Result<()> {
    release::change(context, controller, app, options, &format!("detach {name} from {kind}"), |new| {
        let process = release::process(new, kind)?;
        let before = process.volumes.len();
        process.volumes.retain(|volume| volume.name.as_deref() != Some(name));
        if process.volumes.len() == before {
            return Err(ApiError::not_found("volume", name).hint(format!("{kind} has none of that name")));
        }
        Ok(())
    })
}
