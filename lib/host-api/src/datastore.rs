//! The store tables of datastores, and the member API: the socket through which a member reaches the platform via its
//! host.
//!
//! No call names a datastore or a slot. The host identifies the calling job from the socket's peer credentials.

use std::time::Duration;

use data_encoding::HEXLOWER;
use host_types::datastore::{ClusterState, Datastore, Login, Member, Report, View};
use host_types::{Digest, ProcessType};
use rpc::endpoint::{Endpoint, Lines, Raw};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use store_client::table::Table;
use store_client::{Record, StoreClient, StoreError};

use crate::discovery::ServiceRecord;

/// One prefix for three tables, so that one watch has them at one revision.
const LIVE: &str = "datastores/live/";

/// The desired state, by app id and [`WANTED_ID`].
pub const WANTED: Table<Datastore> = Table::new(LIVE);
/// See [`WANTED`].
pub const WANTED_ID: &str = "wanted";
/// The agreed roles, by app id and [`STATE_ID`].
pub const STATES: Table<ClusterState> = Table::new(LIVE);
/// See [`STATES`].
pub const STATE_ID: &str = "state";
/// The live members, by app id and slot, each under its own lease.
pub const LIVE_MEMBERS: Table<LiveMember> = Table::new(LIVE);
/// The blobs of archives, by app id and name.
pub const ARCHIVE: Table<Digest> = Table::new("datastores/archive/");

/// The time after its last heartbeat at which a member counts as unreachable.
pub const LEASE_TTL: Duration = Duration::from_secs(3);

/// The largest object of an archive: a segment of the log that does not compress.
pub const OBJECT_BYTES_MAX: u64 = 20 << 20;

/// The `data` of the record of a datastore's service while it has a leader, which is the primary.
pub const PRIMARY: &str = "primary";

/// The process type of a drill's job, which has no network and may only read its datastore's view and archive.
pub const DRILL: &str = "drill";
/// The variable of a drill's job with the URL of its datastore's own bucket, from which the host reads for it.
pub const DRILL_BUCKET: &str = "DRILL_BUCKET";

/// Where members answer `/ready` and `/metrics`.
pub const STATUS_PORT: u16 = 9187;
/// The port on which a member of Redis or MySQL gives the others a copy of its data, and its log.
pub const PEER_PORT: u16 = 9188;
/// The port on which the Redis servers of a datastore reach one another.
pub const REDIS_REPLICATION_PORT: u16 = 6380;

/// Send a heartbeat: renew or acquire the lease, and publish the member's report.
pub const BEAT: Endpoint<Beat, LeaseRenewal> = Endpoint::put("/member");
/// Get the datastore's current view.
pub const VIEW: Endpoint<(), View> = Endpoint::get("/view");
/// Stream the view after each change. If the calling process dies, the lease of its run ends immediately.
pub const WATCH: Endpoint<(), Lines<View>> = Endpoint::get("/runs/:run/views");
/// Write the record, if it is unchanged and this run holds its lease. The next view shows whether it was.
pub const PROPOSE: Endpoint<Proposal, ()> = Endpoint::put("/state");
/// Issue a certificate for this public key and the datastore's names. `None` in a cluster without a CA.
pub const CERTIFY: Endpoint<String, Option<String>> = Endpoint::post("/certificate");
/// List the archive's objects whose names start with the query `name`. Here and in [`OBJECT`], the flag `parent`
/// selects the parent's archive.
pub const OBJECTS: Endpoint<(), Vec<String>> = Endpoint::get("/objects");
/// Read the object `name`.
pub const OBJECT: Endpoint<(), Raw> = Endpoint::get("/object");
/// Write the object `name`.
pub const OBJECT_PUT: Endpoint<Raw, ()> = Endpoint::put("/object");
/// Delete the object `name`.
pub const OBJECT_DELETE: Endpoint<(), ()> = Endpoint::delete("/object");

