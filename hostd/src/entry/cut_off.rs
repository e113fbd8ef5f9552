//! While this host has no quorum, asks the outside whether other hosts serve without it, and then withdraws it from its name
//! server's answers and from its routers' readiness path.
//!
//! It asks the other hosts' routers at their public addresses. Those may be cut off too, so it also takes the ways of a visitor: its
//! resolver if the hosts are name servers, and otherwise the addresses of the cluster's domain, as those of a load balancer.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use api::entry::EntryStatus;
use api::objects::chosen_domain;
use discovery::core::dns::public::left_out_label;
use discovery::resolver::delegation;
use os::signal::Shutdown;
use rpc::{CallError, Client};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::route::READY_WITHOUT_PATH;

use super::names::Answers;
use crate::config::Config;
use crate::core::cut_off::{Connection, Round};

/// Interval between looks at the store's leader. The other hosts take about twice as long to leave this one out.
const JOINED_INTERVAL: Duration = Duration::from_secs(2);

/// The rest between two rounds of questions.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// Timeout for a connection to a router, and for its response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The hosts that are asked in one round, and the addresses of the domain.
const ASKED_MAX: usize = 8;

/// The interval at which a host with an external store notes the other hosts.
const READ_INTERVAL: Duration = Duration::from_secs(30);

/// The hosts and the cluster's domain, as they were last read.
#[derive(Default)]
struct Known {
    entry: Option<(EntryStatus, String)>,
    read_at: Option<stdx::Instant>,
}

impl Known {
    fn refresh(&mut self, config: &Config, store: &StoreClient) {
        if let (Ok(status), Ok(domain)) = (EntryStatus::read(store), chosen_domain(store)) {
            self.entry = Some((status, domain.unwrap_or_else(|| config.domain.clone())));
            self.read_at = Some(os::clock::now());
        }
    }
}

/// Follow this host's connection until `shutdown`.
pub(super) fn follow(config: &Config, store: &StoreClient, answers: &Arc<Answers>, shutdown: &Shutdown) -> Result<()> {
    let (config, store, answers, shutdown) =
        (config.clone(), store.clone().stale(), Arc::clone(answers), shutdown.clone());
    os::thread::spawn("cut-off", move || {
        let mut connection = Connection::Joined;
        // An earlier daemon may have withdrawn the routers.
        let mut are_routers_withdrawn = true;
        let mut known = Known::default();
        let check = api::overview::LeaderCheck::new(&config.run_dir);
        while !shutdown.wait_for(os::clock::until_turn(if connection == Connection::Joined {
            JOINED_INTERVAL
        } else {
            ROUND_INTERVAL
        })) {
            let was_withdrawn = connection.is_withdrawn();
            connection = if check.has_leader() == Some(false) {
                // Its own name server must not answer its question.
                answers.set_connection(if was_withdrawn { &connection } else { &Connection::Alone });
                if config.store.is_none() {
                    known.refresh(&config, &store);
                }
                let round = known.entry.as_ref().and_then(|(status, domain)| ask(&config, status, domain).ok());
                connection.after(round.unwrap_or_default())
            } else {
                // An external store cannot be read once this host is cut off.
                if config.store.is_some() && known.read_at.is_none_or(|at| os::clock::now().since(at) >= READ_INTERVAL)
                {
                    known.refresh(&config, &store);
                }
                Connection::Joined
            };
            answers.set_connection(&connection);
            match (was_withdrawn, connection.is_withdrawn()) {
                (false, true) => {
                    log::warn!("this host is cut off, and the others serve without it; it sends visitors to them")
                }
                (true, false) => log::info!("this host no longer sends visitors to the others"),
                _ => {}
            }
            if connection.is_withdrawn() || are_routers_withdrawn {
                let is_told = tell_routers(&config, connection.is_withdrawn());
                are_routers_withdrawn = connection.is_withdrawn() || !is_told;
            }
        }
    })?;
    Ok(())
}

/// Returns false if a router may not have been told.
fn tell_routers(config: &Config, is_withdrawn: bool) -> bool {
    let mut is_told = true;
    for socket in api::paths::sockets_here(&config.run_dir, api::router::SERVICE) {
        let told = Client::socket(&socket).timeout(Some(TIMEOUT)).call(&api::router::WITHDRAWAL, &[], &is_withdrawn);
        is_told &= match told {
            Ok(()) => true,
            // The socket of a dead router.
            Err(CallError::Connect { source, .. }) => {
                matches!(source.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound)
            }
            // An earlier version has no such endpoint.
            Err(CallError::Refused(error)) => !error.retryable,
            Err(_) => false,
        };
    }
    is_told
}

fn ask(config: &Config, status: &EntryStatus, domain: &String) -> Result<Round> {
    let (own, mut others): (Vec<_>, Vec<_>) = status.hosts.iter().partition(|host| host.id == config.host);
    let own = own.iter().flat_map(|host| host.addresses.iter().copied()).into_set();
    if others.is_empty() {
        return Ok(Round::default());
    }
    others.sort_by_key(|host| !host.is_live);
    let direct = Vec::from_iter(others.iter().take(ASKED_MAX).flat_map(|host| host.addresses.iter().copied()));
    let name = format!("slipway-ready.{domain}");
    let resolve = |name: &str| delegation::addresses(super::check::resolver(), name).unwrap_or_default();
    let mut round = Round { own, ..Round::default() };
    std::thread::scope(|scope| {
        let asking = os::thread::scoped(scope, "cut-off", || ready_without(config, &direct, &name))?;
        let served = &status.settings.domains;
        if let Some((served, own)) = served.get(domain).or(served.first()).zip(round.own.first()) {
            // No cache has a random name.
            let label = left_out_label(u32::try_from(os::entropy::seed() >> 32).unwrap_or(0), *own);
            let name = format!("{label}.{served}");
            if delegation::has_text(super::check::resolver(), &name, &label) {
                round.listed = resolve(&name);
            }
        }
        if !served.contains(domain) && !domain.ends_with("localhost") {
            let is_new = |address: &IpAddr| !direct.contains(address) && !round.own.contains(address);
            let shared = Vec::from_iter(resolve(&name).into_iter().filter(is_new).take(ASKED_MAX));
            round.ready_without = ready_without(config, &shared, &name);
        }
        round.ready_without.extend(asking.join().unwrap_or_default());
        Ok::<_, io::Error>(())
    })?;
    Ok(round)
}

/// Those of the addresses at which a router is ready, and has left this host out.
fn ready_without(config: &Config, addresses: &[IpAddr], name: &str) -> BTreeSet<IpAddr> {
    let request =
        format!("GET {READY_WITHOUT_PATH}{} HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n", config.host);
    let ask_one = |address: IpAddr| {
        let mut stream = TcpStream::connect_timeout(&SocketAddr::new(address, config.http_port), TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(request.as_bytes())?;
        io::read_to_string(stream.take(4_096))
    };
    // A router of an earlier version passes the request to an app.
    let is_proof = |response: String| response.starts_with("HTTP/1.1 200 ") && response.ends_with("\r\n\r\nready\n");
    std::thread::scope(|scope| {
        let start = |address: &IpAddr| {
            let address = *address;
            os::thread::scoped(scope, "cut-off", move || ask_one(address).is_ok_and(is_proof).then_some(address)).ok()
        };
        let threads = Vec::from_iter(addresses.iter().filter_map(start));
        threads.into_iter().filter_map(|thread| thread.join().ok()?).into_set()
    })
}
