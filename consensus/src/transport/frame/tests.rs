use consensus_core::raft::{Body, Change, MemberRole, Message};

use super::*;
use crate::member::{LeaderRequest, LeaderResponse, Refusal};

fn described() -> Description {
    let text = |text: &str| text.to_owned();
    Description {
        role: MemberRole::Learner,
        name: text("n1"),
        peer_urls: vec![text("127.0.0.1:1")],
        client_urls: Vec::new(),
    }
}

fn frames() -> Vec<Frame> {
    let (one, two) = (MemberId(1), MemberId(u64::MAX));
    let members = Membership { members: [(one, described())].into() };
    let ask = |ask| Frame::Message(PeerMessage::Request { from: one, to: two, id: 7, ask });
    let answer = |answer| Frame::Message(PeerMessage::Response { from: two, to: one, id: 7, answer });
    vec![
        Frame::Hello { cluster_id: 5, from: one, to: two, unix_millis: 1 << 40 },
        Frame::Message(PeerMessage::Raft(Message { from: one, to: two, term: 3, body: Body::TransferNow })),
        ask(LeaderRequest::KeepAlive(-1)),
        ask(LeaderRequest::Remaining(9)),
        ask(LeaderRequest::Change(Change::AddLearner { id: two, member: described() })),
        ask(LeaderRequest::Change(Change::Update { id: two, member: described() })),
        ask(LeaderRequest::Change(Change::Promote(two))),
        ask(LeaderRequest::Change(Change::Demote(two))),
        ask(LeaderRequest::Change(Change::Remove(two))),
        ask(LeaderRequest::Join { id: two, member: described() }),
        ask(LeaderRequest::MoveLeader(None)),
        ask(LeaderRequest::MoveLeader(Some(one))),
        ask(LeaderRequest::Members),
        answer(LeaderResponse::Seconds(None)),
        answer(LeaderResponse::Seconds(Some(10))),
        answer(LeaderResponse::Members(members.clone())),
        answer(LeaderResponse::Refused(Refusal::NameTaken)),
        Frame::Message(PeerMessage::Short { from: one, to: two }),
        Frame::Who { id: one, member: described() },
        Frame::Here { cluster_id: 0, id: two, members: members.clone() },
        Frame::Join { cluster_id: 5, id: one, member: described() },
        Frame::Joined { members },
        Frame::Refused { why: "no".to_owned() },
        Frame::Probe,
        Frame::State(PeerState { cluster_id: 5, last_term: 2, last_index: 9, has_leader: true, announcement: vec![1] }),
    ]
}

#[test]
fn frame_round_trips_and_waits_for_its_end() {
    for frame in frames() {
        let mut bytes = Vec::new();
        encode(&frame, &mut bytes);
        for end in 0..bytes.len() {
            assert!(matches!(decode(&bytes[..end]), Ok(None)), "{frame:?} cut at {end}");
        }
        let length = bytes.len();
        bytes.extend_from_slice(b"the next");
        assert_eq!(decode(&bytes).unwrap(), Some((frame, length)));
    }
}

/// Any bytes are a frame, the beginning of one, or an error; and a flipped bit never passes.
#[test]
fn fuzz_peer_frames() {
    testkit::sweep("fuzz_peer_frames", |seed| {
        let mut rng = stdx::Rng::new(seed);
        for frame in frames() {
            let mut bytes = Vec::new();
            encode(&frame, &mut bytes);
            let place = rng.index(bytes.len());
            bytes[place] ^= 1 << rng.below(8);
            assert!(!matches!(decode(&bytes), Ok(Some((found, _))) if found == frame), "{frame:?} at {place}");
            // Past the checksum: input that an incompatible peer could send.
            let mut body = bytes.split_off(HEADER_BYTES);
            let place = rng.index(body.len());
            body[place] = u8::try_from(rng.below(256)).unwrap();
            body.truncate(rng.index(body.len()) + 1);
            let _ = read(&body);
        }
    });
}
