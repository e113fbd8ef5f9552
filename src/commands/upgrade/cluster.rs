//! The calls of an upgrade to the store, the hosts and the controller.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::controller::{self as endpoints, NewRelease};
use api::objects::LATEST;
use api::upgrade::{Build, INSTALL, Install, LOCK, STAGE, STATE, UPGRADE, Upgrade};
use cli::support::failure;
use hostd::bootstrap::SYSTEM_APPS;
use hostd::config::Config;
use os::signal::Shutdown;
use rpc::client::{Body, with_query};
use rpc::{CallError, Client};
use stdx::IntoTree as _;
use store_client::{Election, StoreClient, StoreError, Term};
use types::app::DeploymentStatus;
use types::network::ProbeOutcome;
use types::{Digest, Fault, HostId};

use super::plan::{Seen, SystemApp};
use super::refusal;

/// The time after which the lock of a killed command is free. It covers a restart of this host's daemon.
const LOCK_TTL: Duration = Duration::from_secs(20);

/// Timeout of ordinary calls, and of a host's check of a new build.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
const STAGE_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Cluster {
    config: Config,
    pub store: StoreClient,
}

impl Cluster {
    pub(super) fn new(config: Config) -> Cluster {
        let store = StoreClient::new(&api::paths::store_socket(&config.run_dir)).retry_timeout(CALL_TIMEOUT);
        Cluster { config, store }
    }

    /// Rewrites the releases for a version that reads only whole ones, and keeps them so for some time.
    pub(super) fn unshare(&self, time: Duration) -> Result<()> {
        let until_ms = os::clock::wall().unix_millis() + time.as_secs() * 1_000;
        if api::releases::RELEASE_BASES.count(&self.store, &[])? > 0 {
            cli::support::term::step("Rewriting the releases for the earlier version");
        }
        api::releases::unshare(&self.store, until_ms)?;
        Ok(())
    }

    pub(super) fn download_dir(&self) -> PathBuf {
        self.config.data_dir.join("upgrade/download")
    }

    pub(super) fn latest(&self) -> Result<Option<Upgrade>> {
        Ok(UPGRADE.get(&self.store, &[LATEST])?.map(|row| row.value))
    }

    pub(super) fn observe(&self) -> Result<Seen> {
        let status = health::status::<anyhow::Error>(&self.config.run_dir, hostd::members::last_known(&self.config)?)?;
        if status.store.leader.is_none() {
            bail!(failure::no_quorum(&status.store));
        }
        // The oldest host redefines the system apps when its daemon starts, so it comes last.
        let joined: BTreeMap<String, u64> =
            api::trust::HOSTS.list(&self.store, &[])?.0.into_iter().map(|row| (row.id, row.value.joined_ms)).into_map();
        let mut hosts = status.hosts;
        hosts.sort_by_key(|host| std::cmp::Reverse((joined.get(host.id.as_str()).copied(), host.id.clone())));
        let conditions = status.conditions.into_iter().flatten();
        let problems = conditions.filter(|one| one.blocks_upgrades(|app| SYSTEM_APPS.contains(&app.as_str())));
        let mut seen = Seen {
            problems: problems.map(|condition| (condition.id, condition.evidence)).into_map(),
            apps: self.system_apps().unwrap_or_default(),
            ..Seen::default()
        };
        for host in hosts {
            let mut state = None;
            if let Some(status) = &host.status {
                let client = hostd::upgrade::client(&self.config, &status.host)?.timeout(Some(CALL_TIMEOUT));
                state = client.call(&STATE, &[], &()).ok();
                // A daemon that is restarting answers neither call.
                let api = Client::socket(&api::paths::host_socket_of(&self.config.run_dir, &host.id));
                let is_same = || {
                    let again = api.timeout(Some(CALL_TIMEOUT)).call(&api::host::STATUS, &[], &());
                    again.is_ok_and(|again| again.pid == status.pid)
                };
                seen.unsupported.extend((state.is_none() && is_same()).then(|| host.id.clone()));
            }
            seen.hosts.push((host.id, state));
        }
        Ok(seen)
    }

    fn controller(&self) -> Client {
        Client::service(&self.config.run_dir, endpoints::SERVICE).timeout(Some(CALL_TIMEOUT))
    }

