//! The framing between members: `length u32 | crc32c u32 | kind u8 | content`, after [`PREFACE`].

use consensus_core::codec::{
    DecodeError, Reader, Writer, decode_membership, decode_message, encode_membership, encode_message,
};
use consensus_core::raft::{Member as Description, MemberId, Membership};

use crate::limits::PEER_FRAME_BYTES_MAX;
use crate::member::PeerMessage;
use crate::member::message::{decode_answer, decode_ask, encode_answer, encode_ask};
use crate::probe::PeerState;

/// The start of every connection: the protocol's name and version.
pub(crate) const PREFACE: &[u8; 8] = b"SLPEER 1";

const HEADER_BYTES: usize = 8;

/// One frame of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// Identifies the sender and the recipient of the following messages.
    Hello { cluster_id: u64, from: MemberId, to: MemberId, unix_millis: u64 },
    /// Between members.
    Message(PeerMessage),
    /// A new member introduces itself and requests the peer's identity.
    Who { id: MemberId, member: Description },
    /// The response. Cluster id 0 means that the peer is new as well.
    Here { cluster_id: u64, id: MemberId, members: Membership },
    /// A new member's request to join.
    Join { cluster_id: u64, id: MemberId, member: Description },
    /// The join was accepted.
    Joined { members: Membership },
    /// The request was refused, perhaps temporarily.
    Refused { why: String },
    /// A request for the peer's state.
    Probe,
    /// The response.
    State(PeerState),
}

/// A protocol error that ends a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("the peer uses another protocol or version")]
    Preface,
    #[error("invalid frame length of {0} bytes")]
    Length(usize),
    #[error("a frame is damaged")]
    Checksum,
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// Append `frame` to `out`.
pub(crate) fn encode(frame: &Frame, out: &mut Vec<u8>) {
    let mut body = Writer::new();
    match frame {
        Frame::Hello { cluster_id, from, to, unix_millis } => {
            body.tag(1);
            [*cluster_id, from.0, to.0, *unix_millis].into_iter().for_each(|number| body.number(number));
        }
        Frame::Message(PeerMessage::Raft(message)) => {
            body.tag(2);
            encode_message(message, &mut body);
        }
        Frame::Message(PeerMessage::Request { from, to, id, ask }) => {
            body.tag(3);
            [from.0, to.0, *id].into_iter().for_each(|number| body.number(number));
            encode_ask(ask, &mut body);
        }
        Frame::Message(PeerMessage::Response { from, to, id, answer }) => {
            body.tag(4);
            [from.0, to.0, *id].into_iter().for_each(|number| body.number(number));
            encode_answer(answer, &mut body);
        }
        Frame::Message(PeerMessage::Short { from, to }) => {
            body.tag(10);
            [from.0, to.0].into_iter().for_each(|number| body.number(number));
        }
        Frame::Who { id, member } => {
            body.tag(5);
            one(*id, member, &mut body);
        }
        Frame::Here { cluster_id, id, members } => {
            body.tag(6);
            body.number(*cluster_id);
            body.number(id.0);
            encode_membership(members, &mut body);
        }
        Frame::Join { cluster_id, id, member } => {
            body.tag(7);
            body.number(*cluster_id);
            one(*id, member, &mut body);
        }
        Frame::Joined { members } => {
            body.tag(8);
            encode_membership(members, &mut body);
        }
        Frame::Refused { why } => {
            body.tag(9);
            body.bytes(why.as_bytes());
        }
        Frame::Probe => body.tag(11),
        Frame::State(state) => encode_state(state, &mut body),
    }
    let body = body.into_bytes();
    let length = u32::try_from(body.len()).expect("messages are bounded by the limits of requests and batches");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
    out.extend_from_slice(&body);
}

fn encode_state(state: &PeerState, out: &mut Writer) {
    out.tag(12);
    for number in [state.cluster_id, state.last_term, state.last_index, u64::from(state.has_leader)] {
        out.number(number);
    }
    out.bytes(&state.announcement);
}

fn one(id: MemberId, member: &Description, out: &mut Writer) {
    encode_membership(&Membership { members: [(id, member.clone())].into() }, out);
}

fn read_one(reader: &mut Reader<'_>) -> Result<(MemberId, Description), DecodeError> {
    decode_membership(reader)?.members.pop_first().ok_or(DecodeError::Short)
}

/// The preface, if `input` holds that much.
pub(crate) fn preface(input: &[u8]) -> Result<Option<usize>, FrameError> {
    let have = input.len().min(PREFACE.len());
    if input[..have] != PREFACE[..have] {
        return Err(FrameError::Preface);
    }
    Ok((have == PREFACE.len()).then_some(have))
}

/// The first frame in `input` and how many bytes it takes; `None` if it is not all there.
pub(crate) fn decode(input: &[u8]) -> Result<Option<(Frame, usize)>, FrameError> {
    let Some((header, rest)) = input.split_at_checked(HEADER_BYTES) else { return Ok(None) };
    let [a, b, c, d, crc @ ..] = header else { return Ok(None) };
    let length = u32::from_le_bytes([*a, *b, *c, *d]) as usize;
    if length == 0 || length > PEER_FRAME_BYTES_MAX {
        return Err(FrameError::Length(length));
    }
    let Some(body) = rest.get(..length) else { return Ok(None) };
    if crc32c::crc32c(body).to_le_bytes() != crc {
        return Err(FrameError::Checksum);
    }
    Ok(Some((read(body)?, HEADER_BYTES + length)))
}

fn read(body: &[u8]) -> Result<Frame, DecodeError> {
    let mut reader = Reader::new(body);
    let id = |reader: &mut Reader<'_>| reader.number().map(MemberId);
    let frame = match reader.tag()? {
        1 => Frame::Hello {
            cluster_id: reader.number()?,
            from: id(&mut reader)?,
            to: id(&mut reader)?,
            unix_millis: reader.number()?,
        },
        2 => return decode_message(reader.rest()).map(|message| Frame::Message(PeerMessage::Raft(message))),
        3 => {
            let (from, to, number) = (id(&mut reader)?, id(&mut reader)?, reader.number()?);
            Frame::Message(PeerMessage::Request { from, to, id: number, ask: decode_ask(&mut reader)? })
        }
        4 => {
            let (from, to, number) = (id(&mut reader)?, id(&mut reader)?, reader.number()?);
            Frame::Message(PeerMessage::Response { from, to, id: number, answer: decode_answer(&mut reader)? })
        }
        5 => read_one(&mut reader).map(|(id, member)| Frame::Who { id, member })?,
        6 => {
            Frame::Here { cluster_id: reader.number()?, id: id(&mut reader)?, members: decode_membership(&mut reader)? }
        }
        7 => {
            let cluster_id = reader.number()?;
            read_one(&mut reader).map(|(id, member)| Frame::Join { cluster_id, id, member })?
        }
        8 => Frame::Joined { members: decode_membership(&mut reader)? },
        9 => Frame::Refused { why: reader.text()? },
        10 => Frame::Message(PeerMessage::Short { from: id(&mut reader)?, to: id(&mut reader)? }),
        11 => Frame::Probe,
        12 => Frame::State(PeerState {
            cluster_id: reader.number()?,
            last_term: reader.number()?,
            last_index: reader.number()?,
            has_leader: reader.number()? != 0,
            announcement: reader.bytes()?.to_vec(),
        }),
        tag => return Err(DecodeError::Tag(tag)),
    };
    reader.finish()?;
    Ok(frame)
}

#[cfg(test)]
mod tests;
