use std::collections::BTreeSet;

use stdx::Rng;

use super::*;
use crate::core::{firewalld, iptables, ruleset};

fn planned(chain: &str, save: &str) -> Vec<(Mark, Option<u64>)> {
    let table = iptables::parse(save);
    plan(&table, &table[chain], "slipway").add
}

#[test]
fn a_chain_that_drops_nothing_is_left_alone() {
    assert_eq!(planned("INPUT", ":INPUT ACCEPT [0:0]\n-A INPUT -j LOG\n-A INPUT -s 10.0.0.1 -j ACCEPT"), []);
}

#[test]
fn transit_goes_after_specific_rules_and_before_the_default_deny() {
    let rules = "-A FORWARD -d 10.0.0.0/8 -j DROP\n";
    assert_eq!(planned("FORWARD", &format!(":FORWARD ACCEPT [0:0]\n{rules}")), []);
    assert_eq!(planned("FORWARD", &format!(":FORWARD DROP [0:0]\n{rules}")), [(Mark::Transit, None)]);
    for tail in [
        "-A FORWARD -j REJECT --reject-with icmp-host-prohibited",
        "-A FORWARD -j LOG --log-prefix \"no \\\" -s entry\"\n-A FORWARD -p tcp -j REJECT\n-A FORWARD -j DROP",
        "-A FORWARD -j refuse\n-A refuse -j LOG\n-A refuse -j DROP",
    ] {
        let save = format!(":FORWARD ACCEPT [0:0]\n{rules}{tail}");
        assert_eq!(planned("FORWARD", &save), [(Mark::Transit, Some(2))], "{tail}");
    }
}

#[test]
fn transit_does_not_bypass_a_specific_drop_in_a_chain_that_ends_in_a_drop() {
    let rules = "-A FORWARD -j DOCKER-USER\n-A DOCKER-USER -d 10.0.0.0/8 -j DROP\n-A DOCKER-USER -j DROP";
    assert_eq!(planned("FORWARD", &format!(":FORWARD DROP [0:0]\n{rules}")), [(Mark::Transit, None)]);
    assert_eq!(planned("FORWARD", &format!(":FORWARD ACCEPT [0:0]\n{rules}")), []);
}

#[test]
fn local_goes_before_the_first_rule_that_may_drop() {
    let save = ":INPUT ACCEPT [0:0]\n-A INPUT -i lo -j ACCEPT\n-A INPUT -j ts-input\n\
                -A ts-input -s 100.64.0.0/10 ! -i tailscale0 -j DROP";
    assert_eq!(planned("INPUT", save), [(Mark::Local, Some(2))]);
}

fn random_rule(rng: &mut Rng, handle: u64) -> Rule {
    let to = format!("c{}", rng.next_u64() % 3);
    let actions =
        [Action::Continue, Action::Accept, Action::Drop, Action::Return, Action::Jump(to.clone()), Action::Goto(to)];
    let action = pick(rng, &actions).clone();
    let scope = *pick(rng, &[Scope::All, Scope::Broad, Scope::Specific, Scope::Specific]);
    let ours = ["", "a:local", "a:transit", "b:transit"];
    let comment = if action == Action::Accept { *pick(rng, &ours) } else { "" };
    Rule { handle, scope, action, comment: comment.to_owned() }
}

fn pick<'a, T>(rng: &mut Rng, all: &'a [T]) -> &'a T {
    &all[usize::try_from(rng.next_u64() % all.len() as u64).unwrap()]
}

#[test]
fn sim_two_networks_settle_in_one_step_each_and_keep_foreign_rules() {
    testkit::sweep("sim_two_networks_settle_in_one_step_each_and_keep_foreign_rules", |seed| {
        let mut rng = Rng::new(seed);
        let chain = |rng: &mut Rng| Chain {
            path: Some(*pick(rng, &[Path::Input, Path::Forward, Path::Output])),
            drops_by_default: *pick(rng, &[true, false]),
            rules: (0..rng.next_u64() % 8).map(|handle| random_rule(rng, handle)).collect(),
        };
        let table: Table = (0..3).map(|n| (format!("c{n}"), chain(&mut rng))).collect();
        let mut base = chain(&mut rng);
        let foreign = |chain: &Chain| chain.rules.iter().filter(|rule| rule.comment.is_empty()).count();
        let before = foreign(&base);
        let mut handle = 100;
        for owner in ["a", "b"] {
            let Plan { add, remove } = plan(&table, &base, owner);
            base.rules.retain(|rule| !remove.contains(&rule.handle));
            for (mark, next) in add {
                let at = base.rules.iter().position(|rule| Some(rule.handle) == next).unwrap_or(base.rules.len());
                handle += 1;
                let comment = comment(owner, mark);
                base.rules.insert(at, Rule { handle, scope: Scope::Specific, action: Action::Accept, comment });
            }
        }
        assert_eq!([plan(&table, &base, "a"), plan(&table, &base, "b")], [Plan::default(), Plan::default()]);
        assert_eq!(foreign(&base), before);
    });
}

