//! The journey on arm64. It has the steps that depend on the architecture, and its host builds every layer itself.

use types::stack::Distribution;

use super::{Journey, SERVER_V4, Step, TIMEOUT};
use crate::{say, shell};

pub(super) fn steps<'a>() -> Vec<Step<'a>> {
    vec![
        ("install the package", Journey::install),
        ("init and start", Journey::start),
        ("push from the laptop", Journey::push),
        ("push a static site", Journey::push_site),
        ("add Postgres and push again", Journey::add_postgres),
        ("reboot", Journey::reboot),
        ("find the site and the architecture", Journey::find_site),
        ("hit a memory limit", Journey::hit_memory_limit),
        ("back up and drill", Journey::back_up_once),
        ("purge", Journey::purge),
    ]
}

impl Journey<'_> {
    /// Under emulation, the first layers take longer than `host start --wait` waits.
    pub(super) fn start_and_await_layers(&self) {
        let url = format!("http://host/host/stack/git?distribution={}", Distribution::CURRENT.as_str());
        let lines =
            self.root(&format!("slipway host start; curl -fsS -X POST --unix-socket /run/slipway/host.sock '{url}'"));
        assert!(lines.lines().last().is_some_and(|line| line.starts_with(r#"{"ready":"#)), "{lines}");
    }

    /// A purge leaves the backups, which are the user's.
    fn back_up_once(&mut self) {
        self.back_up();
        let _ = self.root("slipway backups off --yes; rm -r /srv/backups");
    }

    fn push_site(&mut self) {
        self.make_repository("site", &shell::root().join("examples/static"));
        let _ = self.laptop.sh("cd site; slipway create site; git push slipway main").ok();
        self.find_site();
    }

    fn find_site(&mut self) {
        let page = testkit::wait_until("the site", TIMEOUT, || self.get(SERVER_V4, "site", "/"));
        assert_eq!(page, std::fs::read_to_string(shell::root().join("examples/static/index.html")).unwrap());
        let kernel = self.root("uname --kernel-release --machine");
        assert!(kernel.ends_with(" aarch64"), "{kernel}");
        say(&kernel);
    }
}
