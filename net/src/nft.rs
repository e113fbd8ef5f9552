//! nftables over netlink: operations are sent as one batch, which the kernel applies atomically.

use std::io;

use netlink_packet_core::{
    DefaultNla, NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_REQUEST, NetlinkDeserializable, NetlinkMessage,
    NetlinkPayload, NetlinkSerializable,
};
use netlink_packet_netfilter::nftables::{
    Bitwise, ChainAttribute, ChainMessage, Cmp, DataAttribute, ExpressionAttribute, Expressions, Hook as HookAttribute,
    Immediate, InetHookNumber, ListAttribute, Lookup, Meta, MetaKey, NfTablesMessage, Operator, Payload, Register,
    RuleAttribute, RuleMessage, SetAttribute, SetElementAttribute, SetElementList, SetElementMessage, SetMessage,
    TableAttribute, TableMessage, Verdict as VerdictCode, VerdictAttribute,
};
use netlink_packet_netfilter::none::ControlMessage;
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};
use netlink_sys::{Socket, SocketAddr};
use nix::libc::NETLINK_NETFILTER;
use nix::sys::socket::{
    setsockopt,
    sockopt::{ReceiveTimeout, SndBufForce},
};
use nix::sys::time::{TimeVal, TimeValLike};

use crate::core::firewall::{
    ANY_PORT, Chain, Hook, LINKS, Link, MARK_MASK, MARK_PRIORITY, Match, Op, PEERS, Path, Rule, Verdict, Written,
};
use crate::core::foreign::{self, Plan};
use crate::core::subnet::Subnet;
use crate::error::NetError;
use crate::limits::{NETLINK_WAIT, NFT_REPLY_BYTES};

mod read;
mod trace;

pub(crate) use read::{Family, Reader, TableInfo, messages, receive};
pub(crate) use trace::{Dropped, Tracer};

// Constants from linux/netfilter.h and linux/netfilter/nf_tables.h that the packet crate lacks.
const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NF_DROP: u32 = 0;
const NF_ACCEPT: u32 = 1;
const NFPROTO_IPV4: u8 = 2;
const PAYLOAD_NETWORK_HEADER: u32 = 1;
const PAYLOAD_TRANSPORT_HEADER: u32 = 2;
const IPV4_SOURCE_OFFSET: u32 = 12;
const IPV4_DESTINATION_OFFSET: u32 = 16;
const PORT_DESTINATION_OFFSET: u32 = 2;
const IPPROTO_ICMP: u8 = 1;
const IPPROTO_TCP: u8 = 6;
const IPPROTO_UDP: u8 = 17;
const NFTA_CT_DREG: u16 = 1;
const NFTA_CT_KEY: u16 = 2;
const NFT_CT_STATE: u32 = 0;
const CT_ESTABLISHED_OR_RELATED: u32 = 0b110;
const NFT_CT_DIRECTION: u32 = 1;
const CT_DIRECTION_REPLY: u8 = 1;
const NFT_CT_STATUS: u32 = 2;
const CT_DESTINATION_TRANSLATED: u32 = 1 << 5;
const NFTA_FIB_DREG: u16 = 1;
const NFTA_FIB_RESULT: u16 = 2;
const NFTA_FIB_FLAGS: u16 = 3;
const NFT_FIB_RESULT_ADDRTYPE: u32 = 3;
const NFTA_FIB_F_DADDR: u32 = 1 << 1;
const RTN_LOCAL: u32 = 2;
const NFTA_NAT_TYPE: u16 = 1;
const NFTA_NAT_FAMILY: u16 = 2;
const NFTA_NAT_REG_ADDR_MIN: u16 = 3;
const NFTA_NAT_REG_PROTO_MIN: u16 = 5;
const NFT_NAT_DNAT: u32 = 1;
const NFTA_REJECT_TYPE: u16 = 1;
const NFTA_REJECT_ICMP_CODE: u16 = 2;
const NFT_REJECT_ICMPX_UNREACH: u32 = 2;
const NFT_REJECT_ICMPX_ADMIN_PROHIBITED: u8 = 3;
const PRIORITY_FILTER: i32 = 0;
const PRIORITY_SOURCE_NAT: i32 = 100;
const PRIORITY_DESTINATION_NAT: i32 = -100;
const LINK_NAME_FIELD_BYTES: usize = 16;

