//! Adds a connection's webhook to its repository.

use api::controller::ConnectionRecord;
use serde_json::Value;

use super::api::Api;
use crate::core::dialect::Change;
use crate::core::messages::Failure;

/// One with the same URL is replaced, since it may have an earlier secret.
pub(super) fn add(connection: &ConnectionRecord, url: &str, secret: &str) -> Result<(), Failure> {
    let api = Api::new(connection)?;
    let hooks = api.all("/hooks?per_page=100", "")?;
    let same = hooks.iter().filter(|hook| hook["config"]["url"] == url || hook["url"] == url);
    for id in same.filter_map(|hook| hook["id"].as_u64()) {
        api.change(&Change { method: "DELETE", path: format!("/hooks/{id}"), body: Value::Null })?;
    }
    api.change(&api.dialect.webhook(url, secret)).map(drop)
}
