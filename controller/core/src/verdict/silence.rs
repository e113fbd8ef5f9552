//! Follows the jobs of a new release that have stopped answering.
//!
//! Requests that time out may be at fault themselves. So a job counts as silent only if it answers nobody, not even the requests that
//! its host sends it, or if it fails its health check.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use stdx::Instant;
use types::JobId;
use types::outcomes::ReleaseCounts;

use super::ServingJob;

/// The silence that breaks a release. Its first timeout has taken ten seconds more, and servers end a slow request after 30 s.
const SILENCE_MAX: Duration = Duration::from_secs(23);

/// The jobs that are sent a request at the same time.
const PROBES_MAX: usize = 16;

#[derive(Debug)]
struct Job {
    facts: ServingJob,
    /// The time since which it has failed its health check.
    unhealthy_since: Option<Instant>,
    /// The time of the first request of its host that it has not answered yet.
    probed_since: Option<Instant>,
    is_being_probed: bool,
    has_failed_probe: bool,
}

impl Job {
    fn is_unhealthy(&self, now: Instant) -> bool {
        self.unhealthy_since.is_some_and(|since| now.since(since) >= SILENCE_MAX)
    }

    fn is_silent(&self, now: Instant) -> bool {
        self.has_failed_probe && self.probed_since.is_some_and(|since| now.since(since) >= SILENCE_MAX)
    }

    fn note_answer(&mut self) {
        self.probed_since = None;
        self.has_failed_probe = false;
    }
}

/// A process type of which half of the jobs or more have stopped answering.
pub(super) struct Silent {
    pub(super) text: String,
    pub(super) job: JobId,
    /// Whether a health check is the evidence. It may be about a database.
    pub(super) fails_check: bool,
}

#[derive(Debug, Default)]
pub(super) struct Silences(BTreeMap<JobId, Job>);

impl Silences {
    /// Takes the jobs, and their requests since the last call. `is_suspect` is whether some have failed. Returns the jobs to probe.
    pub(super) fn observe(
        &mut self,
        now: Instant,
        jobs: Vec<ServingJob>,
        counts: &ReleaseCounts,
        is_suspect: bool,
    ) -> Vec<JobId> {
        let mut known = core::mem::take(&mut self.0);
        let mut probes = Vec::new();
        for facts in jobs {
            // A job that has never been healthy has its start timeout.
            if !facts.is_healthy && !known.contains_key(&facts.id) {
                continue;
            }
            let mut job = known.remove(&facts.id).unwrap_or(Job {
                facts: facts.clone(),
                unhealthy_since: None,
                probed_since: None,
                is_being_probed: false,
                has_failed_probe: false,
            });
            job.unhealthy_since = if facts.is_healthy { None } else { job.unhealthy_since.or(Some(now)) };
            // A job to which no router sends requests may not speak HTTP.
            let is_in_doubt = job.has_failed_probe || (is_suspect && counts.unanswered.contains_key(facts.id.as_str()));
            if counts.responses.contains_key(facts.id.as_str()) {
                job.note_answer();
            } else if is_in_doubt && !job.is_being_probed && probes.len() < PROBES_MAX {
                job.probed_since.get_or_insert(now);
                job.is_being_probed = true;
                probes.push(facts.id.clone());
            }
            self.0.insert(facts.id, job);
        }
        probes
    }

    pub(super) fn probed(&mut self, id: &JobId, has_answered: Option<bool>) {
        let Some(job) = self.0.get_mut(id) else { return };
        job.is_being_probed = false;
        match has_answered {
            Some(false) => job.has_failed_probe = job.probed_since.is_some(),
            Some(true) | None => job.note_answer(),
        }
    }

    pub(super) fn any_job(&self) -> Option<JobId> {
        self.0.keys().next().cloned()
    }

    pub(super) fn silent_type(&self, now: Instant) -> Option<Silent> {
        let has_stopped = |job: &&Job| job.is_silent(now) || job.is_unhealthy(now);
        for job in self.0.values().filter(has_stopped) {
            let kind = &job.facts.process_type;
            let of_type = || self.0.values().filter(|other| other.facts.process_type == *kind);
            let (stopped, all) = (of_type().filter(has_stopped).count(), of_type().count());
            if stopped * 2 < all {
                continue;
            }
            let fails_check = !job.is_silent(now);
            let what = if fails_check { "failed its health check" } else { "answered no request" };
            let jobs = if all > 1 { format!(" in {stopped} of {all} jobs") } else { String::new() };
            let text = format!("{kind} has stopped answering{jobs}: it has {what} for {} s", SILENCE_MAX.as_secs());
            return Some(Silent { text, job: job.facts.id.clone(), fails_check });
        }
        None
    }
}