type Message = NetlinkMessage<NetfilterMessage>;

/// Bring all of `ops` into force, or none.
pub(crate) fn apply(table: &str, ops: &[Op]) -> Result<(), NetError> {
    let refused = |(index, source): (usize, io::Error)| NetError::Rules {
        table: table.to_owned(),
        op: ops.get(index).map_or_else(|| "the batch".to_owned(), |op| Written(table, op).to_string()),
        source,
    };
    let socket = socket().map_err(|source| refused((usize::MAX, source)))?;
    commit(&socket, ops.iter().map(|op| message(table, op)).collect()).map_err(refused)
}

/// Add and remove our rules in a chain of another program, in one transaction.
pub(crate) fn edit_foreign(table: &TableInfo, chain: &str, owner: &str, plan: &Plan) -> Result<(), NetError> {
    let mut batch = Vec::new();
    for (mark, before) in &plan.add {
        let counter = Expressions::Other { expression_type: "counter".to_owned(), attributes: Vec::new() };
        let mut expressions = vec![meta(MetaKey::Mark), bitwise(MARK_MASK.to_ne_bytes().to_vec())];
        expressions.extend([cmp(Operator::Equal, mark.bits().to_ne_bytes().to_vec()), counter]);
        expressions.extend(verdict_expressions(Verdict::Accept));
        let mut rule = rule_message(&table.name, chain, expressions);
        // A comment as `nft` and `iptables` read it: type 0, length, text with its final zero.
        let comment = foreign::comment(owner, *mark);
        let head = [0, u8::try_from(comment.len() + 1).unwrap_or(0)];
        rule.attributes.push(RuleAttribute::UserData([&head, comment.as_bytes(), &[0]].concat()));
        rule.attributes.extend(before.map(RuleAttribute::Position));
        let flags = if before.is_some() { NLM_F_CREATE } else { NLM_F_CREATE | NLM_F_APPEND };
        batch.push(wrap(table.family, NfTablesMessage::NewRule(rule), flags));
    }
    for handle in &plan.remove {
        let table_name = RuleAttribute::Table(table.name.clone());
        let attributes = vec![table_name, RuleAttribute::Chain(chain.to_owned()), RuleAttribute::Handle(*handle)];
        batch.push(wrap(table.family, NfTablesMessage::DeleteRule(RuleMessage { attributes }), 0));
    }
    let refused =
        |source| NetError::Rules { table: table.name.clone(), op: format!("exemptions in chain {chain}"), source };
    commit(&socket().map_err(refused)?, batch).map_err(|(_, source)| refused(source))
}

