//! The container's init process. Pid 1 must reap orphans and has no default signal actions, which ordinary programs do
//! not expect, so the program runs as its child. It forwards signals, reaps children, reports the program's exit status
//! and exits, which kills every other process in the container ([`sys`]).

mod sys;

use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;

use caps::{CapSet, Capability};
use nix::sys::signal::SigSet;
use nix::sys::signalfd::{SfdFlags, SignalFd};

use super::{At, Fault, FaultAt, ProgramStdio, Report, StepError, program};
use crate::channel::Channel;
use crate::plan::Create;
use crate::sys::{exit_now, fork};

/// Start the program and stay with it. Returns only when a step before it failed.
pub(super) fn run(channel: &Channel, plan: &Create, stdio: ProgramStdio) -> Result<(), StepError> {
    let (mut faults, fault_writer) = io::pipe().at(|| String::from("make a pipe"))?;
    let signals = SignalFd::with_flags(&SigSet::all(), SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)
        .at(|| String::from("watch signals"))?;
    let (gate, gate_writer) = io::pipe().at(|| String::from("make a pipe"))?;
    let child = match fork() {
        Ok(0) => {
            drop(gate_writer);
            // Opens when this process's parent has given up its rights: a program that may trace it must find none.
            (&gate).read_exact(&mut [0]).ok();
            let fault = program::become_program(&plan.program, stdio, program::Last::default());
            // The pipe closes itself on success; a fault is all that ever goes through it.
            serde_json::to_writer(&fault_writer, &fault).ok();
            (&fault_writer).flush().ok();
            exit_now(1);
        }
        Ok(child) => child,
        Err(error) => {
            let fault = Fault::new(FaultAt::Fork, error.raw_os_error().unwrap_or(libc::EAGAIN));
            channel.send(&Report::NotStarted(fault), &[], &[]).at(|| String::from("report"))?;
            exit_now(1);
        }
    };
    drop((fault_writer, gate));
    program::drop_stdio(stdio);
    keep_only_kill()?;
    drop(gate_writer);
    let mut text = Vec::new();
    faults.read_to_end(&mut text).at(|| String::from("read from the program"))?;
    drop(faults);
    let report = match serde_json::from_slice::<Fault>(&text) {
        Ok(fault) => Report::NotStarted(fault),
        Err(_) => Report::Started,
    };
    channel.send(&report, &[], &[]).ok();
    if matches!(report, Report::NotStarted(_)) {
        exit_now(1);
    }
    sys::attend(sys::Watch {
        signals: signals.as_raw_fd(),
        channel: channel.stream().as_raw_fd(),
        program: child,
        owner_exit: plan.owner_exit,
    })
}

/// All that forwarding signals needs, also to a program that changed its user.
fn keep_only_kill() -> Result<(), StepError> {
    let kill = [Capability::CAP_KILL].into_iter().collect::<caps::CapsHashSet>();
    let none = caps::CapsHashSet::default();
    let sets = [(CapSet::Inheritable, &none), (CapSet::Effective, &kill), (CapSet::Permitted, &kill)];
    for (set, content) in sets {
        caps::set(None, set, content).map_err(|_| StepError::new("drop capabilities", io::Error::last_os_error()))?;
    }
    Ok(())
}
