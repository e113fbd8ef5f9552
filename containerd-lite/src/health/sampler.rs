//! The threads that keep the host's health up to date.

use std::io;

use host_types::job::Isolation;

use crate::agent::Agent;
use crate::container_spec;
use crate::core::host_health::Memory;
use crate::limits::{HEALTH_PERIOD, SELF_TEST_AGAIN};

/// Start the threads that sample the host and repeat failed tests. A test can block for seconds.
pub(crate) fn start(agent: &Agent) -> io::Result<()> {
    let health = agent.shared.tools.health.clone();
    let shutdown = agent.shared.options.shutdown.clone();
    os::thread::spawn("self-test", move || {
        while !shutdown.wait_for(os::clock::until_turn(SELF_TEST_AGAIN)) {
            let failed = health.state().failed_tests();
            failed.into_iter().for_each(|test| health.check(test));
        }
    })?;
    let agent = agent.clone();
    let body = move || {
        let health = &agent.shared.tools.health;
        while !agent.shared.options.shutdown.wait_for(os::clock::until_turn(HEALTH_PERIOD)) {
            health.sample_disk();
            health.publish();
            if let Some(memory) = sample_memory(&agent) {
                health.state().observe_memory(os::clock::now(), memory);
            }
        }
    };
    os::thread::spawn("host-health", body).map(drop)
}

fn sample_memory(agent: &Agent) -> Option<Memory> {
    let total = agent.shared.record.capacity.memory_bytes;
    let mut memory = Memory { total, available: os::memory::available_bytes()?, ..Memory::default() };
    if memory.needs_limits() {
        for job in agent.jobs().ok()? {
            if job.status.pid.is_some() && job.claim.spec.isolation == Isolation::Tenant {
                let limit = container_spec::allowance(&job.claim.spec).memory_bytes;
                memory.limits = memory.limits.saturating_add(limit);
                memory.largest_limit = memory.largest_limit.max(limit);
            }
        }
    }
    Some(memory)
}