fn socket() -> io::Result<Socket> {
    let socket = Socket::new(NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    let wait = TimeVal::seconds(i64::try_from(NETLINK_WAIT.as_secs()).unwrap_or(i64::MAX));
    setsockopt(&socket, ReceiveTimeout, &wait)?;
    Ok(socket)
}

/// Send one transaction. A failure comes with the index of the refused message, or `usize::MAX` for the whole.
fn commit(socket: &Socket, messages: Vec<Message>) -> Result<(), (usize, io::Error)> {
    let whole = |source| (usize::MAX, source);
    // Sequence 0 begins the batch, so operation `n` is number `n + 1`; only the last one asks for an answer.
    let last = u32::try_from(messages.len()).unwrap_or(u32::MAX);
    let batch = batch(messages);
    // The batch must fit the send buffer. Where this is not permitted, the default size holds some 700 rules.
    let _ = setsockopt(socket, SndBufForce, &(batch.len() + NFT_REPLY_BYTES));
    socket.send_to(&batch, &SocketAddr::new(0, 0), 0).map_err(whole)?;
    let mut first_refused: Option<(u32, io::Error)> = None;
    let mut buffer = vec![0; NFT_REPLY_BYTES];
    loop {
        let mut rest = receive(socket, &mut buffer).map_err(whole)?;
        while !rest.is_empty() {
            let message = NetlinkMessage::<NetfilterMessage>::deserialize(rest)
                .map_err(|error| whole(io::Error::new(io::ErrorKind::InvalidData, error)))?;
            let length = usize::try_from(message.header.length).unwrap_or(usize::MAX).next_multiple_of(4);
            rest = rest.get(length..).unwrap_or_default();
            let number = message.header.sequence_number;
            let NetlinkPayload::Error(answer) = message.payload else { continue };
            if answer.code.is_some() && first_refused.is_none() {
                first_refused = Some((number, answer.to_io()));
            }
            // An error about the batch itself is the only answer there will be.
            if number == last || (number == 0 && answer.code.is_some()) {
                return match first_refused {
                    None => Ok(()),
                    Some((number, source)) => {
                        let index = usize::try_from(number).unwrap_or(usize::MAX).wrapping_sub(1);
                        Err((index, source))
                    }
                };
            }
        }
    }
}

fn batch(mut messages: Vec<Message>) -> Vec<u8> {
    let edge = |message| {
        let header = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, NFNL_SUBSYS_NFTABLES);
        NetlinkMessage::from(NetfilterMessage::new(header, message))
    };
    if let Some(last) = messages.last_mut() {
        last.header.flags |= NLM_F_ACK;
    }
    messages.insert(0, edge(ControlMessage::BatchBegin));
    messages.push(edge(ControlMessage::BatchEnd));
    let mut bytes = Vec::new();
    for (number, mut message) in messages.into_iter().enumerate() {
        message.header.flags |= NLM_F_REQUEST;
        message.header.sequence_number = u32::try_from(number).unwrap_or(u32::MAX);
        append(&mut bytes, message);
    }
    bytes
}

fn append<M: NetlinkSerializable + NetlinkDeserializable>(bytes: &mut Vec<u8>, mut message: NetlinkMessage<M>)
where
    NetlinkMessage<M>: From<M>,
{
    message.finalize();
    let start = bytes.len();
    bytes.resize(start + message.buffer_len().next_multiple_of(4), 0);
    message.serialize(&mut bytes[start..]);
}

fn message(table: &str, op: &Op) -> NetlinkMessage<NetfilterMessage> {
    let named = || TableMessage { attributes: vec![TableAttribute::Name(table.to_owned())] };
    let (inner, flags) = match op {
        Op::AddTable => (NfTablesMessage::NewTable(named()), NLM_F_CREATE),
        Op::DeleteTable => (NfTablesMessage::DeleteTable(named()), 0),
        Op::AddLinkSet => {
            (NfTablesMessage::NewSet(set(table, LINKS, 1, &[IPV4_ADDR, IPV4_ADDR, INET_SERVICE])), NLM_F_CREATE)
        }
        Op::AddLinks(links) => (NfTablesMessage::NewSetElement(elements(table, LINKS, links)), NLM_F_CREATE),
        Op::RemoveLinks(links) => (NfTablesMessage::DeleteSetElement(elements(table, LINKS, links)), 0),
        Op::AddPeerSet => (NfTablesMessage::NewSet(set(table, PEERS, 2, &[IPV4_ADDR, IPV4_ADDR])), NLM_F_CREATE),
        Op::AddPeers(links) => (NfTablesMessage::NewSetElement(elements(table, PEERS, links)), NLM_F_CREATE),
        Op::RemovePeers(links) => (NfTablesMessage::DeleteSetElement(elements(table, PEERS, links)), 0),
        Op::AddChain(chain) => (NfTablesMessage::NewChain(chain_message(table, *chain)), NLM_F_CREATE),
        Op::AddRule(Rule { chain, when, then }) => {
            let expressions = when.iter().flat_map(match_expressions).chain(verdict_expressions(*then)).collect();
            (NfTablesMessage::NewRule(rule_message(table, chain, expressions)), NLM_F_CREATE | NLM_F_APPEND)
        }
    };
    wrap(Family::Inet, inner, flags)
}

