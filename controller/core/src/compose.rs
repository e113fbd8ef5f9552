//! Plans the deployment of a Compose project, with one app for each service.
//!
//! [`plan`] compares a project with its apps and lists every step that is outstanding. [`Plan::next`] chooses the one to take. The caller
//! takes it and plans again, so a run keeps no state that another would need: a run that is cut off is finished by the next.
//!
//! | Phase | Steps |
//! |---|---|
//! | Create | Create the missing apps, without jobs |
//! | Image | The client pulls or builds the images. Running services have not been touched yet |
//! | Prepare | Add names and links, and remove the routes of ports that are closed |
//! | Fill | The client uploads the first files of new volumes |
//! | Handover | Stop the services whose volumes others take over, and wait until their jobs have exited |
//! | Start | In the order of `depends_on`: provision, deploy, scale and change routes |
//! | Finish | Remove the names and links that only replaced jobs needed |
//! | Retire | Stop or remove the apps of removed services |

mod managed;
mod names;
mod ports;
mod proxy;
mod schedule;
mod sharing;
mod state;
mod steps;
mod target;
mod undo;
mod volume_names;
mod volumes;

pub use managed::NewDatabase;
pub use names::{app_name, is_member};
pub use ports::Address;
pub use schedule::{Next, Phase, Plan, ServicePlan, Step};
pub use sharing::mounted;
pub use state::{Cluster, Member, Settings, is_long_running};
pub use steps::{down, plan};
pub use target::{Target, may_complete};
pub use undo::{remove_resources, restart, stop_order};
