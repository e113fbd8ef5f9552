//! `gitd stranger`: the message for an SSH client with no registered key. sshd itself prints only "Permission denied".
//!
//! A client that has no more keys tries keyboard-interactive authentication, up to three times. PAM handles it: it runs
//! this program, sends its output to the client, and then rejects the login.
#![expect(clippy::print_stdout, reason = "its output is for sshd")]

use std::fs;
use std::path::Path;

/// A directory with one file for each connection that has received the message.
const NOTIFIED: &str = "/run/gitd/told";

/// Prints the message, once for each connection.
pub fn explain() {
    // The grandparent is sshd's process for the connection. The parent exists only for this attempt.
    let parent = |pid: &str| -> Option<String> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.split(' ').nth(1).map(str::to_owned)
    };
    let connection = parent("self").and_then(|one| parent(&one)).unwrap_or_default();
    for old in fs::read_dir(NOTIFIED).into_iter().flatten().flatten() {
        if !Path::new("/proc").join(old.file_name()).exists() {
            let _ = fs::remove_file(old.path());
        }
    }
    let _ = fs::create_dir_all(NOTIFIED);
    if fs::File::create_new(Path::new(NOTIFIED).join(&connection)).is_ok() {
        println!("!     none of your SSH keys is registered here (key_not_found)");
        println!("      `slipway key add` registers yours, on a host or after `slipway login`");
    }
}