#[test]
fn firewalld_gets_what_is_missing_and_loses_only_what_is_ours() {
    let own = ["s0".to_owned(), "s0x".to_owned()];
    let peers = BTreeSet::from(["192.0.2.8".parse().unwrap()]);
    let wanted = firewalld::Wanted { interfaces: own.to_vec(), peers, port: 7400, tunnel_ports: Vec::new() };
    let listing = |rules: &str, interfaces: &str| {
        format!(
            "dmz\n  interfaces: \n\npublic (default)\n  interfaces: \n  rich rules: \n\trule family=\"ipv4\" drop\n{rules}\n\
             trusted (active)\n  interfaces: wg0 {interfaces}\n"
        )
    };
    let calls = firewalld::plan(&listing("", "s0"), "public", "s", &own, &wanted);
    assert_eq!(calls[0], ["--zone=trusted", "--add-interface=s0x"]);
    assert_eq!((calls.len(), calls[1][0].as_str(), calls[1].len()), (2, "--zone=public", 4));
    let added = listing(&calls[1][1..].join("\n").replace("--add-rich-rule=", "\t"), "s0 s0x");
    assert!(firewalld::plan(&added, "public", "s", &own, &wanted).is_empty());
    let removal = firewalld::plan(&added, "public", "s", &own, &firewalld::Wanted::default());
    assert_eq!(removal[0], ["--zone=trusted", "--remove-interface=s0", "--remove-interface=s0x"]);
    assert_eq!(removal[1].join(" "), calls[1].join(" ").replace("--add-", "--remove-"));
}

#[test]
fn fuzz_parsers_of_foreign_rules() {
    let nest = |kind: u8, value: &[u8]| {
        let mut bytes = [&[u8::try_from(value.len() + 4).unwrap(), 0, kind, 0], value].concat();
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    };
    let drop = [nest(1, b"immediate\0"), nest(2, &nest(2, &nest(2, &nest(1, &[0; 4]))))].concat();
    let message = [nest(2, b"in\0"), nest(3, &[0; 8]), nest(4, &nest(1, &drop)), nest(7, b"\0\x02x\0")].concat();
    let expected = Rule { handle: 0, scope: Scope::All, action: Action::Drop, comment: "x".to_owned() };
    assert_eq!(ruleset::rule(&message), Some(("in".to_owned(), expected)));
    let save = b"*filter\n:INPUT DROP [0:0]\n-A INPUT -m comment --comment \"a b\" -j INPUT\n[1:60] -A INPUT -j DROP\n";
    assert_eq!(iptables::dropping("", str::from_utf8(save).unwrap()), [("filter", "INPUT", "-A INPUT -j DROP")]);
    testkit::sweep("fuzz_parsers_of_foreign_rules", |seed| {
        let mut rng = Rng::new(seed);
        for mut bytes in [message.clone(), save.to_vec()] {
            for _ in 0..20 {
                let at = usize::try_from(rng.next_u64() % bytes.len() as u64).unwrap();
                bytes[at] = rng.next_u64().to_le_bytes()[0];
                let _ = (
                    ruleset::rule(&bytes),
                    ruleset::chain(&bytes),
                    ruleset::trace(&bytes),
                    ruleset::links(&bytes).count(),
                );
                let text = String::from_utf8_lossy(&bytes);
                let table = iptables::parse(&text);
                assert!(table.values().all(|chain| plan(&table, chain, "a").add.len() <= 2));
                assert!(iptables::dropping(&text, &text).is_empty());
                assert!(firewalld::plan(&text, "public", "a", &[], &firewalld::Wanted::default()).is_empty());
            }
        }
    });
}
