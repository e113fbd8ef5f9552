use core::net::Ipv4Addr;

use stdx::Rng;

use super::*;

const POLICY: Policy = Policy {
    http_port: 80,
    ssh_port: 2222,
    subnet: Subnet { address: Ipv4Addr::new(10, 213, 0, 0), prefix: 24 },
    has_external_store: false,
    architecture: "amd64",
    needs_wireguard: false,
};

const EXPIRES_MS: u64 = 1_000;

fn new_token() -> Token {
    Token::new(&[7; 32])
}

fn request(token: &Token, host: &str) -> JoinRequest {
    JoinRequest {
        token: token.to_string(),
        host: HostId::parse(host).unwrap(),
        public_key: "04AB".to_owned(),
        http_port: 80,
        ssh_port: 2222,
        opens_seals: true,
        routes: Vec::new(),
        wireguard: Some(false),
        architecture: None,
        takes_etcd: false,
        names_etcd: false,
    }
}

fn row(token: &Token, revision: u64) -> Row<TokenRecord> {
    let value = TokenRecord { proof: token.proof(), expires_ms: EXPIRES_MS };
    Row { id: token.name(), value, revision, created: revision }
}

#[test]
fn token_must_be_stored_genuine_and_unexpired() {
    let token = new_token();
    let mut forged = new_token();
    forged.id = token.id;
    let cases = [
        (&token, true, 0, None),
        (&token, true, EXPIRES_MS, None),
        (&token, true, EXPIRES_MS + 1, Some(Fault::InvitationExpired)),
        (&token, false, 0, Some(Fault::InvitationInvalid)),
        (&forged, true, 0, Some(Fault::InvitationInvalid)),
        // The error does not reveal that the name exists.
        (&forged, true, EXPIRES_MS + 1, Some(Fault::InvitationInvalid)),
    ];
    for (case, (shown, is_stored, now_ms, expected)) in cases.into_iter().enumerate() {
        let result = POLICY.authorize(&request(shown, "h2"), shown, is_stored.then(|| row(&token, 1)), now_ms);
        assert_eq!(result.err().map(|error| error.fault()), expected, "case {case}");
    }
}

#[test]
fn malformed_token_and_the_wrong_kind_of_store_are_rejected() {
    let token = new_token();
    let good = request(&token, "h2");
    assert!(Policy::token(&good).unwrap() == token);
    let malformed = JoinRequest { token: "sj1-x".to_owned(), ..good.clone() };
    assert_eq!(Policy::token(&malformed).err().unwrap().code, Code::Validation);
    let refusal = |has_external_store, takes_etcd, names_etcd| {
        let request = JoinRequest { takes_etcd, names_etcd, ..good.clone() };
        let result = Policy { has_external_store, ..POLICY }.authorize(&request, &token, Some(row(&token, 1)), 0);
        result.err().map(|error| error.fault())
    };
    assert_eq!([refusal(true, true, false), refusal(true, true, true), refusal(false, true, false)], [None; 3]);
    assert_eq!(refusal(true, false, false), Some(Fault::VersionsDiffer));
    assert_eq!(refusal(false, true, true), Some(Fault::Validation));
}

#[test]
fn settings_must_match_and_are_revealed_only_with_a_valid_token() {
    let token = new_token();
    let good = request(&token, "h2");
    for (request, expected) in [
        (JoinRequest { http_port: 8080, ..good.clone() }, "--http-port 80, not 8080"),
        (JoinRequest { ssh_port: 22, ..good.clone() }, "--ssh-port 2222, not 22"),
        (
            JoinRequest { architecture: Some("arm64".to_owned()), ..good.clone() },
            "are amd64, and this machine is arm64",
        ),
        (JoinRequest { opens_seals: false, ..good }, "older version"),
    ] {
        let error = POLICY.authorize(&request, &token, Some(row(&token, 1)), 0).unwrap_err();
        assert!(error.message.contains(expected), "{}", error.message);
        assert_eq!(POLICY.authorize(&request, &token, None, 0).unwrap_err().fault(), Fault::InvitationInvalid);
    }
}

#[test]
fn encrypted_cluster_admits_only_hosts_with_wireguard() {
    let token = new_token();
    let policy = Policy { needs_wireguard: true, ..POLICY };
    let join = |wireguard| {
        policy.authorize(&JoinRequest { wireguard, ..request(&token, "h2") }, &token, Some(row(&token, 1)), 0)
    };
    assert_eq!(join(Some(false)).unwrap_err().fault(), Fault::WireguardMissing);
    assert_eq!(join(None).unwrap_err().fault(), Fault::VersionsDiffer);
    assert!(join(Some(true)).is_ok());
}

fn admit(routes: &[&str], allocations: &Allocations) -> Result<Admission, ApiError> {
    let routes = routes.iter().map(ToString::to_string).collect();
    let request = JoinRequest { routes, ..request(&new_token(), "h2") };
    POLICY.admit(&request, &Invitation { name: "t".to_owned(), revision: 1 }, allocations, 100)
}

