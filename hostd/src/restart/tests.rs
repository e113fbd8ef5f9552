use api::discovery::Instance;
use testkit::TempDir;

use super::*;

/// Writes keys under a new lease. Instances are named `SERVICE/JOB`.
fn hold(store: &StoreClient, ttl_seconds: u64, instances: &[String], other: &str) -> (LeaseId, Vec<String>) {
    let lease = store.lease_grant(Duration::from_secs(ttl_seconds)).unwrap();
    let mut keys = vec![other.to_owned()];
    store.txn(Txn::new().put_leased(other, "{}", Some(lease)), Repeat::Harmless).unwrap();
    for (service, job) in instances.iter().filter_map(|name| name.split_once('/')) {
        let instance = Instance::up(service.parse().unwrap(), job.parse().unwrap(), "10.0.0.1:80".to_owned());
        INSTANCES.put(store, &[service, job], &instance, Some(lease)).unwrap();
        keys.push(INSTANCES.key(&[service, job]));
    }
    (lease, keys)
}

#[test]
fn keys_of_this_host_outlive_their_short_leases_and_no_others() {
    for daemon in [Daemon::Exiting, Daemon::Running] {
        let dir = TempDir::new("restart");
        let replica = consensus::Replica::open(consensus::Options::new(&dir.path().join("store"), "one")).unwrap();
        let socket = dir.path().join("store.sock");
        let _name = replica.serve(&socket).unwrap();
        let store = StoreClient::new(&socket);
        let many: Vec<String> = (0..KEYS_PER_TXN + 30).map(|number| format!("web/h1-{number}")).collect();
        let own = hold(&store, 14, &many, &PRESENCE.key(&["h1"]));
        let member = hold(&store, 14, &["db/h1-a".to_owned()], &LIVE_MEMBERS.key(&["db", "1"]));
        let patient = hold(&store, 60, &["cache/h1-b".to_owned()], &LIVE_MEMBERS.key(&["cache", "1"]));
        let foreign = hold(&store, 14, &["web/h2-a".to_owned()], &PRESENCE.key(&["h2"]));
        let contents = || {
            let records = store.scan(INSTANCES.prefix()).map(Result::unwrap);
            records.map(|record| (record.key, record.value, record.created)).collect::<Vec<_>>()
        };
        let before = contents();

        extend_leases(&store, &"h1".parse().unwrap(), daemon).unwrap();

        assert_eq!(contents(), before, "the age of an instance decides who leads");
        let longer = store.lease_info(store.lease_of(&own.1[0]).unwrap().unwrap()).unwrap();
        assert_eq!((longer.ttl, longer.keys.len()), (RESTART_TTL, own.1.len() + member.1.len()));
        for (lease, keys) in [patient, foreign] {
            assert_eq!(store.lease_info(lease).unwrap().keys.len(), keys.len());
        }
        assert!(!store.lease_keepalive(member.0).unwrap(), "the member writes its keys again");
        assert_eq!(store.lease_keepalive(own.0).unwrap(), daemon == Daemon::Exiting);
        replica.close();
    }
}
