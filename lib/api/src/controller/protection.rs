//! The bodies of protected apps, and of the rule for host ports.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::{ApiError, AppId, Fault};

use crate::dashboard::CONFIRM_PATH;

/// A request to protect an app with its environment, or to lift that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Protection {
    /// Whether destroying data needs a person's confirmation.
    pub protected: bool,
}

/// A request that needs a person's confirmation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Confirmation {
    /// The id, which follows from the caller's credential and the action.
    pub id: String,
    /// The action, such as `delete app shop`.
    pub action: String,
    /// The parts of the action, by their digests. The confirmation also covers a request with only some of them.
    #[serde(default)]
    pub parts: types::app::Map,
    /// The apps that it affects. Confirming needs the role `app-admin` for all of them, or `cluster-admin` if there are none.
    pub apps: Vec<AppId>,
    /// The caller that wants it.
    pub requested_by: String,
    /// The person who has confirmed it. Until it expires, that caller can then repeat the request.
    pub confirmed_by: Option<String>,
    /// Expiry time, in Unix milliseconds.
    pub expires_ms: u64,
}

impl Confirmation {
    /// The link and the id in the error `confirmation_required`, if the cluster has a dashboard.
    #[must_use]
    pub fn link_in(error: &ApiError) -> Option<(&str, &str)> {
        let words = error.advice().split(' ').filter(|_| error.fault() == Fault::ConfirmationRequired);
        words.filter_map(|word| Some((word, word.split_once(CONFIRM_PATH)?.1))).next()
    }
}

/// The role that publishing a port on the hosts needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostPortRule {
    /// Whether it is that of a TCP route on the same port. Otherwise `app-deploy` is enough.
    pub restricted: bool,
}

/// The switch between the permissions of new clusters and those of earlier versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Strictness {
    /// Whether those of new clusters apply.
    pub strict: bool,
}
