//! A standby's decisions: its upstream, how to repair its copy, and when to take over.

use core::time::Duration;

use host_types::datastore::{Action, Cause, ClusterState, Member, Phase, Source, Status, Topology, View};
use host_types::host::LEASE_S;

use super::primary::next_generation;
use super::{Decision, Peer, Wait};
use crate::event::{Config, Spare};
use crate::limits::{FAILURES_MAX, STRANDED_AFTER, STUCK_AFTER};

impl Peer {
    pub(super) fn follow(&mut self, view: &View, state: &ClusterState) -> Decision {
        if view.is_gone(state.primary) && state.sync.is_none_or(|sync| view.is_gone(sync)) {
            return self.rescue(view, state);
        }
        if let Some(config) = view.primary().and_then(|primary| self.repair(view, state, primary)) {
            return (config, None);
        }
        // The primary may have lost only the store. If it has failed, so does the repair.
        let is_repairing = matches!(self.ordered, Config::Rewound(_) | Config::Copied(..)) && self.outcome.is_none();
        if is_repairing && self.ordered_in == state.generation && state.sync != Some(self.me) {
            return (self.ordered.clone(), None);
        }
        if self.health.epoch != Some(state.epoch) {
            return (Config::Stopped, None);
        }
        let config = match (self.upstream(view, state), &self.ordered) {
            (Some(upstream), _) => Config::Standby(Some(upstream.address.clone())),
            // A primary that has lost only the store still needs its sync.
            (None, Config::Standby(_)) => self.ordered.clone(),
            (None, _) => Config::Standby(None),
        };
        let is_fit = state.sync == Some(self.me) && self.health.position.is_some() && !self.leaving;
        let cause = is_fit.then(|| self.cause(view, state)).flatten();
        let next = cause.map(|cause| ClusterState {
            primary: self.me,
            asyncs: state.asyncs.clone(),
            deposed: [&state.deposed[..], &[state.primary]].concat(),
            ..next_generation(state, cause, state.epoch, None)
        });
        (config, next)
    }

    fn upstream<'a>(&self, view: &'a View, state: &ClusterState) -> Option<&'a Member> {
        let place = state.asyncs.iter().position(|id| *id == self.me);
        let (Some(place), Some(sync), false) = (place, &state.sync, state.phase == Phase::Seeking) else {
            return view.member(state.primary);
        };
        let between = &state.asyncs[..if view.wanted.topology == Topology::Chain { place } else { 0 }];
        let mut before = between.iter().rev().chain([sync]).filter_map(|id| view.member(*id));
        let runs = |member: &&Member| matches!(member.report.status, Status::Following | Status::Detached);
        before.find(runs).or_else(|| view.member(state.primary))
    }

    /// The reason, if the sync should take over now.
    fn cause(&mut self, view: &View, state: &ClusterState) -> Option<Cause> {
        let status = view.member(state.primary).map(|primary| primary.report.status);
        if state.phase == Phase::Handover && matches!(status, None | Some(Status::Stopped | Status::Failed)) {
            return Some(Cause::Switchover);
        }
        // The lease has already taken its part of the host timeout.
        let grace_s = view.wanted.host_timeout_s.map_or(0, |timeout_s| timeout_s.saturating_sub(LEASE_S));
        let grace = Duration::from_secs(grace_s.into());
        let is_stranded = self.health.streams.is_none() && self.lasts(Wait::Stranded, STRANDED_AFTER + grace);
        let is_silent = status.is_none() && self.lasts(Wait::Silent, grace);
        let is_away = is_silent || status == Some(Status::Failed) || is_stranded;
        // Without a third there would be no writes either, and the old primary could not simply go on when it is back.
        let is_third = |(seat, one): (&u8, &Member)| {
            ![self.me.seat, state.primary.seat].contains(seat) && !one.report.leaving && !state.released.contains(seat)
        };
        let helps = view.wanted.members == 1 || view.members.iter().any(is_third);
        let is_lost = view.is_gone(state.primary) || status == Some(Status::Broken);
        (!view.wanted.frozen && (is_lost || (is_away && helps))).then_some(Cause::Takeover)
    }

    /// The repair that this copy needs before it can replicate.
    fn repair(&mut self, view: &View, state: &ClusterState, primary: &Member) -> Option<Config> {
        let is_spare = state.sync.is_some_and(|sync| sync != self.me && view.member(sync).is_some());
        // Before a renewal all was archived, and after it commits wait for this copy.
        let is_archived = state.cause == Cause::Renewal && self.health.epoch != Some(state.epoch);
        let spare = if is_spare || is_archived { Spare::Yes } else { Spare::No };
        let copied = Config::Copied(primary.address.clone(), state.epoch, spare);
        let goes_on = match &self.ordered {
            Config::Rewound(from) => *from == primary.address,
            Config::Copied(from, epoch, _) => (from, *epoch) == (&primary.address, state.epoch),
            _ => false,
        };
        if goes_on && self.outcome.is_none() {
            return Some(self.ordered.clone());
        }
        let is_broken = (self.failures >= FAILURES_MAX || self.health.needs_copy) && !self.health.full;
        if self.health.epoch != Some(state.epoch) || is_broken {
            return Some(copied);
        }
        let (own, theirs) = (self.health.position?, primary.report.position?);
        if self.health.streams == Some(theirs.timeline) || own.timeline > theirs.timeline || self.now < self.repair_at {
            return None;
        }
        let has_diverged = primary.report.forks.get(&own.timeline).is_some_and(|fork| own.lsn > *fork);
        if has_diverged && is_spare {
            return Some(Config::Rewound(primary.address.clone()));
        }
        // A rewind that is cut short leaves nothing, and this may be the only other copy: wait for a sync if one may come.
        let may_come = state.asyncs.iter().any(|id| *id != self.me && view.member(*id).is_some());
        ((has_diverged && !may_come) || self.lasts(Wait::Stuck(own.lsn), STUCK_AFTER)).then_some(copied)
    }

    /// No member is known to have every commit. Once all have reported their positions, the most advanced starts a new
    /// epoch.
    fn rescue(&self, view: &View, state: &ClusterState) -> Decision {
        let config = if self.health.epoch.is_some() { Config::Standby(None) } else { Config::Stopped };
        let offer = |seat: &u8| {
            let report = &view.members.get(seat)?.report;
            let is_final = (report.generation, report.status) == (state.generation, Status::Detached);
            is_final.then_some((report.position, !state.released.contains(seat), report.id))
        };
        let best = view.wanted.seats.keys().try_fold(None, |best, seat| Some(best.max(Some(offer(seat)?)))).flatten();
        let source = match (self.health.epoch, view.open_request().map(|request| request.action), state.source) {
            (Some(_), ..) => Source::Copy,
            (None, Some(Action::Renew(asked @ Source::Backup(_))), _) => asked,
            (None, _, Some(first @ (Source::Empty | Source::Fork(_)))) => first,
            (None, ..) => Source::Backup(None),
        };
        let wins = !view.wanted.frozen && best.is_some_and(|(.., id)| id == self.me);
        let next = next_generation(state, Cause::Rescue, self.wall_ms.max(state.epoch + 1), Some(source));
        (config, wins.then_some(ClusterState { primary: self.me, released: [].into(), ..next }))
    }
}
