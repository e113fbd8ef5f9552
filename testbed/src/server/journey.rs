//! A server's whole life: install the package, push an app with a database from a laptop, restart, reboot, reset, upgrade,
//! back up, restore, purge.
//!
//! The server has the output of [`super::stage_releases`] in `/srv`, and stack layers in `/srv/stack`.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use types::stack_update::StackUpdate;

use super::laptop::{SERVER_V4, SERVER_V6};
use super::{Laptop, Server, System};
use crate::{release, say, shell};

mod arm64;
mod ubuntu;

/// Longest wait for an app, which under emulation includes the start of the host and of Postgres.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The machine's state that a host changes. It must be the same before the installation and after the purge.
const FOOTPRINT: &str =
    "find /etc /run /usr/bin /usr/lib/systemd /usr/share/doc /usr/share/man /var/lib /var/log /srv /sys/fs/cgroup \
    -maxdepth 4 -iname '*slipway*' ! -path '/srv/release-*' ! -path '/var/lib/dpkg/*'
    ls /sys/class/net; grep slipway /proc/1/mountinfo || true; ls -l /proc/[0-9]*/exe 2>&1 | grep slipway || true
    systemctl list-units --all --no-legend 'slipway*'; nft list tables; grep -s slipway /sys/kernel/security/apparmor/profiles || true
    grep . /proc/sys/net/ipv4/conf/*/forwarding";

/// The parts that differ between journeys.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// The server's operating system.
    pub system: System,
    /// The host's data directory, on the file system of `/srv`.
    pub data_dir: &'a str,
    /// The directory of one more app, which is pushed unchanged with a database and must answer 200.
    pub app: Option<&'a Path>,
    /// Words from the names of the steps to leave out.
    pub skipped: &'a [&'a str],
}

type Step<'a> = (&'static str, fn(&mut Journey<'a>));

struct Journey<'a> {
    server: &'a mut dyn Server,
    laptop: &'a Laptop,
    options: Options<'a>,
    footprint: String,
    /// A path that responds only if the whole app works, with its database once it has one.
    page: &'static str,
}

/// Make the journey, and report the time of each step.
///
/// # Panics
/// At the first thing that is not as a user expects it, after printing the server's logs.
pub fn run<'a>(server: &'a mut dyn Server, laptop: &'a Laptop, options: Options<'a>) {
    let steps: [Step<'a>; 22] = [
        ("install the package", Journey::install),
        ("init and start", Journey::start),
        ("push from the laptop", Journey::push),
        ("push a preview, and promote", Journey::preview_and_promote),
        ("add Postgres and push again", Journey::add_postgres),
        ("use the dashboard from the laptop", Journey::use_dashboard),
        ("fork Postgres for a preview", Journey::fork_for_a_preview),
        ("hit a memory limit", Journey::hit_memory_limit),
        ("systemctl restart", Journey::restart),
        ("an unattended upgrade of Ubuntu", Journey::upgrade_unattended),
        ("hang the daemon", Journey::hang),
        ("reboot", Journey::reboot),
        ("hard reset", Journey::reset),
        ("let a stack update restart the machine", Journey::reboot_for_an_update),
        ("slipway upgrade, and its rollback", Journey::upgrade_and_roll_back),
        ("upgrade the package", Journey::upgrade),
        ("move to the package from an older unit", Journey::leave_older_unit),
        ("host stop and reboot", Journey::stop_and_reboot),
        ("back up and drill", Journey::back_up),
        ("purge, install again and restore", Journey::restore),
        ("push the other app", Journey::push_other_app),
        ("purge", Journey::purge),
    ];
    let steps = if options.system == System::Arm64 { arm64::steps() } else { steps.into() };
    take_steps(server, laptop, options, steps);
}

/// The short form, which needs only the first release and no database.
///
/// # Panics
/// As [`run`].
pub fn run_short<'a>(server: &'a mut dyn Server, laptop: &'a Laptop, options: Options<'a>) {
    let steps: Vec<Step<'a>> = vec![
        ("install the package", Journey::install),
        ("init and start", Journey::start),
        ("push from the laptop", Journey::push),
        ("systemctl restart", Journey::restart),
        ("reboot", Journey::reboot_without_a_database),
        ("purge", Journey::purge),
    ];
    take_steps(server, laptop, options, steps);
}

fn take_steps<'a>(server: &'a mut dyn Server, laptop: &'a Laptop, options: Options<'a>, steps: Vec<Step<'a>>) {
    let mut journey = Journey { server, laptop, options, footprint: String::new(), page: "/" };
    for (name, step) in steps {
        if options.skipped.iter().any(|word| name.contains(word)) {
            say(&format!("skipped {name}"));
            continue;
        }
        let began = os::clock::now();
        step(&mut journey);
        say(&format!("{:>4} s  {name}", os::clock::now().since(began).as_secs()));
    }
}

impl Drop for Journey<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = "set +e; journalctl --no-pager -n 200 -u 'slipway*' -o cat | grep -v 'job changed phase' | tail -n 40; slipway host ps -A; slipway log -i -n 30 --app notes";
            say(&self.server.sh(logs).to_string());
        }
    }
}

impl Journey<'_> {
    #[track_caller]
    fn root(&self, script: &str) -> String {
        self.server.sh(script).ok().trim().to_owned()
    }

    /// Run a script in the app's repository on the laptop.
    #[track_caller]
    fn developer(&self, script: &str) -> String {
        self.laptop.sh(&format!("cd notes; {script}")).ok()
    }

    fn get(&self, address: &str, app: &str, path: &str) -> Option<String> {
        let curl = format!("curl -fsS -g --max-time 60 -H 'Host: {app}.slipway.localhost' 'http://{address}{path}'");
        Some(self.laptop.sh(&curl)).filter(|out| out.code == 0).map(|out| out.stdout)
    }

    /// The app's response, as soon as it gives one.
    fn wait_for(&self, path: &str) -> String {
        testkit::wait_until(&format!("a response to {path}"), TIMEOUT, || {
            self.get(SERVER_V4, "notes", path).or_else(|| {
                os::clock::pause(Duration::from_millis(500));
                None
            })
        })
    }

    /// The notes, once no replaced job is still about to write its last one.
    fn settled_notes(&self) -> String {
        let _ = self.jobs();
        self.wait_for("/notes")
    }

    fn add_note(&self, note: &str) {
        let _ = self.settled_notes();
        assert_eq!(self.get(SERVER_V4, "notes", &format!("/add/{note}")).as_deref(), Some("added"));
    }

    fn daemon_pid(&self) -> String {
        self.root("systemctl show --value --property MainPID slipway")
    }

    /// Id and process of every job, once all are up.
    fn jobs(&self) -> Vec<(String, u64)> {
        testkit::wait_until("all jobs to be up", TIMEOUT, || {
            let jobs: Vec<Value> = serde_json::from_str(&self.server.sh("slipway host ps --json").stdout).ok()?;
            let is_up = |job: &&Value| job["status"]["state"] == "up";
            let job = |job: &Value| {
                Some((job["id"].as_str()?.to_owned(), Some(job).filter(is_up)?["status"]["pid"].as_u64()?))
            };
            jobs.iter().map(job).collect()
        })
    }

    /// Run a script that replaces the daemon, and check that no job notices.
    fn replace_daemon(&self, script: &str) {
        let jobs = self.jobs();
        let daemon = self.daemon_pid();
        let _ = self.root(script);
        // Type=notify: the API is there when systemctl returns.
        let _ = self.root("slipway host status");
        assert_ne!(self.daemon_pid(), daemon);
        assert_eq!(self.jobs(), jobs);
        let _ = self.wait_for(self.page);
    }

    fn is_packaged(&self) -> bool {
        self.options.system != System::Bare
    }

    fn binary(&self) -> &'static str {
        if self.is_packaged() { "/usr/bin/slipway" } else { "/usr/local/bin/slipway" }
    }

    /// The command that removes Slipway with all its data.
    fn uninstall(&self) -> &'static str {
        if self.is_packaged() {
            "apt-get purge --yes slipway"
        } else {
            "slipway host stop --purge --yes; rm /usr/local/bin/slipway"
        }
    }

    fn assert_revision(&self, revision: &str) {
        let installed =
            format!("tar -xOzf /srv/release-{revision}/*.tar.gz --wildcards '*/bin/slipway' | cmp - {}", self.binary());
        let _ = self.root(&installed);
        if self.is_packaged() {
            assert!(
                self.root("dpkg-query --show --showformat '${Version}' slipway").ends_with(&format!("-{revision}"))
            );
            assert!(!self.root("dpkg --verify slipway").contains("/usr/bin/"));
        }
    }

    fn install(&mut self) {
        self.enable_ufw();
        self.footprint = self.root(FOOTPRINT);
        let _ = self.root("bash /srv/provision.sh /srv/release-1 install");
        let state = self.root("systemctl is-enabled slipway || true; systemctl is-active slipway || true");
        assert_eq!(state, if self.is_packaged() { "disabled\ninactive" } else { "not-found\ninactive" });
    }

    fn start(&mut self) {
        let data = self.options.data_dir;
        let _ = self.root(&format!("slipway init --data-dir {data}; mv /srv/stack {data}/stack"));
        if self.options.system == System::Arm64 {
            self.start_and_await_layers();
        }
        let _ = self.root("slipway host start --wait");
        assert_eq!(
            self.root("systemctl is-enabled slipway; systemctl is-active slipway slipway-jobs"),
            "enabled\nactive\nactive"
        );
        let unit = self.root("systemctl show --value --property FragmentPath slipway");
        assert_eq!(unit.ends_with("lib/systemd/system/slipway.service"), self.is_packaged(), "{unit}");
        self.open_ufw();
        assert!(self.root("findmnt --noheadings --output PROPAGATION /run").contains("shared"));
        for log in ["journalctl --unit slipway --priority info..info", "slipway host log -n 10000"] {
            assert!(self.root(log).contains("host started"), "{log}");
        }
    }

    fn push(&mut self) {
        let made: Value =
            serde_json::from_str(&self.root("slipway token create laptop --role app-admin --json")).unwrap();
        let secret = made["token"]["secret"].as_str().unwrap();
        let pin = made["pin"].as_str().unwrap();
        let _ = self.laptop.sh(&format!("echo {secret} | slipway cluster add home {SERVER_V4} --pin {pin}")).ok();
        self.make_repository("notes", &shell::root().join("testbed/tests/apps/journey"));
        let _ = self.developer("slipway key add; slipway create notes; git push slipway main");
        assert_eq!(self.get(SERVER_V4, "notes", "/").as_deref(), Some("hello 198.19.77.1"));
        assert_eq!(self.get(&format!("[{SERVER_V6}]"), "notes", "/").as_deref(), Some("hello fd53:77::1"));
        assert_eq!(self.root("grep slipway /proc/1/mountinfo || true"), "", "mounts of jobs are on the host");
    }

    fn make_repository(&self, name: &str, from: &Path) {
        let copy = shell::run(self.laptop.command("cp").arg("-r").arg(from).arg(name));
        let _ = copy.ok();
        let _ = self
            .laptop
            .sh(&format!("cd {name}; rm -rf .git; git init -q -b main; git add -Af; git commit -qm first"))
            .ok();
    }

    fn add_postgres(&mut self) {
        let _ = self.developer("slipway resource add postgres");
        self.page = "/notes";
        self.add_note("first");
        // On a small host the build must fit beside the database.
        let _ = self.developer("echo two > version; git add version; git commit -qm second; git push slipway main");
        assert!(self.wait_for("/notes").starts_with("first"));
    }

    /// With a certificate of its own, a link of the laptop's token, and no script.
    fn use_dashboard(&mut self) {
        let name = "dashboard.example.test";
        let _ = self.root(&format!("slipway route add {name} --app slipway-dashboard"));
        let _ = self
            .laptop
            .sh(&format!(
                "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} \
            -addext subjectAltName=DNS:{name} -keyout key.pem -out chain.pem"
            ))
            .ok();
        let [chain, key] =
            ["chain.pem", "key.pem"].map(|file| std::fs::read_to_string(self.laptop.path(file)).unwrap());
        let _ = self.root(&format!(
            "cd $(mktemp -d); echo '{chain}' >chain; echo '{key}' >key
            slipway route update {name} -c chain -k key --app slipway-dashboard; rm -r $PWD"
        ));
        let curl = format!("curl -fsS --max-time 60 --cacert chain.pem --resolve {name}:443:{SERVER_V4} -b jar -c jar");
        let csrf = testkit::wait_until("the sign-in page", TIMEOUT, || {
            let page = self.laptop.sh(&format!("{curl} https://{name}/sign-in")).stdout;
            Some(page.split_once(r#"name="csrf" value=""#)?.1.split_once('"')?.0.to_owned())
        });
        let link: Value = serde_json::from_str(&self.developer("slipway dashboard --json")).unwrap();
        let code = link["url"].as_str().unwrap().split_once('#').unwrap().1;
        let sign_in =
            format!("{curl} -H 'Origin: https://{name}' -d 'csrf={csrf}&code={code}' https://{name}/sign-in/link");
        let pages = self
            .laptop
            .sh(&format!("{sign_in}; {curl} https://{name}/apps/notes https://{name}/apps/notes/databases"))
            .ok();
        assert!(pages.contains("1 of 1 up") && pages.contains("Available"), "{pages}");
        assert!(!self.laptop.sh(&format!("{curl} https://{name}/hosts")).stderr.is_empty(), "the role sees the hosts");
    }

    fn preview_name(&self) -> String {
        let all: Value = serde_json::from_str(&self.developer("slipway previews --json")).unwrap();
        all["previews"][0]["name"].as_str().unwrap().to_owned()
    }

    fn preview_and_promote(&mut self) {
        let _ = self.developer("slipway previews on; git push slipway main:refs/heads/try");
        let preview = self.preview_name();
        assert_eq!(self.get(SERVER_V4, &preview, "/").as_deref(), Some("hello 198.19.77.1"));
        let _ = self.developer(
            "git push slipway --delete try
            slipway create live --no-remote; slipway promote --from notes --to live --yes",
        );
        assert_eq!(self.get(SERVER_V4, &preview, "/"), None);
        assert_eq!(self.get(SERVER_V4, "live", "/").as_deref(), Some("hello 198.19.77.1"));
        let _ = self.developer("slipway delete --app live --yes --purge");
    }

    /// A small host has no memory for a second database, and must say so.
    fn fork_for_a_preview(&mut self) {
        let kib: u64 = self.root("sed -n 's/^MemTotal: *\\([0-9]*\\).*/\\1/p' /proc/meminfo").parse().unwrap();
        let pushed = self.laptop.sh("cd notes; slipway previews on --fork; git push slipway main:refs/heads/fork");
        if kib << 10 < types::host::SMALL_HOST_BYTES {
            let refusal = pushed.failed();
            assert!(refusal.contains("the hosts have no capacity"), "{refusal}");
        } else {
            let _ = pushed.ok();
            let preview = self.preview_name();
            assert_eq!(self.get(SERVER_V4, &preview, "/add/own").as_deref(), Some("added"));
            let [own, parents] = [&preview, "notes"].map(|app| self.get(SERVER_V4, app, "/notes").unwrap());
            assert!(own.starts_with("first") && own.ends_with("own") && !parents.ends_with("own"), "{own}; {parents}");
        }
        let _ = self.developer("slipway previews off --yes");
    }

    fn hit_memory_limit(&mut self) {
        let _ = self.developer("slipway limit set web memory=96M");
        assert_eq!(self.get(SERVER_V4, "notes", "/eat/20").as_deref(), Some("20971520"));
        assert_eq!(self.get(SERVER_V4, "notes", "/eat/200"), None);
        let is_reported = || self.developer("slipway ps -A").contains("memory limit of 96 MB").then_some(());
        testkit::wait_until("the kill to be reported", TIMEOUT, is_reported);
        let _ = self.wait_for("/notes");
    }

    fn restart(&mut self) {
        self.replace_daemon("systemctl daemon-reload; systemctl restart slipway");
        let daemon = self.daemon_pid();
        let in_unit = self.root("grep -l '^0::.*/slipway.service' /proc/[0-9]*/cgroup || true");
        assert_eq!(in_unit, format!("/proc/{daemon}/cgroup"), "jobs are counted as leftovers of the unit");
    }

    /// The watchdog replaces a daemon that has stopped. Its period is shortened for the one that is stopped.
    fn hang(&mut self) {
        let jobs = self.jobs();
        let _ = self.root(
            "dir=/run/systemd/system/slipway.service.d; mkdir -p $dir; printf '[Service]\\nWatchdogSec=10\\n' >$dir/test.conf
            systemctl daemon-reload; systemctl restart slipway; rm -r $dir; systemctl daemon-reload",
        );
        let daemon = self.daemon_pid();
        let _ = self.root(&format!("kill -STOP {daemon}"));
        let is_replaced = format!(
            "systemctl is-active slipway; [ $(systemctl show --value --property MainPID slipway) != {daemon} ]"
        );
        testkit::wait_until("a new daemon", TIMEOUT, || (self.server.sh(&is_replaced).code == 0).then_some(()));
        assert!(self.root("journalctl --unit slipway").contains("Watchdog timeout"));
        assert_eq!(self.jobs(), jobs);
    }

    /// The lines of Postgres's last start about its previous shutdown.
    fn previous_shutdown(&self) -> String {
        let is_verdict = |line: &&str| {
            line.contains("database system was shut down") || line.contains("database system was interrupted")
        };
        testkit::wait_until("Postgres's log", TIMEOUT, || {
            let log = self.laptop.sh("cd notes; slipway pg logs -n 1000").stdout;
            log.lines().rfind(is_verdict).map(str::to_owned)
        })
    }

    fn reboot(&mut self) {
        self.add_note("before-reboot");
        let earlier = self.previous_shutdown();
        self.server.reboot();
        let notes = self.wait_for("/notes");
        assert!(notes.starts_with("first") && notes.ends_with("before-reboot stopped"), "{notes}");
        let verdict = self.previous_shutdown();
        assert!(verdict != earlier && verdict.contains("database system was shut down"), "{verdict}");
        say(&verdict);
    }

    /// The controller of the next boot ends the update.
    fn reboot_for_an_update(&mut self) {
        self.add_note("before-update");
        let status = self.root("touch /run/reboot-required; slipway status || true");
        assert!(status.contains("reboot_needed"), "{status}");
        self.server.reboot_by("slipway stack update --all --yes --allow-downtime");
        let notes = self.wait_for("/notes");
        assert!(notes.contains("before-update stopped"), "{notes}");
        let ended = || {
            let stack: Value = serde_json::from_str(&self.server.sh("slipway stack --json").stdout).ok()?;
            let latest: StackUpdate = serde_json::from_value(stack["updates"]["latest"].clone()).ok()?;
            latest.ended_ms.map(|_| latest.summary())
        };
        let summary = testkit::wait_until("the end of the update", TIMEOUT, ended);
        assert!(summary.lines.iter().any(|line| line.starts_with("Hosts rebooted (1)")), "{summary:?}");
        say(&format!("{summary:?}"));
    }

    fn reboot_without_a_database(&mut self) {
        self.server.reboot();
        assert_eq!(self.wait_for("/"), "hello 198.19.77.1");
    }

    fn reset(&mut self) {
        let before = self.settled_notes();
        self.add_note("before-reset");
        self.server.reset();
        assert_eq!(self.wait_for("/notes"), format!("{before} before-reset"));
        // The check after the reboot can tell the difference.
        assert!(self.previous_shutdown().contains("interrupted"));
    }

    fn upgrade_and_roll_back(&mut self) {
        let upgrade = || self.server.sh("slipway upgrade /srv/release-2/forged");
        release::assert_forgeries_are_refused("/srv/release-2", |script| self.server.sh(script), upgrade);
        let unlisted =
            "cd $(mktemp -d); cp /srv/release-2/*.deb /srv/release-2/SHA256SUMS* .; sed -i s/.deb$/.dex/ SHA256SUMS
            trap 'rm -r $PWD' EXIT; slipway upgrade *.deb";
        assert!(self.server.sh(unlisted).failed().contains("was changed after it was signed"));
        // The app's kill for memory is no reason to refuse.
        for (command, revision) in [("/srv/release-2", "2"), ("--rollback", "1")] {
            assert!(!self.root(&format!("slipway upgrade {command} 2>&1")).contains("warning"));
            self.assert_revision(revision);
            let binary = self.binary();
            let _ = self.root(&format!(
                "for pid in $(pgrep -f 'slipway.* (host|router)$'); do cmp /proc/$pid/exe {binary}; done"
            ));
            let _ = self.wait_for("/notes");
        }
    }

    fn upgrade(&mut self) {
        let restart = if self.is_packaged() { "" } else { "slipway host restart" };
        self.replace_daemon(&format!("bash /srv/provision.sh /srv/release-2 init; {restart}"));
        self.assert_revision("2");
        let exe = self.root(&format!("readlink /proc/{}/exe", self.daemon_pid()));
        assert_eq!(exe, self.binary(), "the daemon runs a deleted file");
        let _ = self.developer("slipway restart");
        // The kill for memory is a condition until the next evaluation sees the new release.
        let is_healthy = || self.root("slipway doctor 2>&1 || true").contains("nothing is wrong").then_some(());
        let _ = testkit::wait_for(TIMEOUT, is_healthy);
        let _ = self.root("slipway doctor");
    }

    /// Builds without the package ran from `/usr/local/bin` under one unit of this form.
    fn leave_older_unit(&mut self) {
        if !self.is_packaged() {
            return;
        }
        let unit = "[Service]\nType=exec\nExecStart=\"/usr/local/bin/slipway\" --config \"/etc/slipway/host.json\" host\n\
            KillMode=process\nDelegate=yes\nRestart=always\n[Install]\nWantedBy=multi-user.target";
        self.replace_daemon(&format!(
            "cp /usr/bin/slipway /usr/local/bin/; echo '{unit}' >/etc/systemd/system/slipway.service
            systemctl daemon-reload; systemctl reenable slipway; systemctl restart slipway; /usr/bin/slipway host start"
        ));
        assert_eq!(self.root(&format!("readlink /proc/{}/exe", self.daemon_pid())), "/usr/local/bin/slipway");
        self.replace_daemon("/usr/bin/slipway host restart; rm /usr/local/bin/slipway");
        assert_eq!(self.root(&format!("readlink /proc/{}/exe", self.daemon_pid())), "/usr/bin/slipway");
        // The next step reboots, which shows that the packaged unit is the enabled one.
        assert_eq!(self.root("systemctl show --value --property Type slipway"), "notify");
    }

    fn stop_and_reboot(&mut self) {
        let before = self.settled_notes();
        assert_eq!(self.root("slipway host stop >&2; ls -l /proc/[0-9]*/exe 2>&1 | grep slipway || true"), "");
        self.server.reboot();
        assert_eq!(self.wait_for("/notes"), format!("{before} stopped"));
        let state = "systemctl is-enabled slipway || true";
        assert_eq!(self.root(&format!("slipway host stop --disable >&2; {state}")), "disabled");
        assert_eq!(self.root(&format!("slipway host start --wait >&2; {state}")), "enabled");
    }

    fn back_up(&mut self) {
        let _ = self.root("mkdir /srv/backups; slipway backups setup /srv/backups");
        let drill = self.root("slipway backups drill 2>&1");
        assert!(drill.contains("of 1 tables") && drill.contains("the drill has passed"), "{drill}");
    }

    /// The new host has only the backups, their key and the stack layers. The laptop's token, pin and SSH keys stay valid.
    fn restore(&mut self) {
        self.add_note("before-purge");
        let before = self.settled_notes();
        // It returns when the archive has all earlier commits.
        let _ = self.developer("slipway pg backups create");
        let (data, uninstall) = (self.options.data_dir, self.uninstall());
        let _ = self.root(&format!(
            "slipway backups key >/srv/key; mkdir /srv/new; cp -al {data}/stack {data}/.slipway /srv/new
            {uninstall}; [ ! -e {data} ]; bash /srv/provision.sh /srv/release-2 install; mv /srv/new {data}
            slipway init --restore /srv/backups --key-file /srv/key --data-dir {data}"
        ));
        let notes = self.wait_for("/notes");
        assert!(notes.starts_with(&before), "{notes}");
        let _ = self.developer("slipway ps; git fetch slipway; git diff --exit-code HEAD slipway/main");
        assert_eq!(self.root("systemctl is-enabled slipway; systemctl is-active slipway"), "enabled\nactive");
        let _ = self.root("slipway backups create; slipway backups off --yes; rm -r /srv/backups");
    }

    fn push_other_app(&mut self) {
        let Some(dir) = self.options.app else { return };
        // A host of 1 GB has room for one database beside a build.
        let _ = self.developer("slipway delete --yes");
        self.make_repository("other", dir);
        let pushed =
            self.laptop.sh("cd other; slipway create other; slipway resource add postgres; git push slipway main");
        say(&pushed.stderr);
        let _ = pushed.ok();
        for address in [SERVER_V4.to_owned(), format!("[{SERVER_V6}]")] {
            let page = self.get(&address, "other", "/").unwrap_or_else(|| panic!("no page from {address}"));
            say(&format!("{address} answers 200 with {} bytes", page.len()));
        }
    }

    fn purge(&mut self) {
        let _ = self.root(self.uninstall());
        assert_eq!(self.root(FOOTPRINT), self.footprint);
    }
}
