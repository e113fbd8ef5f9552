//! The operator's policy as rules: denied destinations, exceptions, and host ports opened to apps.

use core::net::Ipv4Addr;
use std::collections::BTreeMap;

use host_types::network::{CLOUD_SERVICES, Destination, HostPort};

use super::{Match, Policy, Rule, Verdict, single};
use crate::core::subnet::Subnet;

/// The operator's policy for jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// Destinations that jobs may not connect to.
    pub deny: Vec<Destination>,
    /// Exceptions for all jobs.
    pub allow: Vec<Destination>,
    /// Additional access, by group.
    pub groups: BTreeMap<String, Grants>,
}

/// Additional access of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    /// Exceptions to [`Access::deny`].
    pub allow: Vec<Destination>,
    /// Ports that it may connect to, on every host.
    pub host_ports: Vec<HostPort>,
}

/// [`Access`] for the jobs of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobAccess {
    /// Destinations that jobs may not connect to.
    pub deny: Vec<Destination>,
    /// Exceptions for all jobs.
    pub allow: Vec<Destination>,
    /// Additional access, by the job's address.
    pub jobs: BTreeMap<Ipv4Addr, Grants>,
}

/// Rules for `chain` that accept the opened host ports. Never the cluster's own: a job that reaches the VXLAN port can
/// forge packets of any job.
pub(super) fn host_ports(policy: &Policy, chain: &'static str) -> Vec<Rule> {
    let is_reserved = |port: &HostPort| {
        policy.overlay.as_ref().is_some_and(|overlay| matches!(port.number().checked_sub(overlay.port), Some(0 | 1)))
    };
    let mut rules = Vec::new();
    for (job, grants) in &policy.access.jobs {
        for port in grants.host_ports.iter().filter(|port| !is_reserved(port)) {
            let port = match *port {
                HostPort::Tcp(number) => Match::Tcp(number),
                HostPort::Udp(number) => Match::Udp(number),
            };
            rules.push(Rule { chain, when: vec![Match::Source(single(*job)), port], then: Verdict::Accept });
        }
    }
    rules
}

/// The last rules of `job-out`. An exception therefore cannot open other jobs, other hosts or metadata addresses.
pub(super) fn outbound(access: &JobAccess) -> Vec<Rule> {
    if access.deny.is_empty() {
        return Vec::new();
    }
    let mut rules: Vec<Rule> = access.allow.iter().map(|to| rule(None, to, Verdict::Accept)).collect();
    for (job, grants) in &access.jobs {
        rules.extend(grants.allow.iter().map(|to| rule(Some(*job), to, Verdict::Accept)));
    }
    rules.extend(access.deny.iter().map(|to| rule(None, to, Verdict::Reject)));
    rules
}

/// The rules that keep jobs from the services that a cloud offers to its machines.
pub(super) fn cloud_services() -> impl Iterator<Item = Rule> {
    CLOUD_SERVICES.iter().map(|to| rule(None, to, Verdict::Reject))
}

fn rule(job: Option<Ipv4Addr>, to: &Destination, then: Verdict) -> Rule {
    let range = Subnet::of(to.address, to.prefix.min(32)).expect("at most 32 bits");
    let source = job.map(|job| Match::Source(single(job)));
    let when = source.into_iter().chain([Match::Destination(range)]).chain(to.port.map(Match::Tcp)).collect();
    Rule { chain: "job-out", when, then }
}
