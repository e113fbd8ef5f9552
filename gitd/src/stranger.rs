//! `stranger`: what somebody is told whose keys are all unknown. sshd has no word for it but "Permission denied".
//!
//! A client that has no further key tries its second way in, a conversation, up to three times. PAM leads it: it runs
//! this program, sends what it prints, and then refuses.
#![expect(clippy::print_stdout, reason = "its output is for sshd")]

use std::fs;
use std::path::Path;

/// One file for each connection that was told.
const TOLD: &str = "/run/gitd/told";

/// Say it, once for each connection.
pub fn explain() {
    // This program was started by one that sshd's process for the connection made for this try.
    let parent = |pid: &str| -> Option<String> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.split(' ').nth(1).map(str::to_owned)
    };
    let connection = parent("self").and_then(|one| parent(&one)).unwrap_or_default();
    for old in fs::read_dir(TOLD).into_iter().flatten().flatten() {
        if !Path::new("/proc").join(old.file_name()).exists() {
            let _ = fs::remove_file(old.path());
        }
    }
    let _ = fs::create_dir_all(TOLD);
    if fs::File::create_new(Path::new(TOLD).join(&connection)).is_ok() {
        println!("!     none of your SSH keys is registered here (key_not_found)");
        println!("      `slipway key add` registers yours, on a host or after `slipway cluster add`");
    }
}