fn wrap(family: Family, inner: NfTablesMessage, flags: u16) -> Message {
    let header = NetfilterHeader::new(NetfilterProtoFamily::from(family as u8), 0, 0);
    let mut message = NetlinkMessage::from(NetfilterMessage::new(header, inner));
    message.header.flags = flags;
    message
}

fn chain_message(table: &str, chain: Chain) -> ChainMessage {
    let hook = chain.hook.map(|hook| match hook {
        Hook::Prerouting => ("filter", InetHookNumber::PreRouting, PRIORITY_FILTER),
        Hook::Input => ("filter", InetHookNumber::LocalIn, PRIORITY_FILTER),
        Hook::Forward => ("filter", InetHookNumber::Forward, PRIORITY_FILTER),
        Hook::Output => ("filter", InetHookNumber::LocalOut, PRIORITY_FILTER),
        Hook::DestinationNat => ("nat", InetHookNumber::PreRouting, PRIORITY_DESTINATION_NAT),
        Hook::OwnDestinationNat => ("nat", InetHookNumber::LocalOut, PRIORITY_DESTINATION_NAT),
        Hook::SourceNat => ("nat", InetHookNumber::PostRouting, PRIORITY_SOURCE_NAT),
        Hook::Mark(Path::Input) => ("filter", InetHookNumber::LocalIn, MARK_PRIORITY),
        Hook::Mark(Path::Forward) => ("filter", InetHookNumber::Forward, MARK_PRIORITY),
        Hook::Mark(Path::Output) => ("filter", InetHookNumber::LocalOut, MARK_PRIORITY),
    });
    hooked_chain(table, chain.name, hook)
}

fn hooked_chain(table: &str, name: &str, hook: Option<(&str, InetHookNumber, i32)>) -> ChainMessage {
    let mut attributes = vec![ChainAttribute::Table(table.to_owned()), ChainAttribute::Name(name.to_owned())];
    if let Some((kind, number, priority)) = hook {
        attributes.push(ChainAttribute::Policy(NF_ACCEPT));
        attributes.push(ChainAttribute::Type(kind.to_owned()));
        attributes.push(ChainAttribute::Hook(vec![
            HookAttribute::Number(number.into()),
            HookAttribute::Priority(priority.cast_unsigned()),
        ]));
    }
    ChainMessage { attributes }
}

// `nft`'s type ids of the parts of a key, 6 bits each, which it needs to display a set.
const IPV4_ADDR: u32 = 7;
const INET_SERVICE: u32 = 13;

/// Each part of the key takes a register of 4 bytes.
fn set(table: &str, name: &str, id: u32, key: &[u32]) -> SetMessage {
    SetMessage {
        attributes: vec![
            SetAttribute::Table(table.to_owned()),
            SetAttribute::Name(name.to_owned()),
            SetAttribute::KeyType(key.iter().fold(0, |all, part| (all << 6) | part)),
            SetAttribute::KeyLen(key.iter().map(|_| 4).sum()),
            SetAttribute::Id(id),
        ],
    }
}

fn elements(table: &str, set: &str, links: &[Link]) -> SetElementMessage {
    let element = |link: &Link| {
        let mut key = [link.from.octets(), link.to.ip().octets()].concat();
        if link.to.port() != ANY_PORT {
            key.extend(link.to.port().to_be_bytes().into_iter().chain([0; 2]));
        }
        ListAttribute::Element(vec![SetElementAttribute::Key(DataAttribute::Value(key))])
    };
    SetElementMessage {
        attributes: vec![
            SetElementList::Table(table.to_owned()),
            SetElementList::Set(set.to_owned()),
            SetElementList::Elements(links.iter().map(element).collect()),
        ],
    }
}

