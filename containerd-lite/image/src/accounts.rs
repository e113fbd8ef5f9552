//! Resolves an image's user and group names to ids.

use std::collections::BTreeMap;
use std::io::{self, Read};

use stdx::IntoTree as _;

use crate::archive::{self, ArchiveError, Entry, Kind, TarLimits, Whiteout, link_target};
use crate::limits::{ACCOUNTS_BYTES_MAX, LINKED_ACCOUNTS_BYTES_MAX, LINKED_ACCOUNTS_MAX, LINKS_MAX};

const PASSWD_FILE: &[u8] = b"etc/passwd";
const GROUP_FILE: &[u8] = b"etc/group";

/// The identity that a program runs as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user id.
    pub uid: u32,
    /// The primary group id.
    pub gid: u32,
    /// The supplementary groups; empty if a group was named.
    pub groups: Vec<u32>,
    /// Its home directory.
    pub home: String,
}

/// A user or group that the image does not define.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the image runs as {kind} {name:?}, which its {file} does not have")]
pub struct AccountError {
    /// `user` or `group`.
    pub kind: &'static str,
    /// Its name.
    pub name: String,
    /// The file that was searched.
    pub file: &'static str,
}

/// The `etc/passwd` and `etc/group` files of the layers added so far, and the files that they may link to, as in Nix's images.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accounts {
    files: BTreeMap<Vec<u8>, Trace>,
}

/// One layer's change to a file.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Trace {
    Gone,
    Is(Vec<u8>),
    Link(Vec<u8>),
}

/// One layer's changes to the accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traces {
    files: BTreeMap<Vec<u8>, Trace>,
}

impl Traces {
    /// Read a whole layer, which may be compressed.
    ///
    /// # Errors
    /// If the layer cannot be read or is rejected.
    pub fn of_layer(layer: &mut dyn Read) -> Result<Traces, ArchiveError> {
        let mut plain = crate::decode::decoded(layer).map_err(|source| ArchiveError::Read { source })?;
        let mut traces = Traces::default();
        archive::read_layer(&mut plain, TarLimits::STANDARD, |entry| traces.look(entry))?;
        Ok(traces)
    }

    /// Look at an entry of the layer, and read it if it may be one of the two files.
    pub(crate) fn look(&mut self, entry: &mut Entry<'_>) -> Result<(), ArchiveError> {
        let Some((parents, last)) = entry.name.split() else { return Ok(()) };
        let hidden: &[&[u8]] = match (entry.name.whiteout()?, parents) {
            (None, _) if last.ends_with(b"passwd") || last.ends_with(b"group") => return self.keep(entry),
            (Some(Whiteout::Opaque), [] | [b"etc"]) | (Some(Whiteout::Hides(b"etc")), []) => &[PASSWD_FILE, GROUP_FILE],
            (Some(Whiteout::Hides(b"passwd")), [b"etc"]) => &[PASSWD_FILE],
            (Some(Whiteout::Hides(b"group")), [b"etc"]) => &[GROUP_FILE],
            _ => &[],
        };
        // A whiteout affects only lower layers.
        for name in hidden {
            self.files.entry(name.to_vec()).or_insert(Trace::Gone);
        }
        Ok(())
    }

    fn keep(&mut self, entry: &mut Entry<'_>) -> Result<(), ArchiveError> {
        let name = entry.name.parts().join(&b'/');
        let fits = entry.size <= LINKED_ACCOUNTS_BYTES_MAX && self.files.len() < LINKED_ACCOUNTS_MAX;
        if name != PASSWD_FILE && name != GROUP_FILE && (!fits || entry.kind == Kind::Directory) {
            return Ok(());
        }
        let trace = match &entry.kind {
            Kind::File => Trace::Is(text(entry)?),
            Kind::Symlink(target) => Trace::Link(link_target(&name, target)),
            Kind::HardLink(target) => Trace::Link(target.parts().join(&b'/')),
            Kind::Directory | Kind::Device | Kind::Pipe => Trace::Gone,
        };
        self.files.insert(name, trace);
        Ok(())
    }
}

fn text(entry: &mut Entry<'_>) -> Result<Vec<u8>, ArchiveError> {
    if entry.size > ACCOUNTS_BYTES_MAX {
        return Err(entry.name.refuse("is too large"));
    }
    let mut text = Vec::new();
    entry.read_to_end(&mut text).map_err(|source: io::Error| ArchiveError::Read { source })?;
    Ok(text)
}

impl Accounts {
    /// The accounts in the contents of `etc/passwd` and `etc/group`.
    #[must_use]
    pub fn of_files(passwd: Option<Vec<u8>>, group: Option<Vec<u8>>) -> Accounts {
        let files = [(PASSWD_FILE, passwd), (GROUP_FILE, group)];
        Accounts {
            files: files.into_iter().filter_map(|(name, text)| Some((name.to_vec(), Trace::Is(text?)))).into_map(),
        }
    }

    /// Apply the next layer on top of the previous ones.
    pub fn add(&mut self, layer: Traces) {
        self.files.extend(layer.files);
    }

    fn file<'a>(&'a self, mut name: &'a [u8]) -> Option<&'a [u8]> {
        for _ in 0..LINKS_MAX {
            match self.files.get(name)? {
                Trace::Gone => break,
                Trace::Is(text) => return Some(text),
                Trace::Link(target) => name = target,
            }
        }
        None
    }

    /// Resolve `USER` or `USER:GROUP`, given as names or ids. The default is root.
    ///
    /// # Errors
    /// When a name is in neither file.
    pub fn find(&self, text: &str) -> Result<User, AccountError> {
        let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
        let user = if user.is_empty() { "0" } else { user };
        let number = user.parse::<u32>().ok();
        let account = rows(self.file(PASSWD_FILE))
            .find(|row| row.first() == Some(&user) || (number.is_some() && numeric(row.get(2)) == number));
        let known = account.as_ref().and_then(|row| numeric(row.get(2)));
        let uid = number.or(known).ok_or_else(|| AccountError {
            kind: "user",
            name: user.to_owned(),
            file: "/etc/passwd",
        })?;
        let group = group.filter(|group| !group.is_empty());
        let name = account.as_ref().and_then(|row| row.first().copied()).filter(|_| group.is_none());
        let is_member = |row: &Vec<&str>| row.get(3).is_some_and(|all| all.split(',').any(|one| Some(one) == name));
        let groups = rows(self.file(GROUP_FILE)).filter(is_member).filter_map(|row| numeric(row.get(2))).collect();
        let gid = match group {
            None => account.as_ref().and_then(|row| numeric(row.get(3))).unwrap_or(0),
            Some(group) => match group.parse() {
                Ok(gid) => gid,
                Err(_) => rows(self.file(GROUP_FILE))
                    .find(|row| row.first() == Some(&group))
                    .and_then(|row| numeric(row.get(2)))
                    .ok_or_else(|| AccountError { kind: "group", name: group.to_owned(), file: "/etc/group" })?,
            },
        };
        let home = account.and_then(|row| row.get(5).copied()).filter(|home| home.starts_with('/'));
        Ok(User { uid, gid, groups, home: home.unwrap_or("/").to_owned() })
    }
}

fn rows(text: Option<&[u8]>) -> impl Iterator<Item = Vec<&str>> {
    let lines = text.unwrap_or_default().split(|b| *b == b'\n');
    lines.filter_map(|line| std::str::from_utf8(line).ok()).map(|line| line.trim_end().split(':').collect())
}

fn numeric(field: Option<&&str>) -> Option<u32> {
    field.and_then(|text| text.parse().ok())
}

#[cfg(test)]
mod tests;
