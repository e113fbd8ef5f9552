//! The git receiver: stores each app's repository, serves it over SSH and HTTP, and passes commits to the `builder` crate.
//!
//! ```text
//! git ── port ─┬─ sshd ── shell ─┐            ┌─ git upload-pack
//!              └─ http ──────────┴─ Session ──┼─ push ──── git index-pack ──┐
//! controller ── builds ─────────────┘         ├─ upload ── git fast-import ─┴─ pack to the blob store ─┐
//!                                             └─ rebuild ──────────────────────────────────────────────┴─ builder ── refs
//! ```
//! A push of another branch goes to a preview, which is an app with a repository of its own. `connections` deploys from a forge.
//! OpenSSH handles the cryptography and git the packs, each as an unprivileged user that cannot open the platform's sockets.
//! A repository is a record in the controller and packs in the blob store. The volume is a cache, so the receiver can run on any host.
//!
//! Entry points: [`run`] is the role, and sshd runs [`shell`] and [`unauthenticated`].
//! Invariants: no client input reaches a shell, and only validated object IDs reach git's arguments; the branch points to the
//! running commit, and is absent while an upload or an image runs; a repository changes only under its app's build lock; a
//! receiver builds only after its predecessor has finished its pushes and exited.
//! `core` has table and fuzz tests. `testbed` tests the rest with real clients and malformed input.
#![forbid(unsafe_code)]

mod builds;
mod cleanup;
mod connections;
pub mod core;
mod events;
mod gate;
mod git;
mod history;
mod http;
mod limits;
mod mailbox;
mod options;
mod port;
mod previews;
mod promoted;
mod protocol;
mod receive;
mod receiver;
mod repository;
mod serve;
mod session;
pub mod shell;
mod sideband;
mod source;
mod sshd;
mod takeover;
pub mod unauthenticated;

pub use builder::serve_pull;
pub use limits::REPOSITORY_BYTES_MAX;
pub use options::Options;
pub use serve::run;
