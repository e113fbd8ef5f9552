//! Predicts whether the kernel will drop a signal to a container's PID 1.
//!
//! PID 1 has no default actions (pid_namespaces(7)). A program that relies on SIGTERM's default would therefore ignore every request
//! to stop until it is killed.

use std::collections::BTreeMap;
use std::fs;

use stdx::IntoTree as _;

/// The signals that request an end, and whose default action ends any other process.
const REQUESTS: [i32; 4] = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM];

/// sigtimedwait(2): the native call, and the two of 32-bit programs. It unblocks the signals that it waits for.
const SIGNAL_WAITS: [libc::c_long; 3] = [libc::SYS_rt_sigtimedwait, 177, 421];

/// Whether `signal` would certainly end the process if it were not PID 1. Any doubt, as about a busy process, means no.
pub(crate) fn is_dropped(pid: i32, signal: i32) -> bool {
    let read = |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
    REQUESTS.contains(&signal) && has_default_action(&read("status"), &read("syscall"), &read("status"), signal)
}

/// The outermost of the processes `pids`, other than `first`, that have a handler for the signal or wait for it. A shell that is
/// PID 1 does not pass a signal on to them.
pub(crate) fn receivers(pids: &[i32], first: i32, signal: i32) -> Vec<i32> {
    let status = |pid: &i32| Some((*pid, fs::read_to_string(format!("/proc/{pid}/status")).ok()?));
    outermost_receivers(&Vec::from_iter(pids.iter().filter(|pid| **pid != first).filter_map(status)), signal)
}

fn outermost_receivers(statuses: &[(i32, String)], signal: i32) -> Vec<i32> {
    let field =
        |status: &str, name: &str| Some(status.lines().find_map(|line| line.strip_prefix(name))?.trim().to_owned());
    let has_bit = |mask: String| u64::from_str_radix(&mask, 16).is_ok_and(|mask| mask & (1 << (signal - 1)) != 0);
    let receives = |status: &str| ["SigBlk:", "SigCgt:"].iter().any(|name| field(status, name).is_some_and(has_bit));
    let all = statuses.iter().filter(|(_, status)| receives(status));
    let parents: BTreeMap<i32, Option<i32>> =
        all.map(|(pid, status)| (*pid, field(status, "PPid:").and_then(|parent| parent.parse().ok()))).into_map();
    let is_outermost = |parent: &Option<i32>| parent.is_none_or(|parent| !parents.contains_key(&parent));
    parents.iter().filter(|(_, parent)| is_outermost(parent)).map(|(pid, _)| *pid).collect()
}

/// `before` and `after` are the process's status around the reading of its system call.
fn has_default_action(before: &str, call: &str, after: &str, signal: i32) -> bool {
    let field =
        |status: &str, name: &str| Some(status.lines().find_map(|line| line.strip_prefix(name))?.trim().to_owned());
    let has_slept = ["voluntary_ctxt_switches:", "nonvoluntary_ctxt_switches:"]
        .iter()
        .all(|name| field(before, name) == field(after, name));
    let call = call.split(' ').next().and_then(|number| number.parse::<libc::c_long>().ok());
    let is_clear = |status: &str, name: &str| {
        let mask = field(status, name).and_then(|mask| u64::from_str_radix(&mask, 16).ok());
        mask.is_some_and(|mask| mask & (1 << (signal - 1)) == 0)
    };
    has_slept
        && call.is_some_and(|call| call >= 0 && !SIGNAL_WAITS.contains(&call))
        && ["SigBlk:", "SigIgn:", "SigCgt:"].iter().all(|name| is_clear(before, name) && is_clear(after, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status([blocked, ignored, caught]: [u64; 3], switches: u32) -> String {
        format!(
            "SigBlk:\t{blocked:016x}\nSigIgn:\t{ignored:016x}\nSigCgt:\t{caught:016x}\nvoluntary_ctxt_switches:\t{switches}\nnonvoluntary_ctxt_switches:\t0\n"
        )
    }

    #[test]
    fn signal_goes_to_a_server_below_a_shell_and_not_to_its_workers() {
        let process = |pid: i32, parent: i32, caught| (pid, format!("PPid:\t{parent}\n{}", status([0, 0, caught], 0)));
        let all = [process(2, 1, 0), process(3, 2, 1 << 14), process(4, 3, 1 << 14)];
        assert_eq!(outermost_receivers(&all, libc::SIGTERM), [3]);
        assert!(outermost_receivers(&all, libc::SIGINT).is_empty());
    }

    #[test]
    fn only_a_sleeping_process_without_any_use_for_the_signal_drops_it() {
        const TERM: u64 = 1 << 14;
        let plain = status([0, 0, 2], 1);
        let sleeps = format!("{} 0x1 0x2", libc::SYS_wait4);
        assert!(has_default_action(&plain, &sleeps, &plain, libc::SIGTERM));
        assert!(!has_default_action(&plain, &sleeps, &plain, libc::SIGINT));
        for masks in [[TERM, 0, 0], [0, TERM, 0], [0, 0, TERM]] {
            assert!(!has_default_action(&status(masks, 1), &sleeps, &status(masks, 1), libc::SIGTERM));
        }
        // tini and dumb-init wait for signals in this way.
        for call in [format!("{} 0x1", libc::SYS_rt_sigtimedwait).as_str(), "running\n", "-1 0x1 0x2", ""] {
            assert!(!has_default_action(&plain, call, &plain, libc::SIGTERM), "{call}");
        }
        assert!(!has_default_action(&plain, &sleeps, &status([0, 0, 2], 2), libc::SIGTERM));
        assert!(!has_default_action("", &sleeps, "", libc::SIGTERM));
    }
}
