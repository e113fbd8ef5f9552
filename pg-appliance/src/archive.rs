//! A datastore's backups and log: named objects, compressed and encrypted before they leave the member.
//!
//! ```text
//! object = AES-256-GCM(LZ4(content), length: u32 LE) tag nonce      its name is authenticated with it
//! ```
//! The names are in [`pg_appliance_core::archive`] and [`pg_appliance_core::lineage`].

use std::io::{self, Read, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use api::datastore::{OBJECT, OBJECT_BYTES_MAX, OBJECT_DELETE, OBJECT_PUT, OBJECTS, VIEW};
use api::keyring::Confidential;
use bucket::Bucket;
use pg_appliance_core::archive::{BACKUPS, Backup, expired};
use pg_appliance_core::lineage::{self, Lineage};
use pg_appliance_core::packing;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use rpc::Client;
use rpc::client::Body;
use rpc::endpoint::percent_encode;
use types::datastore::View;

use crate::error::{Error, Result, Tried as _};
use crate::limits::{PART_BYTES, WATCHDOG};
use crate::site::Site;

pub(crate) mod source;

/// The location and key of an archive.
#[derive(Clone, Debug)]
pub struct ArchiveLocation {
    /// The bucket URL. Without one, the host stores the archive.
    pub url: Option<Confidential>,
    /// The encryption key.
    pub key: Confidential,
}

/// Selects one of a member's two archives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// The archive of the member's own datastore.
    Own,
    /// The archive that its datastore was forked from.
    Parent,
}

/// One history's folder of an open archive.
#[derive(Debug)]
pub struct Archive {
    whose: Whose,
    history: u64,
    member_api: Client,
    bucket: Option<Bucket>,
    key: LessSafeKey,
}

/// A buffer for one object. It is large enough that the allocator returns it to the kernel, which backs only touched
/// pages.
pub(crate) fn buffer() -> Vec<u8> {
    Vec::with_capacity(33 << 20)
}

fn seal(key: &LessSafeKey, name: &str, content: &[u8]) -> Vec<u8> {
    let (mut sealed, mut nonce) = (buffer(), [0; NONCE_LEN]);
    packing::pack(content, &mut sealed);
    sealed.extend(u32::try_from(content.len()).expect("objects are small").to_le_bytes());
    os::entropy::fill(&mut nonce);
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(name), &mut sealed)
        .expect("objects are small");
    sealed.extend(nonce);
    sealed
}

fn unseal(key: &LessSafeKey, name: &str, sealed: &mut [u8], content: &mut Vec<u8>) -> Option<()> {
    let (sealed, nonce) = sealed.split_last_chunk_mut()?;
    let (packed, length) =
        key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), sealed).ok()?.split_last_chunk()?;
    packing::unpack(packed, (u32::from_le_bytes(*length) as usize).min(PART_BYTES), content)
}

fn key_of(text: &str) -> LessSafeKey {
    LessSafeKey::new(
        UnboundKey::new(&AES_256_GCM, digest(&SHA256, text.as_bytes()).as_ref()).expect("both have 256 bits"),
    )
}

/// The history to which a datastore writes.
pub(crate) fn own(site: &Site, view: &View) -> Result<Archive> {
    Archive::open(site, Whose::Own, view.wanted.history)
}

impl Archive {
    pub(crate) fn open(site: &Site, whose: Whose, history: u64) -> Result<Archive> {
        let location = if whose == Whose::Own { &site.options.archive } else { &site.options.parent };
        let bucket = location.url.as_ref().map(|url| Bucket::open(&url.0, "")).transpose()?;
        Ok(Archive {
            whose,
            history,
            member_api: site.member_api().patience(WATCHDOG),
            bucket,
            key: key_of(&location.key.0),
        })
    }

    /// The flags by which `slipway member log` opens the same history.
    pub(crate) fn flags(&self) -> String {
        format!("--history {}{}", self.history, if self.whose == Whose::Parent { " --parent" } else { "" })
    }

    /// An object's name within the whole archive.
    fn full(&self, name: &str) -> String {
        lineage::folder(self.history) + name
    }