fn rule_message(table: &str, chain: &str, expressions: Vec<Expressions>) -> RuleMessage {
    // An expression without attributes has a name only; the kernel refuses an empty nest.
    let list = expressions.into_iter().map(|expression| match expression {
        Expressions::Other { expression_type, attributes } if attributes.is_empty() => {
            ListAttribute::Element(vec![ExpressionAttribute::Name(expression_type)])
        }
        other => other.into(),
    });
    RuleMessage {
        attributes: vec![
            RuleAttribute::Table(table.to_owned()),
            RuleAttribute::Chain(chain.to_owned()),
            RuleAttribute::Expressions(list.collect()),
        ],
    }
}

fn match_expressions(when: &Match) -> Vec<Expressions> {
    use Operator::{Equal, NotEqual};
    match when {
        Match::From(link) => vec![meta(MetaKey::Iifname), cmp(Equal, link_name(link))],
        Match::NotFrom(link) => vec![meta(MetaKey::Iifname), cmp(NotEqual, link_name(link))],
        Match::To(link) => vec![meta(MetaKey::Oifname), cmp(Equal, link_name(link))],
        Match::NotTo(link) => vec![meta(MetaKey::Oifname), cmp(NotEqual, link_name(link))],
        Match::Established => tracked(NFT_CT_STATE, CT_ESTABLISHED_OR_RELATED),
        Match::Reply => vec![conntrack(NFT_CT_DIRECTION), cmp(Equal, vec![CT_DIRECTION_REPLY])],
        Match::Translated => tracked(NFT_CT_STATUS, CT_DESTINATION_TRANSLATED),
        Match::ForHost => {
            let kind = Expressions::Other {
                expression_type: "fib".to_owned(),
                attributes: vec![
                    number(NFTA_FIB_DREG, Register::Reg1.into()),
                    number(NFTA_FIB_RESULT, NFT_FIB_RESULT_ADDRTYPE),
                    number(NFTA_FIB_FLAGS, NFTA_FIB_F_DADDR),
                ],
            };
            vec![kind, cmp(Equal, RTN_LOCAL.to_ne_bytes().to_vec())]
        }
        Match::NotIpv4 => vec![meta(MetaKey::Nfproto), cmp(NotEqual, vec![NFPROTO_IPV4])],
        Match::Source(net) => address(IPV4_SOURCE_OFFSET, Equal, *net),
        Match::NotSource(net) => address(IPV4_SOURCE_OFFSET, NotEqual, *net),
        Match::Destination(net) => address(IPV4_DESTINATION_OFFSET, Equal, *net),
        Match::NotDestination(net) => address(IPV4_DESTINATION_OFFSET, NotEqual, *net),
        Match::Tcp(port) => destination_port(IPPROTO_TCP, *port),
        Match::Udp(port) => destination_port(IPPROTO_UDP, *port),
        Match::Linked => vec![
            meta(MetaKey::Nfproto),
            cmp(Equal, vec![NFPROTO_IPV4]),
            meta(MetaKey::L4Proto),
            cmp(Equal, vec![IPPROTO_TCP]),
            load(Register::Reg1, PAYLOAD_NETWORK_HEADER, IPV4_SOURCE_OFFSET, 4),
            load(Register::Reg32_01, PAYLOAD_NETWORK_HEADER, IPV4_DESTINATION_OFFSET, 4),
            load(Register::Reg32_02, PAYLOAD_TRANSPORT_HEADER, PORT_DESTINATION_OFFSET, 2),
            Expressions::Lookup(vec![Lookup::Set(LINKS.to_owned()), Lookup::SourceRegister(Register::Reg1)]),
        ],
        Match::Peer => vec![
            meta(MetaKey::Nfproto),
            cmp(Equal, vec![NFPROTO_IPV4]),
            load(Register::Reg1, PAYLOAD_NETWORK_HEADER, IPV4_SOURCE_OFFSET, 4),
            load(Register::Reg32_01, PAYLOAD_NETWORK_HEADER, IPV4_DESTINATION_OFFSET, 4),
            Expressions::Lookup(vec![Lookup::Set(PEERS.to_owned()), Lookup::SourceRegister(Register::Reg1)]),
        ],
        Match::SourcePortBelow(limit) => {
            vec![payload(PAYLOAD_TRANSPORT_HEADER, 1, 1), cmp(Operator::LessThan, vec![*limit])]
        }
        Match::Icmp => vec![meta(MetaKey::L4Proto), cmp(Equal, vec![IPPROTO_ICMP])],
        // Type and code of "port unreachable", and the destination port in the quoted datagram, after its IP header.
        Match::UdpRefusal(port) => transport_fields(IPPROTO_ICMP, &[(0, &[3]), (1, &[3]), (30, &port.to_be_bytes())]),
        // The source port, the sequence number, and the flags RST and ACK.
        Match::TcpRefusal(port) => {
            transport_fields(IPPROTO_TCP, &[(0, &port.to_be_bytes()), (4, &[0; 4]), (13, &[0x14])])
        }
    }
}

