//! Administration of a running store, through its client API.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use cli::support::output_file;
use cli::support::term::{self, Format};
use cli::{Context, Exit};
use rpc::remote::Remote;
use rpc::{CallError, Client};
use store_client::maintenance::{self, MemberInfo, StatusReply};
use types::Fault;
use types::units::format_size;

use crate::host_config::HostConfig as _;

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Show each member's role, revision and size
    Status(Endpoint),
    /// List, remove or promote members
    Members {
        #[command(subcommand)]
        change: Option<Change>,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Save a snapshot of the running store
    Snapshot {
        /// Output file; a symlink is followed, and a FIFO or device is written to
        file: PathBuf,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Create the data directory of a new single-member cluster from a snapshot
    Restore {
        /// Snapshot file
        file: PathBuf,
        /// Data directory; must be missing or empty
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Member name
        #[arg(long, value_name = "NAME")]
        name: String,
    },
    /// Discard the history before a revision
    Compact {
        /// Oldest revision to keep [default: the current one]
        revision: Option<u64>,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Transfer leadership to another member
    MoveLeader {
        /// Member name or id [default: the most up-to-date member]
        member: Option<String>,
        #[command(flatten)]
        endpoint: Endpoint,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum Change {
    /// Remove a member permanently
    Remove {
        /// Member name or id
        member: String,
    },
    /// Promote a learner to a voter
    Promote {
        /// Member name or id
        member: String,
    },
}

/// Selects the store.
#[derive(Debug, Args)]
pub(super) struct Endpoint {
    /// Member URLs, e.g. http://127.0.0.1:2379 [default: this host's store]
    #[arg(long, global = true, env = "SLIPWAY_STORE", value_name = "URL[,URL]")]
    endpoint: Option<String>,
}

impl Endpoint {
    fn client(&self, context: &Context) -> Result<Client> {
        let client = match &self.endpoint {
            Some(text) => Client::remote(&answering(Remote::parse(text)?)?),
            None => Client::socket(&api::paths::store_socket(&context.host_config()?.run_dir)),
        };
        Ok(client.timeout(Some(Duration::from_secs(30))))
    }

    /// The connection settings for members on other hosts: the certificates and password of the named endpoint.
    fn remote(&self, context: &Context) -> Result<Option<Remote>> {
        match &self.endpoint {
            Some(text) => Ok(Some(Remote::parse(text)?)),
            None => match &context.host_config()?.store {
                Some(url) => Ok(Some(consensus::external::Etcd::parse(url)?.remote().clone())),
                None => Ok(None),
            },
        }
    }
}

/// Timeout for one member's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The same addresses, beginning with one that answers: a member that hangs still accepts connections.
fn answering(remote: Remote) -> Result<Remote> {
    let client = Client::remote(&remote).timeout(Some(RESPONSE_TIMEOUT));
    let mut last = None;
    for _ in 0..remote.count() {
        match maintenance::status(&client) {
            Ok(_) | Err(CallError::Refused(_)) => return Ok(remote),
            Err(error) => last = Some(error),
        }
        remote.give_up_current();
    }
    let error = last.map_or_else(|| Fault::Validation.error("no address").into(), anyhow::Error::from);
    Err(error.context(format!("reach the store at {}", remote.addresses())))
}

pub(super) fn run(context: &Context, verb: Verb) -> Result<ExitCode> {
    match verb {
        Verb::Status(endpoint) => status(context, &endpoint)?,
        Verb::Members { change, endpoint } => members(context, change, &endpoint)?,
        Verb::Snapshot { file, endpoint } => snapshot(&file, &endpoint.client(context)?)?,
        Verb::Restore { file, data_dir, name } => restore(&file, &data_dir, &name)?,
        Verb::Compact { revision, endpoint } => compact(revision, &endpoint.client(context)?)?,
        Verb::MoveLeader { member, endpoint } => move_leader(member.as_deref(), &endpoint.client(context)?)?,
    }
    Ok(Exit::Success.into())
}

/// A member's own status, or the reason why it is unavailable.
fn member_status(member: &MemberInfo, own: &Client, others: Option<&Remote>) -> Result<StatusReply, String> {
    let reached = match member.client_urls.iter().find(|url| url.starts_with("http")).zip(others) {
        Some((url, others)) => Client::remote(&others.elsewhere(url).ok_or_else(|| format!("not reached by {url}"))?),
        None => own.clone(),
    };
    let reply = maintenance::status(&reached.timeout(Some(Duration::from_secs(3)))).map_err(|error| match error {
        CallError::Connect { .. } => "unreachable".to_owned(),
        other => other.to_string(),
    })?;
    if reply.header.member_id == member.id {
        Ok(reply)
    } else {
        Err("another member responds at its address".to_owned())
    }
}

fn status(context: &Context, endpoint: &Endpoint) -> Result<()> {
    let client = endpoint.client(context)?;
    let members = maintenance::members(&client)?.members;
    let others = endpoint.remote(context)?.filter(|_| members.len() > 1);
    let all: Vec<(MemberInfo, Result<StatusReply, String>)> =
        members.iter().map(|member| (member.clone(), member_status(member, &client, others.as_ref()))).collect();
    if context.format == Format::Json {
        let row = |(member, status): &(MemberInfo, Result<StatusReply, String>)| match status {
            Ok(status) => serde_json::json!({ "member": member, "status": status }),
            Err(why) => serde_json::json!({ "member": member, "error": why }),
        };
        return term::json(&all.iter().map(row).collect::<Vec<_>>());
    }
    let rows: Vec<Vec<String>> = all.iter().map(|(member, status)| row(member, status)).collect();
    term::table(&["NAME", "ID", "ROLE", "REVISION", "APPLIED", "DATA", "DISK", "NOTES"], &rows);
    if !all.iter().any(|(_, status)| status.as_ref().is_ok_and(|status| status.leader.0 != 0)) {
        let voters = members.iter().filter(|member| !member.is_learner).count();
        bail!(Fault::StoreNoQuorum.error(format!(
            "the store has no leader, and takes no writes: that needs {} of its {voters} voters",
            voters / 2 + 1
        )));
    }
    Ok(())
}

fn row(member: &MemberInfo, status: &Result<StatusReply, String>) -> Vec<String> {
    let name = if member.name.is_empty() { "-".to_owned() } else { member.name.clone() };
    let id = format!("{:016x}", member.id.0);
    match status {
        Err(why) => {
            let blank = || "-".to_owned();
            vec![name, id, "gone".to_owned(), blank(), blank(), blank(), blank(), why.clone()]
        }
        Ok(status) => {
            let role = match (status.leader == member.id, member.is_learner) {
                (true, _) => "leader",
                (_, true) => "learner",
                _ => "follower",
            };
            let size = |number: store_client::wire::Int| format_size(u64::try_from(number.0).unwrap_or(0));
            vec![
                name,
                id,
                role.to_owned(),
                status.header.revision.0.to_string(),
                status.raft_applied_index.0.to_string(),
                size(status.db_size_in_use),
                size(status.db_size),
                status.errors.join(", "),
            ]
        }
    }
}

/// The member that a name or an id means.
fn named(client: &Client, text: &str) -> Result<MemberInfo> {
    let members = maintenance::members(client)?.members;
    let id = u64::from_str_radix(text, 16).ok();
    let found = members
        .iter()
        .find(|member| member.name == text)
        .or_else(|| members.iter().find(|member| Some(member.id.0.cast_unsigned()) == id));
    match found {
        Some(member) => Ok(member.clone()),
        None => bail!(
            Fault::NotFound.error(format!("the store has no member {text}")).hint("`slipway store members` lists them")
        ),
    }
}

fn members(context: &Context, change: Option<Change>, endpoint: &Endpoint) -> Result<()> {
    let client = endpoint.client(context)?;
    let left = match change {
        None => maintenance::members(&client)?.members,
        Some(Change::Remove { member }) => maintenance::remove(&client, named(&client, &member)?.id)?.members,
        Some(Change::Promote { member }) => maintenance::promote(&client, named(&client, &member)?.id)?.members,
    };
    if context.format == Format::Json {
        return term::json(&left);
    }
    let row = |member: &MemberInfo| {
        let votes = if member.is_learner { "learner" } else { "voter" };
        vec![
            member.name.clone(),
            format!("{:016x}", member.id.0),
            votes.to_owned(),
            member.peer_urls.join(" "),
            member.client_urls.join(" "),
        ]
    };
    term::table(&["NAME", "ID", "ROLE", "PEERS", "CLIENTS"], &left.iter().map(row).collect::<Vec<_>>());
    Ok(())
}

fn snapshot(file: &Path, client: &Client) -> Result<()> {
    let bytes = match output_file::regular_target(file)? {
        Some(target) => replace_with_snapshot(&target, client)?,
        // A stream cannot be read back; `restore` verifies the snapshot.
        None => output_file::write(file, |out| copy_snapshot(out, file, client))?,
    };
    term::note(&format!("{} written to {}", format_size(bytes), file.display()));
    Ok(())
}

/// Replaces a regular file once the snapshot is complete and verified. Returns its size.
fn replace_with_snapshot(file: &Path, client: &Client) -> Result<u64> {
    let Some(name) = file.file_name() else {
        bail!(Fault::Validation.error(format!("{} is not a file name", file.display())))
    };
    let new = file.with_file_name(format!(".{}.{:x}.new", name.display(), os::entropy::seed()));
    let taken = take_snapshot(&new, client).and_then(|bytes| {
        std::fs::rename(&new, file).with_context(|| format!("write {}", file.display()))?;
        os::file::sync_entry(file)?;
        Ok(bytes)
    });
    taken.inspect_err(|_| drop(std::fs::remove_file(&new)))
}

fn copy_snapshot(mut out: &File, path: &Path, client: &Client) -> Result<u64> {
    let mut bytes = 0;
    for piece in maintenance::snapshot(client)? {
        let piece = piece?;
        out.write_all(&piece).with_context(|| format!("write {}", path.display()))?;
        bytes += piece.len() as u64;
    }
    Ok(bytes)
}

/// Writes a snapshot to a new file and verifies it. Returns its size.
fn take_snapshot(new: &Path, client: &Client) -> Result<u64> {
    // It contains the secrets of all apps.
    let open = File::options().write(true).create_new(true).mode(0o600).open(new);
    let out = open.with_context(|| format!("create {}", new.display()))?;
    let bytes = copy_snapshot(&out, new, client)?;
    out.sync_all().with_context(|| format!("write {}", new.display()))?;
    consensus::restore::check(new).context("verify the snapshot")?;
    Ok(bytes)
}

fn restore(file: &Path, data_dir: &Path, name: &str) -> Result<()> {
    let revision = consensus::restore::restore(file, data_dir, name)?;
    term::note(&format!("{} holds a new cluster of one member, at revision {revision}", data_dir.display()));
    term::note(&format!("next: slipway store --name {name} --data-dir {} ...", data_dir.display()));
    term::note("other members join by themselves when they are started with empty data directories");
    Ok(())
}

fn compact(revision: Option<u64>, client: &Client) -> Result<()> {
    let revision = match revision {
        Some(revision) => revision,
        None => u64::try_from(maintenance::status(client)?.header.revision.0).unwrap_or(0),
    };
    maintenance::compact(client, revision)?;
    term::note(&format!("discarded the history before revision {revision}"));
    Ok(())
}

fn move_leader(member: Option<&str>, client: &Client) -> Result<()> {
    let to = member.map(|member| named(client, member)).transpose()?;
    let before = maintenance::status(client)?.leader;
    if to.as_ref().is_some_and(|to| to.id == before) {
        term::note("that member is the leader already");
        return Ok(());
    }
    maintenance::move_leader(client, to.as_ref().map(|member| member.id))?;
    let after = os::clock::wait_for(RESPONSE_TIMEOUT, || {
        let leader = maintenance::status(client).ok()?.leader;
        (leader.0 != 0 && leader != before).then_some(leader)
    });
    let Some(leader) = after else {
        bail!(
            Fault::Unavailable.error("leadership was not transferred: an unreachable member cannot become the leader")
        )
    };
    let members = maintenance::members(client)?.members;
    let name = members.into_iter().find(|member| member.id == leader).map_or_else(String::new, |member| member.name);
    term::note(&format!("{name} is the leader"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileTypeExt as _;

    use super::*;

    #[test]
    fn snapshot_is_written_through_a_symlink_and_into_a_fifo() {
        let dir = testkit::TempDir::new("snapshot");
        let path = |name: &str| dir.path().join(name);
        let replica = consensus::Replica::open(consensus::Options::new(&path("data"), "one")).unwrap();
        let _socket = replica.serve(&path("store.sock")).unwrap();
        let client = Client::socket(&path("store.sock"));

        std::os::unix::fs::symlink("real", path("link")).unwrap();
        snapshot(&path("link"), &client).unwrap();
        assert!(path("link").is_symlink());
        consensus::restore::check(&path("real")).unwrap();

        let fifo = path("fifo");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let reader = os::thread::spawn("reader", move || std::fs::read(fifo).unwrap()).unwrap();
        snapshot(&path("fifo"), &client).unwrap();
        assert!(std::fs::symlink_metadata(path("fifo")).unwrap().file_type().is_fifo());
        std::fs::write(path("copy"), reader.join().unwrap()).unwrap();
        consensus::restore::check(&path("copy")).unwrap();
        replica.close();
    }
}
