//! `PUT /import` on a member's status port, by which an app replaces all data with that of a dump.
//!
//! The caller presents the password of a valid login, which already allows it to overwrite all data.

use std::io::Read as _;

use ring::digest::{SHA256, digest};
use rpc::endpoint::{Endpoint, Raw};
use rpc_server::serve::{Call, Exchange};
use types::datastore::View;

use crate::appliance::Appliance;
use crate::site::Site;

pub(super) const IMPORT: Endpoint<Raw, Raw> = Endpoint::put("/import");

/// Handle a request. The response is a line of text, because the caller is a shell script.
pub(super) fn respond<A: Appliance>(site: &Site, view: Option<&View>, call: &Call, exchange: &mut Exchange<'_>) {
    // Digests are compared, so that the time reveals nothing about a password.
    let hash = |text: &str| digest(&SHA256, text.as_bytes()).as_ref().to_vec();
    let presented = call.header("Authorization").and_then(|value| value.strip_prefix("Bearer ")).map(hash);
    let is_allowed =
        view.iter().flat_map(|view| site.logins(view)).any(|(_, password)| Some(hash(&password)) == presented);
    let (status, text) = match call.header("Content-Length").and_then(|length| length.parse().ok()) {
        _ if !is_allowed => (403, "the password is not that of a valid login".to_owned()),
        None => (411, "the request needs a Content-Length".to_owned()),
        Some(bytes) => {
            let mut body = exchange.body().take(bytes);
            let imported = A::new(site.clone()).import(&mut body, bytes);
            // The caller reads the response only after it has sent everything.
            let _ = std::io::copy(&mut body, &mut std::io::sink());
            imported.map_or_else(|error| (422, os::text::chain(&error)), |summary| (200, summary))
        }
    };
    exchange.whole(status, "text/plain", format!("{text}\n").as_bytes());
}