/// Whether the transport header is of this protocol, and has these bytes at these offsets.
fn transport_fields(protocol: u8, fields: &[(u32, &[u8])]) -> Vec<Expressions> {
    let mut expressions = vec![meta(MetaKey::L4Proto), cmp(Operator::Equal, vec![protocol])];
    for (offset, bytes) in fields {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        expressions.extend([payload(PAYLOAD_TRANSPORT_HEADER, *offset, length), cmp(Operator::Equal, bytes.to_vec())]);
    }
    expressions
}

/// Whether the connection has any of these bits.
fn tracked(key: u32, bits: u32) -> Vec<Expressions> {
    vec![conntrack(key), bitwise(bits.to_ne_bytes().to_vec()), cmp(Operator::NotEqual, vec![0; 4])]
}

fn conntrack(key: u32) -> Expressions {
    Expressions::Other {
        expression_type: "ct".to_owned(),
        attributes: vec![number(NFTA_CT_DREG, Register::Reg1.into()), number(NFTA_CT_KEY, key)],
    }
}

/// In a table of family inet an IPv4 field means nothing until the packet is known to be IPv4.
fn address(offset: u32, operator: Operator, net: Subnet) -> Vec<Expressions> {
    let mut expressions = vec![meta(MetaKey::Nfproto), cmp(Operator::Equal, vec![NFPROTO_IPV4])];
    expressions.push(payload(PAYLOAD_NETWORK_HEADER, offset, 4));
    if net.prefix() < 32 {
        expressions.push(bitwise(net.mask().octets().to_vec()));
    }
    expressions.push(cmp(operator, net.base().octets().to_vec()));
    expressions
}

fn destination_port(protocol: u8, port: u16) -> Vec<Expressions> {
    vec![
        meta(MetaKey::L4Proto),
        cmp(Operator::Equal, vec![protocol]),
        payload(PAYLOAD_TRANSPORT_HEADER, PORT_DESTINATION_OFFSET, 2),
        cmp(Operator::Equal, port.to_be_bytes().to_vec()),
    ]
}

fn immediate(register: Register, value: DataAttribute) -> Expressions {
    Expressions::Immediate(vec![Immediate::DestinationRegister(register), Immediate::Data(value)])
}

fn set_meta(key: MetaKey) -> Expressions {
    Expressions::Meta(vec![Meta::Key(key), Meta::SourceRegister(Register::Reg1)])
}

fn destination_nat(address: std::net::Ipv4Addr, port: Option<u16>) -> Vec<Expressions> {
    let load = |register, value| immediate(register, DataAttribute::Value(value));
    let mut expressions = vec![load(Register::Reg1, address.octets().to_vec())];
    let mut attributes = vec![
        number(NFTA_NAT_TYPE, NFT_NAT_DNAT),
        number(NFTA_NAT_FAMILY, NFPROTO_IPV4.into()),
        number(NFTA_NAT_REG_ADDR_MIN, Register::Reg1.into()),
    ];
    if let Some(port) = port {
        expressions.push(load(Register::Reg2, port.to_be_bytes().to_vec()));
        attributes.push(number(NFTA_NAT_REG_PROTO_MIN, Register::Reg2.into()));
    }
    expressions.push(Expressions::Other { expression_type: "nat".to_owned(), attributes });
    expressions
}

