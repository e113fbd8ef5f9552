//! The archives that hosts store for members: at the destination of scheduled backups, and otherwise in the blob store.
//!
//! Reads try the blob store first and then the destination, so they find an object that is being moved. A drill sees only the
//! destination, and cannot write.

use std::collections::BTreeSet;
use std::io::Read as _;

use api::datastore::OBJECT_BYTES_MAX;
use pg_appliance_core::lineage;
use rpc_server::serve::{Call, Exchange};
use types::{ApiError, AppId, Code};

use super::blob_archive::{BlobArchive, broken};
use super::destination::{self, Remote, failed};
use super::{MemberApi, not_a_member};

const NAME_BYTES_MAX: usize = 160;

/// The object that a request names, or the prefix of those that it lists.
struct Target<'a> {
    app: AppId,
    name: &'a str,
    is_drill: bool,
    remote: Option<Remote>,
}

impl<'a> Target<'a> {
    fn of(member_api: &MemberApi, call: &'a Call) -> Result<Target<'a>, ApiError> {
        let (view, drill) = member_api.reader(call)?;
        let is_read = *call.method() == http1::Method::Get;
        let is_valid = |name: &&str| name.len() <= NAME_BYTES_MAX && bucket::is_valid_name(&format!("{name}x"));
        let name =
            call.query("name").filter(is_valid).ok_or_else(|| ApiError::invalid("name", "is missing or invalid"))?;
        if !is_read && (drill.is_some() || call.flag("parent") || !lineage::is_within(view.wanted.history, name)) {
            return Err(ApiError::new(
                Code::Forbidden,
                "only a member can write, and only to its datastore's own history",
            ));
        }
        let app = if call.flag("parent") { view.wanted.parent.ok_or_else(not_a_member)? } else { view.wanted.app };
        let remote =
            destination::remote(member_api, &app, drill.as_ref())?.filter(|remote| is_read || remote.is_writable);
        Ok(Target { app, name, is_drill: drill.is_some(), remote })
    }

    fn blobs(&'a self, member_api: &'a MemberApi) -> BlobArchive<'a> {
        BlobArchive { store: &member_api.store, run_dir: &member_api.run_dir, app: self.app.as_str() }
    }

    /// The bucket, and the name in it.
    fn remote(&self) -> Option<(&bucket::Bucket, String)> {
        self.remote.as_ref().map(|remote| (&*remote.bucket, format!("{}{}", remote.folder, self.name)))
    }
}

pub(super) fn list(member_api: &MemberApi, call: &Call) -> Result<Vec<String>, ApiError> {
    let target = Target::of(member_api, call)?;
    let mut names = BTreeSet::new();
    if !target.is_drill {
        names.extend(target.blobs(member_api).list(target.name)?);
    }
    if let Some((bucket, prefix)) = target.remote() {
        let folder = &prefix[..prefix.len() - target.name.len()];
        let objects = bucket.list(&prefix).map_err(failed)?;
        names.extend(objects.iter().filter_map(|object| object.name.strip_prefix(folder)).map(str::to_owned));
    }
    Ok(names.into_iter().collect())
}

pub(super) fn get(member_api: &MemberApi, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let target = Target::of(member_api, call)?;
    let mut content = crate::archive::buffer();
    let mut is_found = !target.is_drill && target.blobs(member_api).read(target.name, &mut content)?;
    if let Some((bucket, name)) = target.remote().filter(|_| !is_found) {
        is_found = bucket.read(&name, 0..OBJECT_BYTES_MAX, &mut content).map_err(failed)?;
    }
    if !is_found {
        return Err(ApiError::new(Code::NotFound, format!("{} is not in the archive", target.name)));
    }
    exchange.copy("application/octet-stream", content.len() as u64, &mut &content[..]).map_err(broken)
}

pub(super) fn put(member_api: &MemberApi, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let target = Target::of(member_api, call)?;
    let mut content = crate::archive::buffer();
    if exchange.body().take(OBJECT_BYTES_MAX).read_to_end(&mut content).map_err(broken)? as u64 == OBJECT_BYTES_MAX {
        return Err(ApiError::new(Code::OverLimit, "the object is too large"));
    }
    match target.remote() {
        Some((bucket, name)) => bucket.put(&name, &content).map_err(failed)?,
        None => target.blobs(member_api).put(target.name, &content)?,
    }
    exchange.json(200, &())
}

pub(super) fn delete(member_api: &MemberApi, call: &Call) -> Result<(), ApiError> {
    let target = Target::of(member_api, call)?;
    target.blobs(member_api).remove(target.name)?;
    target.remote().map_or(Ok(()), |(bucket, name)| bucket.remove(&name).map_err(failed))
}
