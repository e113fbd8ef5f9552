//! Reads this host's stack layers daily, and reports those that are damaged and that no other host could repair.

use std::io;
use std::time::Duration;

use host_types::Fault;
use stack::StackLayer;
use stack::scrub::Verdict;

use crate::agent::Agent;

/// The name of the host's warning.
const CONDITION: &str = "stack-layers";

/// The time from the daemon's start to the first scrub, which is also the interval between attempts at a repair.
const FIRST: Duration = Duration::from_mins(10);
const EVERY: Duration = Duration::from_hours(24);

const BYTES_PER_S: u64 = 8 << 20;

/// Start the thread, which runs until the shutdown.
pub(crate) fn start(agent: &Agent) -> io::Result<()> {
    let agent = agent.clone();
    let body = move || {
        let mut damaged = Vec::new();
        let mut all_at = os::clock::now();
        while !agent.shared.options.shutdown.wait_for(FIRST) {
            if os::clock::now() >= all_at {
                all_at = os::clock::now().after(EVERY);
                damaged = stack::all(&agent.shared.tools.stack);
            }
            damaged.retain(|layer| is_damaged(&agent, layer));
            agent.set_condition(CONDITION, warning(&damaged));
        }
    };
    os::thread::spawn("scrub", body).map(drop)
}

fn is_damaged(agent: &Agent, layer: &StackLayer) -> bool {
    let mut pace = |bytes: usize| {
        let has_ended =
            agent.shared.options.shutdown.wait_for(Duration::from_micros(bytes as u64 * 1_000_000 / BYTES_PER_S));
        if has_ended { Err(io::Error::other("the daemon is stopping")) } else { Ok(()) }
    };
    match stack::scrub::check(&agent.shared.tools.stack, layer, &mut pace) {
        Ok(Verdict::Intact) => false,
        Ok(Verdict::Repaired) => {
            log::warn!(layer:% = layer.name; "a stack layer was damaged, and is repaired from another host; jobs get it when they restart");
            false
        }
        Ok(Verdict::Damaged) => layer.dir.exists(),
        Err(error) => {
            log::info!(layer:% = layer.name, error:% = os::text::chain(&error); "a stack layer was not checked");
            false
        }
    }
}

fn warning(damaged: &[StackLayer]) -> Option<String> {
    if damaged.is_empty() {
        return None;
    }
    let names = Vec::from_iter(damaged.iter().map(|layer| layer.name.to_string())).join(", ");
    Some(Fault::CopyDamaged.stamp(&format!(
        "no host that answers has an intact copy of the stack layer {names} (`slipway stack update --rebase` builds new layers)"
    )))
}