fn verdict_expressions(verdict: Verdict) -> Vec<Expressions> {
    let code = |attributes| immediate(Register::Verdict, DataAttribute::Verdict(attributes));
    let expression = match verdict {
        Verdict::Accept => code(vec![VerdictAttribute::Code(VerdictCode::Other(NF_ACCEPT))]),
        Verdict::Drop => code(vec![VerdictAttribute::Code(VerdictCode::Other(NF_DROP))]),
        Verdict::Jump(chain) => {
            code(vec![VerdictAttribute::Code(VerdictCode::Jump), VerdictAttribute::Chain(chain.to_owned())])
        }
        Verdict::Reject => Expressions::Other {
            expression_type: "reject".to_owned(),
            attributes: vec![
                number(NFTA_REJECT_TYPE, NFT_REJECT_ICMPX_UNREACH),
                DefaultNla::new(NFTA_REJECT_ICMP_CODE, vec![NFT_REJECT_ICMPX_ADMIN_PROHIBITED]),
            ],
        },
        Verdict::Masquerade => Expressions::Other { expression_type: "masq".to_owned(), attributes: Vec::new() },
        Verdict::SendTo(to) => return destination_nat(*to.ip(), Some(to.port())),
        Verdict::SendToAddress(to) => return destination_nat(to, None),
        Verdict::Mark(mark) => {
            let replace = mask_and_xor((!MARK_MASK).to_ne_bytes().to_vec(), mark.bits().to_ne_bytes().to_vec());
            return vec![meta(MetaKey::Mark), replace, set_meta(MetaKey::Mark)];
        }
    };
    vec![expression]
}

fn meta(key: MetaKey) -> Expressions {
    Expressions::Meta(vec![Meta::Key(key), Meta::DestinationRegister(Register::Reg1)])
}

fn payload(base: u32, offset: u32, bytes: u32) -> Expressions {
    load(Register::Reg1, base, offset, bytes)
}

fn load(register: Register, base: u32, offset: u32, bytes: u32) -> Expressions {
    Expressions::Payload(vec![
        Payload::DestinationRegister(register),
        Payload::Base(base),
        Payload::Offset(offset),
        Payload::Len(bytes),
    ])
}

fn bitwise(mask: Vec<u8>) -> Expressions {
    let zeros = vec![0; mask.len()];
    mask_and_xor(mask, zeros)
}

fn mask_and_xor(mask: Vec<u8>, xor: Vec<u8>) -> Expressions {
    let length = mask.len();
    Expressions::Bitwise(vec![
        Bitwise::SourceRegister(Register::Reg1),
        Bitwise::DestinationRegister(Register::Reg1),
        Bitwise::Length(u32::try_from(length).unwrap_or(0)),
        Bitwise::Mask(DataAttribute::Value(mask)),
        Bitwise::Xor(DataAttribute::Value(xor)),
    ])
}

fn cmp(operator: Operator, value: Vec<u8>) -> Expressions {
    Expressions::Cmp(vec![
        Cmp::SourceRegister(Register::Reg1),
        Cmp::Op(operator),
        Cmp::Data(DataAttribute::Value(value)),
    ])
}

/// The kernel compares the whole field, so that a name is not mistaken for a prefix of another.
fn link_name(name: &str) -> Vec<u8> {
    let mut field = name.as_bytes().to_vec();
    field.resize(LINK_NAME_FIELD_BYTES, 0);
    field
}

fn number(kind: u16, value: u32) -> DefaultNla {
    DefaultNla::new(kind, value.to_be_bytes().to_vec())
}
