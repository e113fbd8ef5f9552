//! An app's requests by path or by client: the sum of the parts that the hosts compute from their request logs.

use std::time::Duration;

use api::breakdown::{GROUPS_MAX, Grouping, HOST_BREAKDOWN, HostBreakdown, RequestBreakdown, Table};
use api::cell::{HOSTS, PRESENCE};
use api::overview::ask_all;
use rpc::CallError;
use rpc_server::serve::Call;
use types::{ApiError, Code, HostId};

use crate::records::routes;
use crate::records::state::Controller;

/// The range of a request that names none, in seconds.
const RANGE_DEFAULT_S: u64 = 3_600;

/// The groups of a request that names no limit: about one screen.
const LIMIT_DEFAULT: u64 = 20;

/// The time that a host has for reading an app's request logs. Clients wait a little longer for the controller.
const HOST_TIMEOUT: Duration = Duration::from_secs(25);

/// `GET /apps/:app/requests`. Every host is asked, since any may have routed to the app.
pub(super) fn of_app(controller: &Controller, call: &Call) -> Result<RequestBreakdown, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let query = host_query(call)?;
    let limit = usize::try_from(call.number("limit")?.unwrap_or(LIMIT_DEFAULT)).unwrap_or(usize::MAX);
    if !(1..=GROUPS_MAX).contains(&limit) {
        return Err(ApiError::invalid("limit", &format!("must be 1 to {GROUPS_MAX}")));
    }
    let present = PRESENCE.list(&controller.store, &[])?.0;
    let hosts = HOSTS.list(&controller.store, &[])?.0.into_iter().map(|row| row.value.id);
    let (live, mut missing): (Vec<HostId>, Vec<HostId>) =
        hosts.partition(|host| present.iter().any(|row| row.value.host == *host));
    let responses =
        ask_all(&controller.run_dir, live, HOST_TIMEOUT, |host| host.call(&HOST_BREAKDOWN, &[app.id.as_str()], &query));
    let mut table = Table::default();
    for (host, response) in responses {
        match response {
            Ok(part) => table.merge(part),
            Err(CallError::Refused(error)) if error.code == Code::RateLimited => return Err(error),
            Err(error) => {
                log::warn!(host:% = host, error:% = os::text::chain(&error); "failed to sum the requests of a host");
                missing.push(host);
            }
        }
    }
    missing.sort();
    let routes = routes::of_app(&controller.store, &app)?;
    let unlogged = routes.iter().filter(|route| route.policy.log_percent == Some(0));
    Ok(RequestBreakdown {
        by: query.by,
        from_ms: query.since_ms,
        unlogged_routes: unlogged.map(ToString::to_string).collect(),
        missing,
        ..table.rank(limit)
    })
}

fn host_query(call: &Call) -> Result<HostBreakdown, ApiError> {
    let by = match call.query("by") {
        None | Some("path") => Grouping::Path,
        Some("client") => Grouping::Client,
        Some(_) => return Err(ApiError::invalid("by", "must be path or client")),
    };
    let range_s = call.number("range")?.unwrap_or(RANGE_DEFAULT_S);
    if range_s == 0 {
        return Err(ApiError::invalid("range", "must be at least 1 second"));
    }
    Ok(HostBreakdown { by, since_ms: os::clock::wall().unix_millis().saturating_sub(range_s.saturating_mul(1_000)) })
}
