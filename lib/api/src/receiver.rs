//! The git receiver's API. Pushes do not use it: they arrive over SSH or through the router.

use rpc::endpoint::{Endpoint, Lines, Raw};

use crate::controller::FOR_KEY;
use crate::controller::builds::{BuildEvent, NewBuild};
use crate::controller::images::{NewPull, PullEvent};
use crate::controller::previews::CommitRange;

/// The service's name in the run directory.
pub const SERVICE: &str = host_api::services::RECEIVER;

/// Its name below the cluster's domain.
pub const HOST: &str = "git";

/// The public half of its SSH key, as a line for `known_hosts` without the host.
pub const HOST_KEY: Endpoint<(), String> = Endpoint::get("/host-key");

/// The controller's [`BUILD_CREATE`](crate::controller::BUILD_CREATE), forwarded with the app's name and the user's credentials.
pub const BUILD: Endpoint<NewBuild, Lines<BuildEvent>> = Endpoint::post("/apps/:app/builds");

/// The controller's [`BUILD_UPLOAD`](crate::controller::BUILD_UPLOAD), forwarded in the same way.
pub const UPLOAD: Endpoint<Raw, Lines<BuildEvent>> = Endpoint::post("/apps/:app/builds/upload");

/// The controller's [`IMAGE_PULL`](crate::controller::IMAGE_PULL), forwarded in the same way.
pub const PULL: Endpoint<NewPull, Lines<PullEvent>> = Endpoint::post("/apps/:app/images");

/// The headers that carry a token. The receiver presents them on the controller's socket for network clients.
pub const TOKEN_HEADERS: [&str; 2] = ["Authorization", "Auth-Key"];

/// The headers that identify a user without a token, on the controller's internal socket.
pub const INTERNAL_HEADERS: [&str; 2] = [FOR_KEY, crate::controller::BY];

/// Get the output of a running build so far, not masked.
pub const OUTPUT: Endpoint<(), String> = Endpoint::get("/builds/:build/output");

/// Cancel a running build.
pub const CANCEL: Endpoint<(), ()> = Endpoint::post("/builds/:build/cancel");

/// Compare the commits in the queries `old` and `new` in an app's repository. Null if it lacks one of them.
pub const COMMITS: Endpoint<(), Option<CommitRange>> = Endpoint::get("/apps/:app/commits");

/// Read the connection of the app with this id again, and poll its repository. With the query `wait`, it returns after the poll. See
/// [`CONNECTION_SYNC`](crate::controller::CONNECTION_SYNC) for `retry`.
pub const SYNC: Endpoint<(), ()> = Endpoint::post("/apps/:app/sync");

/// Add the webhook with this URL to the repository of the app with this id.
pub const WEBHOOK_ADD: Endpoint<String, ()> = Endpoint::post("/apps/:app/webhook");

/// A forge's webhook for the app with this id, at [`HOST`].
pub const WEBHOOK: Endpoint<Raw, Raw> = Endpoint::post("/.hooks/:app");

/// The name in the place of an app's id for the webhook of the GitHub App. No id has a dot.
pub const GITHUB_HOOK: &str = ".github";
