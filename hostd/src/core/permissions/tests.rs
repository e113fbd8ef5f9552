use std::collections::BTreeSet;

use api::keyring::RING;
use api::trust::{AUTHORITY, HOSTS, SUBNETS, TOKENS};

use super::*;
use crate::core::system_apps::SYSTEM_APPS;

fn job(app: &str) -> Peer {
    Peer::Job(Some(AppName::parse(app).unwrap()))
}

#[test]
fn each_socket_accepts_exactly_its_roles() {
    for (socket, expected) in [
        (Socket::HostApi, &["controller", "gitd"][..]),
        (Socket::Keyring, &["controller"]),
        (Socket::RouteKeys, &["router"]),
        (Socket::Keys, &[]),
        (Socket::Discovery, &[]),
        (Socket::Upgrade, &[]),
    ] {
        let apps = SYSTEM_APPS.into_iter().chain(["blog", "controller2"]);
        assert_eq!(apps.filter(|app| may_use(&job(app), socket)).collect::<Vec<_>>(), expected, "{socket:?}");
        assert!(may_use(&Peer::Outside, socket), "{socket:?}");
        assert!(!may_use(&Peer::Job(None), socket), "{socket:?}");
    }
}

#[test]
fn jobs_without_a_store_role_have_no_access() {
    assert_eq!(store_access(&Peer::Outside), None);
    for peer in [job("gitd"), job("blobs"), job("blog"), Peer::Job(None)] {
        assert_eq!(store_access(&peer), Some(Permissions::default()), "{peer:?}");
    }
}

#[test]
fn no_job_reaches_the_ca_the_member_list_or_the_keyring() {
    for app in SYSTEM_APPS {
        let access = store_access(&job(app)).unwrap();
        for table in [AUTHORITY.prefix(), HOSTS.prefix(), SUBNETS.prefix(), TOKENS.prefix(), RING.prefix()] {
            let overlaps = |prefix: &&str| table.starts_with(*prefix) || prefix.starts_with(table);
            assert!(!access.readable.iter().chain(access.writable).any(overlaps), "{app} reaches {table}");
        }
    }
}

#[test]
fn roles_cannot_touch_each_others_leases() {
    let marks: BTreeSet<u8> = STORE.iter().map(|(_, access)| access.leases).filter(|mark| *mark != 0).collect();
    assert_eq!(marks.len(), STORE.len());
}

#[test]
fn only_the_git_receiver_sees_the_controllers_socket() {
    for app in SYSTEM_APPS.into_iter().chain(["blog"]) {
        let visible = visible_sockets(&AppName::parse(app).unwrap());
        assert_eq!(visible.services.contains(&"controller"), app == "gitd", "{app}");
        assert_eq!(visible.hosts, ["controller", "gitd", "blobs"].contains(&app), "{app}");
    }
}
