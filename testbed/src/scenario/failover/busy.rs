//! Processes that keep a host's processors busy.

use std::process::{Child, Stdio};

use crate::Cluster;

/// Each loop ends when the input closes, or after an hour.
const SCRIPT: &str = r#"for _ in $(seq "$0"); do timeout 3600 sh -c 'while :; do :; done' & loops="$loops $!"; done
    read -r _; kill $loops; wait"#;

/// They run until this is dropped, or their host loses its power. All test hosts share this machine's cores with them.
#[derive(Debug)]
pub struct Busy(Child);

impl Busy {
    /// Start so many for each core, beside the host's daemon.
    #[must_use]
    pub fn start(host: &Cluster, per_core: usize) -> Busy {
        let count = per_core * std::thread::available_parallelism().unwrap().get();
        let mut command = host.command("sh".as_ref());
        Busy(command.args(["-c", SCRIPT, &count.to_string()]).stdin(Stdio::piped()).spawn().unwrap())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}