    fn ask<Q, R>(&self, endpoint: &rpc::Endpoint<Q, R>, name: &str, body: &[u8]) -> Result<impl Read + use<Q, R>> {
        let path = format!("{}?name={}&parent={}", endpoint.path, percent_encode(name), self.whose == Whose::Parent);
        let body = if body.is_empty() { Body::None } else { Body::Bytes(body) };
        Ok(self.member_api.request(&endpoint.method, &path, &[], body)?)
    }

    /// The full names that start with `prefix`, with the times of their last writes if a bucket has them.
    fn objects(&self, prefix: &str) -> Result<Vec<(String, u64)>> {
        if let Some(bucket) = &self.bucket {
            return Ok(bucket.list(prefix)?.into_iter().map(|object| (object.name, object.written_ms)).collect());
        }
        let names: Vec<String> =
            serde_json::from_reader(io::BufReader::new(self.ask(&OBJECTS, prefix, &[])?)).tried("list the archive")?;
        Ok(names.into_iter().map(|name| (name, 0)).collect())
    }

    /// List the names that start with `prefix`.
    ///
    /// # Errors
    /// If the archive is unreachable. The same applies to the other methods.
    pub fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let folder = self.full("");
        let objects = self.objects(&self.full(prefix))?;
        Ok(objects.iter().filter_map(|(name, _)| name.strip_prefix(&folder)).map(str::to_owned).collect())
    }

    /// All histories of the archive.
    pub(crate) fn lineage(&self) -> Result<Lineage> {
        self.objects("").map(Lineage::of)
    }

    /// Record that an epoch belongs to this history.
    pub(crate) fn mark(&self, view: &View, epoch: u64) -> Result<()> {
        self.put(&lineage::mark(self.history, view.wanted.origin, epoch), &[])
    }

    /// Check that a bucket lets objects be written, read and deleted.
    pub(crate) fn probe(&self) -> Result<()> {
        Ok(self.bucket.as_ref().map_or(Ok(()), Bucket::probe)?)
    }

    /// Write an object of at most 16 MiB.
    pub fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        let name = self.full(name);
        let sealed = seal(&self.key, &name, content);
        match &self.bucket {
            Some(bucket) => Ok(bucket.put(&name, &sealed)?),
            None => self.ask(&OBJECT_PUT, &name, &sealed).map(drop),
        }
    }

    /// Read an object.
    pub fn get(&self, name: &str) -> Result<Vec<u8>> {
        let mut content = buffer();
        self.get_into(name, &mut buffer(), &mut content).map(|()| content)
    }

    fn get_into(&self, name: &str, sealed: &mut Vec<u8>, content: &mut Vec<u8>) -> Result<()> {
        let name = self.full(name);
        sealed.clear();
        match &self.bucket {
            Some(bucket) => drop(bucket.read(&name, 0..OBJECT_BYTES_MAX, sealed)?),
            None => drop(
                self.ask(&OBJECT, &name, &[])?.take(OBJECT_BYTES_MAX).read_to_end(sealed).tried("read the archive")?,
            ),
        }
        unseal(&self.key, &name, sealed, content).ok_or(Error::Object(name))
    }

    /// Remove an object, if it exists.
    pub fn remove(&self, name: &str) -> Result<()> {
        match &self.bucket {
            Some(bucket) => Ok(bucket.remove(&self.full(name))?),
            None => self.ask(&OBJECT_DELETE, &self.full(name), &[]).map(drop),
        }
    }

    /// The backups in the folder, the oldest first.
    pub fn backups(&self) -> Result<Vec<Backup>> {
        Ok(Backup::all(&self.list(BACKUPS)?))
    }

    /// Store the output of `write` as a backup, then remove this history's objects that are outside its retention.
    pub(crate) fn back_up(
        &self,
        site: &Site,
        epoch: u64,
        write: impl FnOnce(&mut dyn Write) -> Result<u64>,
    ) -> Result<Backup> {
        // A finishing backup would mistake the parts of an earlier, still running one for those of a failed one.
        let _alone = site.lock("backup")?;
        let backup = Backup { epoch, begun_ms: os::clock::wall().unix_millis(), ended_ms: 0, segment: 0, bytes: 0 };
        let mut parts = Parts { archive: self, backup, waiting: buffer() };
        let written = write(&mut parts).and_then(|segment| {
            crate::volume::check_epoch(&site.options.volume, epoch)?;
            parts.send()?;
            Ok(segment)
        });
        let segment = written.inspect_err(|_| {
            let _ = self.list(&backup.parts()).and_then(|names| names.iter().try_for_each(|name| self.remove(name)));
        })?;
        let backup = Backup { segment, ended_ms: os::clock::wall().unix_millis(), ..parts.backup };
        self.put(&backup.to_string(), &[])?;
        // The host adds the retention of the cluster's backups to this view.
        let keep_days = self.member_api.call(&VIEW, &[], &())?.wanted.keep_days;
        let horizon_ms = backup.ended_ms.saturating_sub(u64::from(keep_days) * 86_400_000);
        if let Some(own) = self.lineage()?.own(self.history, epoch) {
            expired(&own.names, horizon_ms).iter().try_for_each(|name| self.remove(name))?;
        }
        Ok(backup)
    }

    /// Stream a backup to `take`, prefetching the next part.
    pub fn read(&self, backup: &Backup, take: impl FnOnce(&mut dyn Read) -> Result<()>) -> Result<()> {
        // The name holds the backup's length, and only decryption authenticates the name.
        self.get(&backup.to_string())?;
        let ((filled, full), (emptied, empty)) = (sync_channel(1), sync_channel(2));
        std::thread::scope(|scope| {
            let fetch = move || {
                let mut sealed = buffer();
                for (number, mut part) in
                    (0..backup.bytes.div_ceil(PART_BYTES as u64)).zip([buffer()].into_iter().chain(empty))
                {
                    let got = self.get_into(&format!("{}{number}", backup.parts()), &mut sealed, &mut part);
                    let _ = filled.send(got.map(|()| part));
                }
            };
            os::thread::scoped(scope, "parts", fetch).tried("start a thread")?;
            let mut reader = Fetched { full, emptied, part: io::Cursor::new(buffer()) };
            take(&mut reader)
        })
    }
}

