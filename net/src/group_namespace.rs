//! A network namespace without processes that is wired and filtered like a job of a group. The daemon's own threads enter it.

use std::sync::mpsc::{SyncSender, sync_channel};

use host_types::JobId;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::gettid;

use crate::error::NetError;
use crate::netns::Netns;
use crate::network::Network;
use crate::owner::{Call, Known};

/// A namespace with the links, grants and virtual addresses of a group's jobs, which it follows as they change. Dropping it
/// releases its address. After a crash the kernel removes it with the process.
#[derive(Debug)]
pub struct GroupNamespace {
    network: Network,
    job: JobId,
    netns: Netns,
    /// Keeps a thread in the namespace, because the owner finds a namespace by a process id.
    _resident: SyncSender<()>,
}

impl GroupNamespace {
    /// Run `act` with this thread in the namespace. Sockets that it opens work for as long as this value exists.
    ///
    /// # Errors
    /// If the thread cannot enter the namespace; `act` is then not run.
    pub fn within<T>(&self, act: impl FnOnce() -> T) -> Result<T, NetError> {
        self.netns.within(act)
    }
}

impl Drop for GroupNamespace {
    fn drop(&mut self) {
        // If this fails, the veth pair still disappears with the namespace.
        let _ = self.network.detach(&self.job);
    }
}

impl Network {
    /// Create a namespace and attach it as a job of `group`. [`Network::reconcile`] leaves it alone.
    ///
    /// # Errors
    /// When the subnet is full or the kernel refuses.
    pub fn namespace(&self, group: &str) -> Result<GroupNamespace, NetError> {
        let job = JobId::parse(&format!("daemon-{}", os::entropy::uuid())).expect("a UUID is a valid part of a job id");
        let (created, outcome) = sync_channel(1);
        let (resident, dropped) = sync_channel::<()>(0);
        let reside = move || {
            let pid = gettid();
            let failed = |source| NetError::Namespace { action: "create", pid: pid.as_raw(), source };
            let unshared = unshare(CloneFlags::CLONE_NEWNET).map_err(|errno| failed(errno.into()));
            if created.send(unshared.map(|()| pid)).is_ok() {
                let _ = dropped.recv();
            }
        };
        os::thread::spawn("net-namespace", reside).map_err(|source| NetError::Thread { source })?;
        let pid = outcome.recv().map_err(|_| NetError::Closed)??;
        let netns = Netns::of(pid)?;
        let as_known = Known { group: group.to_owned(), is_daemons: true, ..Known::default() };
        self.call(|reply| Call::Attach { job: job.clone(), as_known, pid, reply })??;
        Ok(GroupNamespace { network: self.clone(), job, netns, _resident: resident })
    }
}