#[test]
fn lowest_usable_subnet_is_allocated() {
    let check = |taken: u32, quarantined: &[(u32, u64)], routes: &[&str], expected: &str| {
        let quarantined = quarantined.iter().copied().collect();
        let result = admit(routes, &Allocations { is_id_taken: false, subnets: (0..taken).collect(), quarantined });
        let text = result.map_or_else(|error| error.message, |admission| admission.subnet.to_string());
        assert!(text.contains(expected), "{text}, not {expected}");
    };
    check(1, &[], &[], "10.213.1.0/24");
    check(1, &[(1, 101)], &[], "10.213.2.0/24");
    check(1, &[(1, 100)], &[], "10.213.1.0/24");
    check(255, &[(255, 101)], &[], "10.213.255.0/24");
    check(256, &[], &[], "network is full");
    check(1, &[], &["10.213.1.128/25", "10.213.2.0/23"], "10.213.4.0/24");
    check(1, &[], &["192.168.0.0/16", "not a route"], "10.213.1.0/24");
    check(2, &[], &["10.213.1.7/32"], "use 10.213.1.0/24, which overlaps");
}

#[test]
fn host_id_is_unique_and_key_is_normalized() {
    let taken = Allocations { is_id_taken: true, ..Allocations::default() };
    assert_eq!(admit(&[], &taken).unwrap_err().fault(), Fault::HostIdTaken);
    assert_eq!(admit(&[], &Allocations::default()).unwrap().key, "04ab");
}

/// A store with compare-and-swap, and the joins that it committed.
#[derive(Default)]
struct Cluster {
    revisions: BTreeMap<String, u64>,
    members: Vec<Admission>,
    /// Tokens that were used or revoked.
    spent: BTreeSet<String>,
}

impl Cluster {
    fn revision(&self, key: &str) -> u64 {
        self.revisions.get(key).copied().unwrap_or(0)
    }

    fn decide(&self, token: &Token, host: &str) -> Result<Admission, ApiError> {
        let request = request(token, host);
        let stored = self.revisions.get(&TOKENS.key(&[&token.name()])).map(|revision| row(token, *revision));
        let invitation = POLICY.authorize(&request, &Policy::token(&request)?, stored, 0)?;
        let allocations = Allocations {
            is_id_taken: self.revision(&HOSTS.key(&[host])) != 0,
            subnets: self.members.iter().map(|member| member.subnet.number()).collect(),
            ..Allocations::default()
        };
        POLICY.admit(&request, &invitation, &allocations, 0)
    }

    fn commit(&mut self, admission: Admission, revision: u64, skipped: Option<usize>) -> Result<(), String> {
        let conditions = admission.conditions();
        let holds =
            |(at, (key, required)): (usize, &(String, u64))| skipped == Some(at) || self.revision(key) == *required;
        if !conditions.iter().enumerate().all(holds) {
            return Ok(());
        }
        if !self.spent.insert(admission.invitation.name.clone()) {
            return Err("a spent token admitted a host".to_owned());
        }
        if self.members.iter().any(|member| member.host == admission.host) {
            return Err("two members share an id".to_owned());
        }
        if self.members.iter().any(|member| member.subnet == admission.subnet) {
            return Err("two members share a subnet".to_owned());
        }
        self.revisions.remove(&TOKENS.key(&[admission.invitation.name()]));
        self.revisions.extend(member_keys(&admission).map(|key| (key, revision)));
        self.members.push(admission);
        Ok(())
    }
}

fn member_keys(member: &Admission) -> [String; 2] {
    [HOSTS.key(&[member.host.as_str()]), SUBNETS.key(&[&member.subnet.number().to_string()])]
}

/// Interleaves invitations, revocations, removals and joins whose commit is delayed. `skipped` plants a bug: that condition is
/// ignored. Returns the number of joins.
fn simulate(seed: u64, skipped: Option<usize>) -> Result<usize, String> {
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::default();
    let mut tokens: Vec<Token> = Vec::new();
    let mut pending: Vec<Admission> = Vec::new();
    let mut joins = 0;
    for revision in 1..400 {
        let recent = tokens.iter().rev().nth(rng.index(3)).cloned();
        match (rng.below(12), recent) {
            (0, _) | (_, None) => {
                let token = new_token();
                cluster.revisions.insert(TOKENS.key(&[&token.name()]), revision);
                tokens.push(token);
            }
            (1, Some(token)) if rng.chance(1, 3) => {
                cluster.revisions.remove(&TOKENS.key(&[&token.name()]));
                cluster.spent.insert(token.name());
            }
            (2, _) if !cluster.members.is_empty() => {
                let removed = cluster.members.swap_remove(rng.index(cluster.members.len()));
                cluster.revisions.retain(|key, _| !member_keys(&removed).contains(key));
            }
            (3..6, _) if !pending.is_empty() => {
                let before = cluster.members.len();
                cluster.commit(pending.swap_remove(rng.index(pending.len())), revision, skipped)?;
                joins += cluster.members.len() - before;
            }
            (_, Some(token)) => pending.extend(cluster.decide(&token, &format!("h{}", rng.below(4)))),
        }
    }
    Ok(joins)
}

#[test]
fn concurrent_joins_share_no_token_id_or_subnet() {
    testkit::sweep("concurrent_joins_share_no_token_id_or_subnet", |seed| {
        assert!(simulate(seed, None).unwrap() > 0);
    });
}

#[test]
fn simulation_finds_each_missing_condition() {
    for (skipped, expected) in ["spent token", "share an id", "share a subnet"].into_iter().enumerate() {
        let (_, found) = testkit::find(200, |seed| simulate(seed, Some(skipped)).map(drop)).unwrap();
        assert!(found.contains(expected), "{found}");
    }
}
