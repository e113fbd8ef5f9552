//! The source of a standby: each round brings the copy to the state of one instant.

use std::ffi::CString;
use std::path::PathBuf;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use data_dir::tree;
use host_types::units::format_size;
use host_types::{ApiError, Code, VolumeName};
use os::file::Durability;
use stdx::{Instant, IntoTree as _};

use super::comparison::{Comparison, Findings};
use super::pace::{self, Lag, Step};
use crate::Volumes;
use crate::limits::{MOVE_STEP_BYTES, STANDBY_LARGE_BYTES, STANDBY_PATIENCE, STANDBY_SILENCE_MAX};
use crate::snapshots::Frozen;
use crate::transfer::{Damage, Roots, Sender, Sent, Walked, Wire};

/// The amount by which uncommitted changes may exceed the volumes' size, before the target drops them.
const UNCOMMITTED_BYTES_MAX: u64 = 1 << 30;

/// The damaged files that are named.
const NAMED_MAX: usize = 5;

/// The outcome of a round.
#[derive(Debug, Default)]
pub struct Round {
    /// The instant whose state the copy has now, if it has advanced.
    pub cut_at: Option<Instant>,
    /// The reason why it has not, once that has lasted.
    pub obstacle: Option<String>,
    /// The time for which jobs were frozen.
    pub frozen: Duration,
    /// The rest before the next round.
    pub rest: Duration,
    /// The size of the model of the copy.
    pub memory_bytes: u64,
}

/// Frozen jobs, with the lock that keeps new ones out.
struct Still<'a, H> {
    jobs: H,
    _nobody_new: MutexGuard<'a, ()>,
}

impl<H: Frozen> Frozen for Still<'_, H> {
    fn holds(&self) -> bool {
        self.jobs.holds()
    }
}

/// One connection of a standby.
#[derive(Debug)]
pub struct Source<'a> {
    volumes: &'a Volumes,
    roots: Roots,
    sender: Sender,
    total_bytes: u64,
    /// The bytes sent since the last commit; `None` if the target has no passes beyond it.
    uncommitted: Option<u64>,
    misses: u32,
    comparison: Comparison,
    /// The file in which known damage outlasts the daemon, and its contents.
    damage_record: (PathBuf, Vec<Damage>),
}

impl<'a> Source<'a> {
    /// Begin or resume, with the record that [`Source::close`] has returned. `progress` receives the number of bytes sent since its last call, and returns whether to continue.
    pub fn open(
        volumes: &'a Volumes,
        names: &[VolumeName],
        (wire, sent): (Wire, &mut Sent),
        progress: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Source<'a>, ApiError> {
        let total_bytes = names.iter().map(|name| tree::size(&volumes.path(name)).unwrap_or(0)).sum();
        let mut sender = Sender::open(wire.timeout(STANDBY_SILENCE_MAX)?, total_bytes, progress)?;
        sender.has_reflinks = volumes.has_reflinks().unwrap_or(false);
        let text = |name: &VolumeName| CString::new(name.as_str()).expect("the name of a volume has no NUL");
        let roots = names.iter().map(|name| (text(name), text(name))).into_map();
        let comparison = Comparison::new(os::clock::now());
        let path = volumes.damage_record(&names[0]);
        let known = std::fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        sender.sent = std::mem::take(sent);
        if sender.sent.damaged().is_empty() {
            sender.sent.adopt(Vec::clone(&known));
        }
        let damage_record = (path, known);
        Ok(Source { volumes, roots, sender, total_bytes, uncommitted: Some(0), misses: 0, comparison, damage_record })
    }

    /// End the connection.
    #[must_use]
    pub fn close(self) -> Sent {
        self.sender.sent
    }

    /// Some of the files that are damaged here and intact in the copy. A change of them is written to the disk.
    pub fn damaged(&mut self) -> Vec<String> {
        let (damaged, (path, recorded)) = (self.sender.sent.damaged(), &mut self.damage_record);
        if damaged != recorded {
            *recorded = damaged.to_vec();
            let text = serde_json::to_vec(damaged).expect("it has no map");
            let made = os::file::make_dir(path.parent().unwrap_or(path), 0o700);
            if let Err(error) = made.and_then(|()| os::file::replace(path, &text, 0o600, Durability::Synced)) {
                log::warn!(error:% = os::text::chain(&error); "damaged files are remembered only until the daemon restarts");
            }
        }
        damaged.iter().take(NAMED_MAX).map(Damage::name).collect()
    }

    /// Limit the memory for the model of the copy.
    pub fn limit_memory(&mut self, bytes: u64) {
        self.sender.memory_bytes = bytes;
    }

