use simple_dns::{Packet, Question};
use stdx::Rng;

use super::*;

fn zones() -> Zones {
    let address = |text: &str| text.parse().unwrap();
    Zones {
        lacks_quorum: false,
        domains: ["apps.example.com".to_owned()].into(),
        live: ["192.0.2.1", "192.0.2.2", "2001:db8::1"].map(address).into(),
        ttl_s: 5,
        servers: [
            ("one.ns".to_owned(), vec![address("192.0.2.1")]),
            ("three.ns".to_owned(), vec![address("192.0.2.3")]),
        ]
        .into(),
        texts: [("_acme-challenge.apps.example.com".to_owned(), "proof".to_owned())].into(),
    }
}

fn query(asked: &str, kind: QTYPE) -> Vec<u8> {
    let mut packet = Packet::new_query(0);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    packet.questions.push(Question::new(name(asked), kind, CLASS::IN.into(), false));
    packet.build_bytes_vec().unwrap()
}

/// The code, the answers and the types in the authority section.
fn ask(asked: &str, kind: impl Into<QTYPE>) -> String {
    let bytes = answer(&zones(), &query(asked, kind.into()), Transport::Udp, false).unwrap();
    let reply = Packet::parse(&bytes).unwrap();
    assert!(!reply.has_flags(PacketFlag::RECURSION_AVAILABLE));
    assert_eq!(reply.has_flags(PacketFlag::AUTHORITATIVE_ANSWER), reply.rcode() == RCODE::NoError);
    assert!(reply.questions.iter().all(|question| question.qname.to_string() == asked), "the letter case is kept");
    let answers = reply.answers.iter().map(|record| match &record.rdata {
        RData::A(data) => format!(" {}/{}", core::net::Ipv4Addr::from(data.address), record.ttl),
        RData::AAAA(data) => format!(" {}/{}", core::net::Ipv6Addr::from(data.address), record.ttl),
        RData::NS(data) => format!(" {}", data.0),
        RData::TXT(data) => format!(" {}", String::try_from(data.clone()).unwrap()),
        other => format!(" {:?}", other.type_code()),
    });
    let authority = reply.name_servers.iter().map(|record| format!(" ({:?})", record.rdata.type_code()));
    format!("{:?}{}", reply.rcode(), String::from_iter(answers.chain(authority)))
}

#[test]
fn only_a_quorum_confirms_that_an_address_is_left_out() {
    for (address, is_left_out) in
        [("192.0.2.1", false), ("192.0.2.3", true), ("2001:db8::1", false), ("2001:db8:1:2:3:4:5:ffff", true)]
    {
        let label = left_out_label(7, address.parse().unwrap());
        let asked = format!("{}.apps.example.com", label.to_uppercase());
        assert_eq!(ask(&asked, TYPE::TXT), format!("NoError {}", if is_left_out { &label } else { "(SOA)" }));
        let alone = Zones { lacks_quorum: true, ..zones() };
        let bytes = answer(&alone, &query(&asked, TYPE::TXT.into()), Transport::Udp, false).unwrap();
        assert_eq!(Packet::parse(&bytes).unwrap().rcode(), RCODE::ServerFailure);
    }
}

#[test]
fn names_in_the_domain_get_the_live_addresses_and_all_others_are_refused() {
    for (asked, kind, expected) in [
        ("Shop.APPS.example.com", TYPE::A, "NoError 192.0.2.1/5 192.0.2.2/5"),
        ("a.b.apps.example.com", TYPE::AAAA, "NoError 2001:db8::1/5"),
        ("apps.example.com", TYPE::A, "NoError 192.0.2.1/5 192.0.2.2/5"),
        ("apps.example.com", TYPE::NS, "NoError one.ns.apps.example.com three.ns.apps.example.com"),
        ("apps.example.com", TYPE::SOA, "NoError SOA"),
        ("three.ns.apps.example.com", TYPE::A, "NoError 192.0.2.1/300 192.0.2.3/300"),
        ("removed.ns.apps.example.com", TYPE::A, "NoError 192.0.2.1/300 192.0.2.3/300"),
        ("three.ns.apps.example.com", TYPE::AAAA, "NoError (SOA)"),
        ("_ACME-challenge.apps.example.com", TYPE::TXT, "NoError proof"),
        ("_acme-challenge.shop.apps.example.com", TYPE::TXT, "NoError (SOA)"),
        ("shop.apps.example.com", TYPE::CAA, "NoError (SOA)"),
        ("shop.apps.example.com", TYPE::HTTPS, "NoError (SOA)"),
        ("shop.apps.example.com", TYPE::NS, "NoError (SOA)"),
        ("example.com", TYPE::A, "Refused"),
        ("myapps.example.com", TYPE::A, "Refused"),
        ("controller.internal", TYPE::A, "Refused"),
    ] {
        assert_eq!(ask(asked, kind), expected, "{asked} {kind:?}");
    }
    assert_eq!(ask("apps.example.com", QTYPE::ANY), "NoError 192.0.2.1/5 192.0.2.2/5");
    assert_eq!(ask("apps.example.com", QTYPE::AXFR), "Refused");
}

#[test]
fn flood_from_one_network_limits_only_that_network_for_that_second() {
    let mut limit = RateLimit::new(7);
    let admitted =
        (0..1_000_u32).filter(|number| limit.admits(1, [203, 0, 113, number.to_le_bytes()[0]].into())).count();
    assert_eq!(admitted, usize::from(REPLIES_PER_S_MAX));
    assert!(limit.admits(1, [203, 0, 114, 1].into()) && limit.admits(2, [203, 0, 113, 1].into()));
}

#[test]
fn mutated_queries_get_well_formed_replies_of_bounded_size() {
    let mut zones = zones();
    zones.live.extend((1..100).flat_map(|last| {
        [IpAddr::from([198, 51, 100, last]), IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 1, last.into()])]
    }));
    let mut seeds = Vec::new();
    for kind in [TYPE::A, TYPE::AAAA, TYPE::NS, TYPE::SOA, TYPE::TXT, TYPE::MX] {
        for asked in ["apps.example.com", "_acme-challenge.apps.example.com", "one.ns.apps.example.com", "example.org"]
        {
            let mut with_edns = query(asked, kind.into());
            Edns::write(&mut with_edns, 0);
            seeds.extend([query(asked, kind.into()), with_edns]);
        }
    }
    let mut rng = Rng::new(47);
    let mut below = |limit: usize| usize::try_from(rng.below(limit as u64)).unwrap();
    let mut answered = 0;
    for _ in 0..100_000 {
        let mut message = seeds[below(seeds.len())].clone();
        for _ in 0..below(4) {
            let (at, byte) = (below(message.len()), [0, 1, 63, 64, 0xc0, 0xff, below(256).to_le_bytes()[0]][below(7)]);
            match below(4) {
                0 => message.insert(at, byte),
                1 => message.truncate(at + 1),
                _ => message[at] = byte,
            }
        }
        let Some(full) = answer(&zones, &message, Transport::Udp, false) else { continue };
        let limited = answer(&zones, &message, Transport::Udp, true).unwrap();
        assert!(limited.len() <= message.len() && full.len() <= message.len() + 28 * ADDRESSES_MAX, "{message:?}");
        assert!(full[..2] == message[..2] && full[2] & 0x80 != 0 && full[3] & 0x80 == 0, "{message:?}");
        assert!(answer(&zones, &full, Transport::Udp, false).is_none(), "a reply is never answered");
        answered += usize::from(Packet::parse(&full).is_ok_and(|reply| !reply.answers.is_empty()));
    }
    assert!(answered > 10_000, "{answered}");
}