/// A member with its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveMember {
    /// The member.
    pub member: Member,
    /// See [`Beat::run`].
    pub run: u64,
    /// The lease.
    pub lease: i64,
}

/// A heartbeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Beat {
    /// A random number that the process has chosen at its start.
    pub run: u64,
    /// The member's status.
    pub report: Report,
}

/// The response to a heartbeat: the lease is valid for another [`LEASE_TTL`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LeaseRenewal {
    /// The lease's id.
    pub lease: i64,
    /// A revision at which the member held its slot under this lease.
    pub revision: u64,
}

/// A new record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Proposal {
    /// See [`Beat::run`].
    pub run: u64,
    /// The revision of the record that it replaces.
    pub revision: u64,
    /// The record.
    pub state: ClusterState,
}

/// The key prefix of a datastore's live rows.
#[must_use]
pub fn prefix(app: &str) -> String {
    WANTED.key(&[app, ""])
}

/// Assemble a datastore's view from its records; `None` if it has no desired state.
///
/// # Errors
/// If a record cannot be decoded.
pub fn view_of<'a>(records: impl IntoIterator<Item = &'a Record>, revision: u64) -> Result<Option<View>, StoreError> {
    let (mut wanted, mut state, mut state_revision, mut members) = (None, None, 0, Vec::new());
    for record in records {
        match record.key.rsplit('/').next() {
            Some(WANTED_ID) => wanted = Some(WANTED.decode(record)?),
            Some(STATE_ID) => (state, state_revision) = (Some(STATES.decode(record)?.value), record.revision),
            _ => members.push(LIVE_MEMBERS.decode(record)?.value.member),
        }
    }
    Ok(wanted.map(|row| {
        let wanted = row.value;
        let by_seat = members.into_iter().map(|member| (member.report.id.seat, member));
        let members = by_seat.filter(|(seat, _)| wanted.seats.contains_key(seat)).collect();
        View { revision, wanted, wanted_revision: row.revision, state, state_revision, members }
    }))
}

/// One datastore.
///
/// # Errors
/// See [`StoreError`].
pub fn view(store: &StoreClient, app: &str) -> Result<Option<View>, StoreError> {
    let (records, revision) = store.select(&prefix(app), |record| Ok(Some(record)))?;
    view_of(&records, revision)
}

/// The views of all datastores.
///
/// # Errors
/// See [`StoreError`].
pub fn views(store: &StoreClient) -> Result<Vec<View>, StoreError> {
    let (records, revision) = store.select(LIVE, |record| Ok(Some(record)))?;
    let each = records.chunk_by(|one, next| one.key.split('/').nth(2) == next.key.split('/').nth(2));
    each.filter_map(|records| view_of(records, revision).transpose()).collect()
}

/// A service record with no leader. Without a record, the oldest instance would lead.
#[must_use]
pub fn leaderless() -> ServiceRecord {
    ServiceRecord { leader: "nobody".parse().ok(), ..ServiceRecord::default() }
}

/// The slot number of a member's process type.
#[must_use]
pub fn slot_of(process_type: &ProcessType) -> Option<u8> {
    process_type.as_str().strip_prefix('m')?.parse().ok()
}

/// The password of a user of a datastore. Controller and members both have the secret, so a new login needs no new release.
#[must_use]
pub fn password(secret: &str, user: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(format!("{user}:{secret}"))[..20])
}

/// The user and the password of the read-only login that accompanies a login of PostgreSQL.
#[must_use]
pub fn reader(secret: &str, number: u32) -> (String, String) {
    let user = format!("r{number}");
    let password = password(secret, &user);
    (user, password)
}

/// The password of an additional login.
#[must_use]
pub fn login_password(secret: &str, name: &str, login: &Login) -> String {
    password(secret, &format!("{name}/{}", login.salt))
}

/// The user and the password of a login.
#[must_use]
pub fn login(secret: &str, number: u32) -> (String, String) {
    let user = format!("u{number}");
    let password = password(secret, &user);
    (user, password)
}
