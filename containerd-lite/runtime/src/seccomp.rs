//! Seccomp filters. The default is an allow-list for unprivileged programs, modelled on Docker's profile. Unlisted
//! calls fail with EPERM, as do calls of other architectures. `clone3` fails with ENOSYS, so that libc falls back to
//! `clone`, whose flags a filter can inspect.

#[cfg(test)]
mod tests;

mod profile;
pub(crate) mod program;

use std::collections::BTreeMap;

use libc::sock_filter;
use stdx::IntoTree as _;

use program::{Action, Clause, Condition, Filter, Operator};

/// Bytes of one instruction.
const INSTRUCTION_BYTES: usize = 8;
/// `CLONE_NEW*`, all of them (Docker's mask).
const CLONE_SPACES: u64 = 0x7e02_0000;
const AF_ALG: u64 = 38;
const AF_VSOCK: u64 = 40;
/// `personality(2)` values that only ask or set the usual ones.
const PERSONALITIES: [u64; 5] = [0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];
/// Arguments of these calls are 32 bits wide: the kernel ignores the rest, and so must the filter.
const WORD: u64 = 0xffff_ffff;

/// The default filter.
pub(crate) fn default_filter() -> Filter {
    let number = |call: i64| u32::try_from(call).unwrap_or(u32::MAX);
    let allow = |conditions| Clause { conditions, action: Action::ALLOW };
    let masked = |mask, value| Condition { argument: 0, operator: Operator::Masked(mask), value };
    let mut calls: BTreeMap<u32, Vec<Clause>> =
        profile::allowed().map(|call| (number(call), vec![allow(Vec::new())])).into_map();
    calls.insert(number(libc::SYS_clone), vec![allow(vec![masked(CLONE_SPACES, 0)])]);
    let missing = Clause { conditions: Vec::new(), action: Action::errno(libc::ENOSYS.cast_unsigned()) };
    calls.insert(number(libc::SYS_clone3), vec![missing]);
    // The kernel's crypto and the hypervisor's sockets are a large surface that no program here needs.
    let refuse =
        |family| Clause { conditions: vec![masked(WORD, family)], action: Action::errno(libc::EPERM.cast_unsigned()) };
    calls.insert(number(libc::SYS_socket), vec![refuse(AF_ALG), refuse(AF_VSOCK), allow(Vec::new())]);
    let personalities = PERSONALITIES.iter().map(|value| allow(vec![masked(WORD, *value)]));
    calls.insert(number(libc::SYS_personality), personalities.collect());
    Filter { calls, small: None, otherwise: Action::errno(libc::EPERM.cast_unsigned()) }
}

/// A filter as bytes for the channel to the init stage.
pub(crate) fn encode(program: &[sock_filter]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(program.len() * INSTRUCTION_BYTES);
    for one in program {
        bytes.extend_from_slice(&one.code.to_le_bytes());
        bytes.extend_from_slice(&[one.jt, one.jf]);
        bytes.extend_from_slice(&one.k.to_le_bytes());
    }
    bytes
}

/// The reverse of [`encode`].
pub(crate) fn decode(bytes: &[u8]) -> Vec<sock_filter> {
    let (chunks, _) = bytes.as_chunks::<INSTRUCTION_BYTES>();
    let one = |chunk: &[u8; INSTRUCTION_BYTES]| sock_filter {
        code: u16::from_le_bytes([chunk[0], chunk[1]]),
        jt: chunk[2],
        jf: chunk[3],
        k: u32::from_le_bytes([chunk[4], chunk[5], chunk[6], chunk[7]]),
    };
    chunks.iter().map(one).collect()
}