    fn system_apps(&self) -> Result<BTreeMap<&'static str, SystemApp>, CallError> {
        let controller = self.controller();
        let mut apps = BTreeMap::new();
        let has_dashboard = match controller.call(&endpoints::APP, &[api::dashboard::APP], &()) {
            Err(error) if error.is_not_found() => false,
            app => app?.is_system(),
        };
        for name in SYSTEM_APPS.into_iter().chain(has_dashboard.then_some(api::dashboard::APP)) {
            // In this order: the release changes when a deployment ends.
            let latest = controller.call(&endpoints::DEPLOYMENTS, &[name], &())?.into_iter().next();
            let release = controller.call(&endpoints::APP_RELEASE, &[name], &())?.id;
            let is_deploying = latest.as_ref().is_some_and(|latest| !latest.status.is_final());
            let failed = latest.filter(|latest| latest.status == DeploymentStatus::Failed);
            let failure = failed.map(|failed| (failed.id.to_string(), failed.error.unwrap_or_default()));
            apps.insert(name, SystemApp { release, is_deploying, failure });
        }
        Ok(apps)
    }

    fn host(&self, host: &HostId) -> Result<Client> {
        let record =
            api::cell::HOSTS.get(&self.store, &[host.as_str()])?.with_context(|| format!("{host} has no record"))?;
        hostd::upgrade::client(&self.config, &record.value)
    }

    pub(super) fn stage(&self, host: &HostId, file: &Path, digest: &Digest, keep: &[&Digest]) -> Result<Build> {
        let keep = Vec::from_iter(keep.iter().map(|digest| digest.as_str())).join(",");
        let path = with_query(STAGE.fill(&[digest.as_str()]), &[("keep", &keep)]);
        let client = self.host(host)?.timeout(Some(STAGE_TIMEOUT));
        let response = client.request(&STAGE.method, &path, &[], Body::Reader(&mut File::open(file)?))?;
        Ok(serde_json::from_reader(std::io::BufReader::new(response))?)
    }

    pub(super) fn install(&self, host: &HostId, request: &Install) -> Result<()> {
        Ok(self.host(host)?.timeout(Some(CALL_TIMEOUT)).call(&INSTALL, &[], request)?)
    }

    /// The first failure of the job network's probes.
    pub(super) fn probe(&self, seen: &Seen) -> Option<String> {
        let hosts = Vec::from_iter(seen.hosts.iter().map(|(host, _)| host.clone()));
        api::probes::run(&self.config.run_dir, &hosts, &[]).into_iter().find_map(|found| {
            let failed = found.probes.into_iter().find(|probe| probe.outcome == ProbeOutcome::Failed)?;
            Some(format!("{}: {}", found.host, failed.detail))
        })
    }

    /// Kills the jobs of a system app on one host, without the controller.
    pub(super) fn kill(&self, host: &HostId, app: &str) -> Result<()> {
        let client =
            Client::socket(&api::paths::host_socket_of(&self.config.run_dir, host)).timeout(Some(CALL_TIMEOUT));
        let jobs = client.call(&api::host::JOBS, &[], &())?;
        for job in jobs.iter().filter(|job| job.spec.app_name.as_str() == app && job.status.pid.is_some()) {
            match client.call(&api::host::SIGNAL, &[job.id.as_str()], &api::host::Signal { signal: 9 }) {
                // A job that is not running starts with the installed binary.
                Ok(()) | Err(CallError::Refused(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Starts the deployment of a copy of a system app's release.
    pub(super) fn restart(&self, app: &str) -> Result<()> {
        let controller = self.controller();
        let mut current = controller.call(&endpoints::APP_RELEASE, &[app], &())?;
        current.meta.insert("restarted-at".to_owned(), os::clock::wall().to_string());
        let new = NewRelease {
            id: os::entropy::uuid(),
            app_id: current.app_id.to_string(),
            artifacts: current.artifacts.iter().map(ToString::to_string).collect(),
            env: current.env,
            meta: current.meta,
            processes: current.processes,
            description: "upgrade".to_owned(),
            expects: Some(current.id.to_string()),
            deploy: true,
            ..NewRelease::default()
        };
        controller.repeating().call(&endpoints::RELEASE_CREATE, &[], &new)?;
        Ok(())
    }

    /// Takes the cluster's lock for upgrades, waiting for that of a killed command to expire.
    pub(super) fn lock(&self) -> Result<Lock> {
        if let Some(status) = api::overview::store(&self.config.run_dir).ok().filter(|store| store.leader.is_none()) {
            bail!(failure::no_quorum(&status));
        }
        let election = Election::new(&self.store, LOCK.key(&[LATEST]), LOCK.encode(&self.config.host), LOCK_TTL);
        let mut has_noted = false;
        let taken = os::clock::wait_for(LOCK_TTL + CALL_TIMEOUT / 3, || {
            let taken = election.take(&Shutdown::new()).transpose();
            if taken.is_none() && !std::mem::replace(&mut has_noted, true) {
                cli::support::term::note("waiting for the lock of another `slipway upgrade`");
            }
            taken
        });
        let Some(term) = taken.transpose()? else {
            let holder =
                LOCK.get(&self.store, &[LATEST])?.map_or("another host".to_owned(), |row| row.value.to_string());
            let hint = "`slipway upgrade --status` shows its progress";
            bail!(refusal(format!("`slipway upgrade` is running on {holder}")).hint(hint));
        };
        Ok(Lock { election, term: RefCell::new(term) })
    }
}

/// The right to change the cluster's builds, until it is dropped.
pub(super) struct Lock {
    election: Election,
    term: RefCell<Term>,
}

impl Lock {
    /// Whether this command holds the lock. One that has expired, as during a slow restart, is taken again if it is free.
    fn take(&self) -> Result<bool, StoreError> {
        let checked = self.term.borrow().store().check_term();
        if !matches!(checked, Err(StoreError::Deposed { .. })) {
            return checked.map(|()| true);
        }
        Ok(self.election.take(&Shutdown::new())?.map(|term| self.term.replace(term)).is_some())
    }

    /// Fails if another command has taken over. The inner error is the store's, and may pass.
    pub(super) fn check(&self) -> Result<Result<(), StoreError>> {
        match self.take() {
            Ok(false) => bail!(Fault::UpgradeInterrupted.error("another `slipway upgrade` has taken over")),
            taken => Ok(taken.map(drop)),
        }
    }

    /// Records an upgrade, unless it changes no host.
    pub(super) fn save(&self, upgrade: &Upgrade) -> Result<()> {
        if !upgrade.hosts.is_empty() {
            self.check()??;
            UPGRADE.put(self.term.borrow().store(), &[LATEST], upgrade, None)?;
        }
        Ok(())
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.term.borrow().resign();
    }
}
