//! Runs containers: a program with its own namespaces, root file system, cgroup, capabilities and seccomp filter. Jobs,
//! images, layer storage, HTTP and network setup are outside this crate.
//!
//! Entry points, in lifecycle order:
//!
//! - [`init_stage`]: call it FIRST in `main`, before any thread. It returns on an ordinary start, and never returns
//!   when this crate has re-executed the binary (with [`INIT_STAGE_ARG`] as the first argument).
//! - [`Runtime::new`]: once per process; `&Runtime` can be shared between threads.
//! - [`Runtime::create`]: sets everything up without running the spec's program. [`Created::pid`] identifies the
//!   network namespace to move a veth into; [`Created::take_console`] is the terminal's master.
//! - [`Created::pack`] and [`SavedContainer::unpack`] transfer a container to another process; [`apart`] forks one for that purpose.
//! - [`Created::start`]: nothing remains after an error.
//! - [`Running`]: signal, wait, limits and counters, delete. Its pidfd polls readable when the container exits.
//! - [`Runtime::exec`]: runs an additional program in a running container. [`Target`] is plain data and can be stored.
//! - [`cgroup::Cgroup::open`] and [`cgroup::remove_root`]: clean up after an owner that died.
//!
//! ```text
//!  caller                                   init stage (pid 1 of the container)
//!  clone3 into new namespaces ------------> waits
//!  maps ids, joins cgroups, makes detached
//!  and idmapped mounts, sends the plan ---> executes Step after Step, pivots, installs the filter
//!  create() returns <---------------------- Ready (with the terminal's master)
//!  start() -------------------------------> forks the program, which drops ids and capabilities, and executes
//!  start() returns <----------------------- Started, or why not
//!  wait() <-------------------------------- reaps and forwards signals; Exited or Signaled; ends
//! ```
//!
//! Invariants:
//! - Only the caller is privileged on the host. It does the privileged work (layers, ids, limits) from outside, before
//!   the program exists; the stage holds no descriptor of a host directory when the program starts.
//! - No path inside the root is resolved from outside of it: `stage::tree` opens every one with `openat2`.
//! - No binary of the container runs before ids, capabilities and filter are final.
//! - The stage's binary cannot be written from inside a container, and a joining process becomes visible there only
//!   after it has dropped all access to the host.
//! - A threaded caller never runs its own code after fork: the child makes only system calls until exec.
//!
//! Failure model: a failed create or start leaves nothing. If the caller dies, the container dies too
//! ([`OwnerExit::Kill`]) and leaves an empty cgroup. A setting that the host does not permit (raising limits) causes a
//! warning. Kernel support for detached and idmapped overlay layers is detected by trying them.
//!
//! Tested by unit tests of the plan, the filter and a v2 tree of plain files, and as root by `tests/it`, which runs
//! busybox and escape attempts (`root/escapes`). `examples/lifecycle.rs` is a benchmark.
#![warn(missing_docs)]

mod apart;
mod apparmor;
pub mod cgroup;
mod channel;
pub mod console;
mod container;
mod dropped_signal;
mod error;
mod join;
mod launch;
mod limits;
pub mod oci;
mod plan;
mod rootfs;
mod seccomp;
mod spec;
mod stage;
mod sys;

pub use apart::apart;
pub use apparmor::unload_profile;
pub use console::Console;
pub use container::{Created, Exit, Running, Runtime, SavedContainer, Stdio, Target};
pub use error::{CreateError, DeleteError, ExecError, StartError};
pub use join::Joined;
pub use launch::StageBinary;
pub use spec::{
    Access, Capabilities, Directory, Init, Mount, MountFlags, MountKind, Network, NewPrivileges, OwnerExit, Ownership,
    Program, Resource, Rlimit, Root, Seccomp, Spec, TextFile, Upper, User, UserNamespace, WindowSize,
};

pub use stage::init_stage;
pub use sys::{give_heap_back, give_memory_back, hide_lower, limit_free_heap};

/// The first argument when this binary re-executes itself; [`init_stage`] checks for it.
pub const INIT_STAGE_ARG: &str = "runtime-init";
