//! The common form of all work of several steps that the controller runs for an app.

use alloc::string::String;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An operation in progress. It continues without its client, and under any controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Operation {
    /// Its id. Any unique prefix selects it.
    pub id: String,
    /// `resource`, `restore`, `move`, `preview`, `trash`, `import`, `compose` or `cluster-restore`. Later versions may add others.
    pub kind: String,
    /// Its purpose and progress, in words.
    pub summary: String,
    /// The caller that started it; empty if that is not recorded.
    pub created_by: String,
    /// The time at which it is given up (RFC 3339), if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
    /// Whether it can still be cancelled.
    pub can_cancel: bool,
}
