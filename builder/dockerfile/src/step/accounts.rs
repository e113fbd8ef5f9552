//! Resolves `USER` and `--chown` with the files of the image.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use api::controller::Account;
use image::Accounts;

use crate::limits::{ACCOUNTS_BYTES_MAX, ID_MAX};

/// Resolves `USER` or `USER:GROUP`, as names or ids.
pub(super) fn find(root: &Path, user: &str) -> Result<Account, String> {
    let read = |name: &str| {
        let mut text = Vec::new();
        let path = Some(root.join(name)).filter(|path| path.is_file())?;
        File::open(path).and_then(|file| file.take(ACCOUNTS_BYTES_MAX).read_to_end(&mut text)).ok().and(Some(text))
    };
    let found = Accounts::of_files(read("etc/passwd"), read("etc/group")).find(user);
    let found = found.map_err(|error| format!("{} has no {} {:?}", error.file, error.kind, error.name))?;
    if found.uid.max(found.gid) > ID_MAX {
        return Err(format!("{user} has the ids {}:{}, and a job has none above {ID_MAX}", found.uid, found.gid));
    }
    let groups = found.groups.into_iter().filter(|group| *group <= ID_MAX).collect();
    Ok(Account { user: user.to_owned(), uid: found.uid, gid: found.gid, groups, home: found.home })
}

/// Resolves `--chown`. A numeric user without a group is its own group.
pub(super) fn owner(root: &Path, text: &str) -> Result<(u32, u32), String> {
    let text = if text.parse::<u32>().is_ok() { format!("{text}:{text}") } else { text.to_owned() };
    let account = find(root, &text).map_err(|cause| format!("--chown={text}: {cause}"))?;
    Ok((account.uid, account.gid))
}