struct Parts<'a> {
    archive: &'a Archive,
    backup: Backup,
    waiting: Vec<u8>,
}

impl Parts<'_> {
    fn send(&mut self) -> Result<()> {
        self.archive
            .put(&format!("{}{}", self.backup.parts(), self.backup.bytes / PART_BYTES as u64), &self.waiting)?;
        self.backup.bytes += self.waiting.len() as u64;
        self.waiting.clear();
        Ok(())
    }
}

impl Write for Parts<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.waiting.len() == PART_BYTES {
            self.send().map_err(io::Error::other)?;
        }
        self.waiting.write(&bytes[..bytes.len().min(PART_BYTES - self.waiting.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Two buffers go round between this and the thread that fills them.
struct Fetched {
    full: Receiver<Result<Vec<u8>>>,
    emptied: SyncSender<Vec<u8>>,
    part: io::Cursor<Vec<u8>>,
}

impl Read for Fetched {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.part.position() == self.part.get_ref().len() as u64 {
            let _ = self.emptied.try_send(std::mem::take(&mut self.part).into_inner());
            self.part = io::Cursor::new(self.full.recv().unwrap_or(Ok(Vec::new())).map_err(io::Error::other)?);
        }
        self.part.read(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_opens_only_whole_under_its_name_and_key() {
        let (key, mut content) = (key_of("one"), Vec::new());
        let sealed = seal(&key, "log/1", b"a row, a row, a row, a row");
        assert!(!sealed.windows(5).any(|bytes| bytes == b"a row"));
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(
                unseal(&key, "log/1", &mut changed, &mut content)
                    .or(unseal(&key, "log/1", &mut sealed.clone()[..at], &mut content))
                    .is_none()
            );
        }
        assert!(unseal(&key, "log/2", &mut sealed.clone(), &mut content).is_none());
        assert!(unseal(&key_of("two"), "log/1", &mut sealed.clone(), &mut content).is_none());
        unseal(&key, "log/1", &mut sealed.clone(), &mut content).unwrap();
        assert_eq!(content, b"a row, a row, a row, a row");
    }
}
