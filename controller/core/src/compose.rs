//! Plans the deployment of a Compose project, with one app for each service.
//!
//! [`plan`] compares a project with its apps and lists every step that is outstanding. [`Plan::next`] chooses the one to take. The caller
//! takes it and plans again, so a run keeps no state that another would need: a run that is cut off is finished by the next.
//!
//! | Stage | Phase | Steps | Undo |
//! |---|---|---|---|
//! | Building | Create | Create, adopt or undelete the missing apps, without jobs, and store the project's secrets | |
//! | | Provision | Create the datastores that builds need | |
//! | | Image | The client pulls or builds the images | |
//! | | Fill | The client uploads the first files of new volumes | |
//! | Switching | Prepare | Rename services, add names and links, and remove the routes of ports that are closed | Names and links return |
//! | | Handover | Stop the services whose volumes others take over, and wait for their exit | They start, after their successors' exit |
//! | | Start | Run the release commands. Then, in the order of `depends_on`: provision, deploy, scale and change routes | Releases, counts and routes return, and a resource that replaced a service goes |
//! | Finishing | Finish | Move routes between services. Remove the names, links and datastores that only replaced jobs needed | |
//! | | Retire | Stop or remove the apps of removed services | |
//! | | Withdraw, Publish | Remove the routes of domains, and then add the new ones | |
//! | | Settle | Set tasks, autoscaling, standbys and the routes of paths, and record the result | |
//!
//! A run stores the [`baseline`] before it switches, and the [`revision`] before it finishes. After a failure in between, it follows
//! the plans of [`undo`].

mod abandoned;
mod commands;
mod datastores;
mod declared;
mod drift;
mod environments;
mod export;
mod guards;
mod holds;
mod items;
mod managed;
mod moved;
mod names;
mod native;
mod owned;
mod ports;
mod preview;
mod proxy;
mod revisions;
mod route_moves;
mod schedule;
mod sharing;
mod state;
mod steps;
mod target;
mod undo;
mod variables;
mod volume_names;
mod volumes;

pub use abandoned::check_consent;
pub use commands::{Command, Priority};
pub use declared::plan_declared;
pub use environments::localize;
pub use export::export;
pub use items::Item;
pub use managed::NewDatabase;
pub use names::{app_name, home_name, is_member, membership};
pub use ports::Address;
pub use preview::{confine, copied_meta, follow_renames, scrub_variables};
pub use revisions::{file_of, keep_held, reuse, revision};
pub use schedule::{BuildOrder, Next, Phase, Plan, ServicePlan, Step};
pub use sharing::mounted;
pub use state::{
    Cluster, DataCopy, META_APP, META_MANAGED, Member, Settings, dependencies, is_long_running, is_managed,
};
pub use steps::{down, plan};
pub use target::{BEFORE_FIRST, Target, may_complete, rollout};
pub use undo::{baseline, is_switched, note_steps, stop_order, undo};
pub use variables::{Secrets, generated, needs_home, preview_environment};