    /// Run one round. `hold` freezes the jobs of the volumes until its guard is dropped. `check` runs before a commit, and can
    /// prevent it. After an error the connection is unusable.
    pub fn round<H: Frozen>(
        &mut self,
        lag: Lag,
        hold: &dyn Fn() -> Result<H, ApiError>,
        check: &dyn Fn() -> Result<(), ApiError>,
        progress: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Round, ApiError> {
        let began = os::clock::now();
        let mut sent_bytes = 0;
        let mut round = self.walk(pace::pause(lag), hold, &mut |bytes| {
            sent_bytes += bytes;
            progress(bytes)
        })?;
        if let Some(cut_at) = round.cut_at {
            check()?;
            self.sender.commit(os::clock::now().since(cut_at))?;
            self.uncommitted = None;
            self.misses = 0;
        } else {
            self.sender.check()?;
            self.misses += 1;
            let uncommitted = self.uncommitted.insert(self.uncommitted.unwrap_or(0) + sent_bytes);
            if *uncommitted > self.total_bytes * 2 + UNCOMMITTED_BYTES_MAX {
                return Err(ApiError::retryable(Code::Conflict, round.obstacle.unwrap_or_default()));
            }
        }
        round.obstacle.take_if(|_| self.misses < pace::MISSES_MAX - 1);
        let now = os::clock::now();
        let work = now.since(began);
        let lag = Lag { now: round.cut_at.map_or(lag.now + work, |cut_at| now.since(cut_at)), ..lag };
        Ok(Round { rest: pace::rest(work, round.frozen, self.misses, lag), ..round })
    }

    /// Whether the copy has all that was sent, and so can be compared.
    #[must_use]
    pub fn is_committed(&self) -> bool {
        self.uncommitted.is_none()
    }

    /// Have the next comparison begin at the first file, and the next round send what it cannot check.
    pub fn restart_comparison(&mut self) {
        self.sender.resend_links();
        self.comparison.restart();
    }

    /// Continue the comparison of the contents, at its bounded rate, or at full speed for the time `hurry`. Returns the findings
    /// at its end. The next round repairs the copy.
    pub fn compare(&mut self, hurry: Option<Duration>) -> Result<Option<Findings>, ApiError> {
        let began = os::clock::now();
        let bytes = if hurry.is_some() { MOVE_STEP_BYTES } else { self.comparison.allowance(began) };
        if bytes == 0 || !self.is_committed() {
            return Ok(None);
        }
        loop {
            let compared = self.sender.compare(&self.volumes.dir, self.comparison.cursor(began), bytes)?;
            let now = os::clock::now();
            let findings = self.comparison.record(now, compared);
            if findings.is_some() || hurry.is_none_or(|time| now.since(began) >= time) {
                return Ok(findings);
            }
        }
    }

    fn walk<H: Frozen>(
        &mut self,
        pause: Duration,
        hold: &dyn Fn() -> Result<H, ApiError>,
        progress: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Round, ApiError> {
        let trees = (self.volumes.dir.as_path(), &self.roots);
        let began = os::clock::now();
        let mut passes = Vec::new();
        let mut settled = i64::MIN;
        let mut walked = Walked::default();
        self.sender.patience = STANDBY_PATIENCE;
        while pace::next(&passes, pause) == Step::Pass {
            settled = self.volumes.settled()?;
            walked = self.sender.ahead(trees, settled, progress)?;
            // No file has changed since the last commit, so that is still the state of the time at which this pass began.
            if !walked.has_changes && passes.is_empty() && self.uncommitted.is_none() {
                return Ok(Round { cut_at: Some(began), memory_bytes: walked.memory_bytes, ..Round::default() });
            }
            passes.push(walked.took);
            settled = settled.max(walked.settled);
        }
        let mut round = Round {
            obstacle: Some(too_slow(&walked, self.sender.has_reflinks, pause)),
            memory_bytes: walked.memory_bytes,
            ..Round::default()
        };
        if pace::next(&passes, pause) == Step::GiveUp {
            return Ok(round);
        }
        let still = self.volumes.still.lock().unwrap_or_else(PoisonError::into_inner);
        let freezing_at = os::clock::now();
        let jobs = match hold() {
            Ok(jobs) => jobs,
            Err(error) => return Ok(Round { obstacle: Some(error.message), ..round }),
        };
        let cut_at = os::clock::now();
        let walked =
            self.sender.cut(trees, settled, (Box::new(Still { jobs, _nobody_new: still }), pause), progress)?;
        round.frozen = cut_at.since(freezing_at) + walked.took.min(pause);
        round.cut_at = walked.is_cut.then_some(cut_at);
        Ok(round)
    }

    /// Commit the present state of volumes that no job can use, however long that takes. Returns its instant.
    pub fn last_round(
        &mut self,
        check: &dyn Fn() -> Result<(), ApiError>,
        progress: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Instant, ApiError> {
        let began = os::clock::now();
        self.sender.patience = Duration::ZERO;
        let has_reflinks = std::mem::take(&mut self.sender.has_reflinks);
        self.sender.ahead((&self.volumes.dir, &self.roots), self.volumes.settled()?, progress)?;
        self.sender.has_reflinks = has_reflinks;
        check()?;
        self.sender.commit(os::clock::now().since(began))?;
        self.uncommitted = None;
        Ok(began)
    }
}

/// The explanation of a pass that takes too long for a cut.
fn too_slow(walked: &Walked, has_reflinks: bool, pause: Duration) -> String {
    let limit = format!("within the {} ms for which its jobs may be paused", pause.as_millis());
    match &walked.largest {
        Some((bytes, name)) if !has_reflinks && *bytes >= 2 * STANDBY_LARGE_BYTES => format!(
            "the file {:?} ({}) keeps changing, and cannot be compared {limit}; on XFS or btrfs it is compared without a pause",
            os::text::printable(&name.to_string_lossy(), 80),
            format_size(*bytes)
        ),
        _ => format!("its {} files and their changes cannot be read {limit}", walked.entries),
    }
}
