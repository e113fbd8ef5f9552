//! The steps that only the imitation of Ubuntu has.

use serde_json::Value;

use super::{Journey, System};

impl Journey<'_> {
    fn is_ubuntu(&self) -> bool {
        self.options.system == System::Ubuntu
    }

    pub(super) fn enable_ufw(&self) {
        if self.is_ubuntu() {
            let _ = self.root("ufw allow 22,7400/tcp; ufw --force enable");
        }
    }

    /// With the command that `doctor` gives.
    pub(super) fn open_ufw(&self) {
        if self.is_ubuntu() {
            let report: Value = serde_json::from_str(&self.server.sh("slipway doctor --json").stdout).unwrap();
            let closed = report["findings"].as_array().unwrap().iter().find(|one| one["code"] == "public_port_closed");
            let _ = self.root(closed.unwrap_or_else(|| panic!("{report:#}"))["commands"][0].as_str().unwrap());
        }
    }

    /// needrestart restarts every service whose files were replaced, the network's among them. No job notices.
    pub(super) fn upgrade_unattended(&mut self) {
        if !self.is_ubuntu() {
            return;
        }
        self.replace_daemon(
            "for file in /usr/bin/slipway /usr/lib/*/libc.so.6; do cp -p $file $file.new; mv $file.new $file; done
            needrestart; netplan apply; ufw reload; systemctl reload apparmor",
        );
        for (_, pid) in self.jobs() {
            let profiles = self
                .root(&format!("for pid in {pid} $(pgrep -P {pid}); do cat /proc/$pid/attr/apparmor/current; done"));
            assert!(profiles.ends_with("slipway-job (enforce)"), "{profiles}");
        }
        self.add_note("after-needrestart");
    }
}
