//! The primary's decisions: its sync, its async standbys, and when to hand over.

use alloc::format;

use host_types::datastore::{Action, Cause, ClusterState, Lsn, MemberId, Phase, Report, Request, Source, Status, View};

use super::{Decision, Peer, Wait};
use crate::event::{Commits, Config};
use crate::limits::{ASYNC_TIMEOUT, CATCH_UP_TIMEOUT, HANDOVER_TIMEOUT, NEAR_BYTES, PAUSE_TIMEOUT, REATTACH_TIMEOUT};

/// The commits that a record allows.
fn commits(state: &ClusterState) -> Config {
    Config::Primary(match state.sync {
        Some(sync) => Commits::Confirmed(sync),
        None if state.singleton => Commits::Alone,
        None => Commits::Held,
    })
}

fn is_leaving(view: &View, seat: u8) -> bool {
    view.wanted.seats.get(&seat).is_none_or(|seat| seat.leaving)
}

/// The member slot that an operator has requested as primary.
fn successor(view: &View) -> Option<u8> {
    match view.open_request()?.action {
        Action::Switchover(seat) => Some(seat),
        Action::Renew(_) => None,
    }
}

/// A member's drawbacks as primary or sync, most serious first.
fn flaws(view: &View, report: &Report) -> [bool; 5] {
    let seat = report.id.seat;
    let is_unwanted = successor(view).is_some_and(|wanted| wanted != seat);
    [report.leaving, report.full, report.damaged, is_leaving(view, seat), is_unwanted]
}

/// A generation in which only the primary has a role.
pub(super) fn next_generation(state: &ClusterState, cause: Cause, epoch: u64, source: Option<Source>) -> ClusterState {
    let ClusterState { generation, primary, released, answered, refusal, .. } = state.clone();
    let generation = generation + 1;
    ClusterState { generation, cause, epoch, source, primary, released, answered, refusal, ..ClusterState::default() }
}

impl Peer {
    pub(super) fn lead(&mut self, view: &View, state: &ClusterState) -> Decision {
        if self.health.epoch != Some(state.epoch) {
            return self.provision(view, state);
        }
        if state.phase == Phase::Handover {
            return self.hand_over(view, state);
        }
        if let Some(next) = view.open_request().and_then(|request| self.answer(view, state, request)) {
            return (commits(state), Some(next));
        }
        if !self.is_primary() || self.health.position.is_none() {
            return (commits(state), None);
        }
        let mut next = self.with_followers(view, state);
        if view.wanted.frozen && state.is_open() {
            return (commits(state), Some(next));
        }
        let heir = self.heir(view, state);
        let wants_sync = view.wanted.members > 1 || is_leaving(view, self.me.seat);
        let is_naming_first = wants_sync && state.singleton && self.ordered == Config::Primary(Commits::Held);
        if is_naming_first && heir.is_none() && !self.lasts(Wait::Reattach, REATTACH_TIMEOUT) {
            return (Config::Primary(Commits::Held), None);
        }
        if view.wanted.members == 1 && (heir.is_none() || !is_leaving(view, self.me.seat)) {
            (next.singleton, next.sync, next.source, next.phase) = (true, None, None, Phase::Steady);
            return (commits(state), Some(next));
        }
        match heir {
            Some(sync) if heir == state.sync => self.keep_sync(view, next, sync),
            Some(heir) if self.is_attached(view, state, heir) => {
                (Config::Primary(Commits::Held), self.name_sync(state, heir))
            }
            _ => {
                next.phase = if state.sync.is_some() { Phase::Seeking } else { Phase::Steady };
                (commits(state), Some(next))
            }
        }
    }

    fn provision(&mut self, view: &View, state: &ClusterState) -> Decision {
        let config = Config::Provisioned(state.epoch, state.source.unwrap_or(Source::Copy));
        if self.is_primary() && !self.pools_rest(view) {
            return (self.ordered.clone(), None);
        }
        let gives_up = state.cause == Cause::Renewal && self.ordered == config && self.has_failed();
        let back = self.health.epoch.filter(|_| gives_up).map(|epoch| ClusterState {
            answered: view.wanted.request.map_or(0, |request| request.serial),
            refusal: self.trouble.clone(),
            ..next_generation(state, Cause::Renewal, epoch, None)
        });
        (config, back)
    }

    fn pools_rest(&mut self, view: &View) -> bool {
        self.lasts(Wait::Pools, PAUSE_TIMEOUT) || view.members.values().all(|member| member.report.paused)
    }

    fn hand_over(&mut self, view: &View, state: &ClusterState) -> Decision {
        let sync = state.sync.and_then(|sync| view.member(sync));
        if sync.is_none_or(|sync| sync.report.status != Status::Following || sync.report.leaving) {
            return (self.ordered.clone(), Some(ClusterState { phase: Phase::Steady, ..state.clone() }));
        }
        (if self.is_primary() && !self.pools_rest(view) { self.ordered.clone() } else { Config::Stopped }, None)
    }

    /// The record that starts or completes an operator's request.
    fn answer(&mut self, view: &View, state: &ClusterState, request: Request) -> Option<ClusterState> {
        let ended = |refusal| ClusterState { answered: request.serial, refusal, ..state.clone() };
        match request.action {
            Action::Renew(source) if state.source == Some(source) => Some(ClusterState { source: None, ..ended(None) }),
            Action::Renew(source) => {
                Some(next_generation(state, Cause::Renewal, self.wall_ms.max(state.epoch + 1), Some(source)))
            }
            Action::Switchover(seat) if seat == self.me.seat => state.is_open().then(|| ended(None)),
            Action::Switchover(_) if view.awaited_check().is_some() => None,
            Action::Switchover(seat) => {
                let report = view.members.get(&seat).map(|member| &member.report);
                let works = report.is_some_and(|one| one.status == Status::Building || one.backlog_s.is_some());
                let is_over = match works {
                    true => self.lasts(Wait::Work(request.serial), CATCH_UP_TIMEOUT),
                    false => self.lasts(Wait::Request(request.serial), HANDOVER_TIMEOUT),
                };
                let why = match report.is_some_and(|one| one.damaged) {
                    true => "has damaged data, and no new copy yet",
                    false => "did not catch up, or is not eligible to be primary",
                };
                is_over.then(|| ended(Some(format!("m{seat} {why}"))))
            }
        }
    }

    /// Whether a member reports that it streams this primary's timeline, from any upstream.
    fn streams(&self, view: &View, state: &ClusterState, id: MemberId) -> bool {
        view.member(id).map(|member| &member.report).is_some_and(|report| {
            (report.generation, report.status) == (state.generation, Status::Following)
                && report.streams == self.health.position.map(|own| own.timeline)
        })
    }

    fn is_near(&self, lsn: Lsn) -> bool {
        self.health.position.is_some_and(|own| lsn.behind(self.held_at.unwrap_or(own.lsn)) <= NEAR_BYTES)
    }

    /// Whether it follows this primary itself, and closely.
    fn is_attached(&self, view: &View, state: &ClusterState, id: MemberId) -> bool {
        self.streams(view, state, id) && self.health.followers.get(&id).is_some_and(|one| self.is_near(one.flushed))
    }

    /// The member that should be the sync.
    fn heir(&self, view: &View, state: &ClusterState) -> Option<MemberId> {
        // The follower list may predate a slow order.
        let confirms = |id: &MemberId| self.now < self.attached_until || self.health.followers.contains_key(id);
        let is_well = |id: &MemberId| view.member(*id).is_some_and(|one| one.report.status == Status::Following);
        let sync = state.sync.filter(confirms).filter(is_well);
        // As long as commits go on there is time to wait for a better one.
        let can_wait = |id: MemberId| sync == Some(id) || (sync.is_some() && state.asyncs.contains(&id));
        let host = |seat| view.wanted.seats.get(&seat).map(|seat| &seat.host);
        let reports = view.members.values().map(|member| &member.report);
        reports
            .filter(|one| !state.released.contains(&one.id.seat) && !view.is_gone(one.id))
            .filter(|one| can_wait(one.id) || self.is_attached(view, state, one.id))
            .min_by_key(|one| (flaws(view, one), host(one.id.seat) == host(self.me.seat), state.sync != Some(one.id)))
            .map(|one| one.id)
    }

    fn name_sync(&self, state: &ClusterState, heir: MemberId) -> Option<ClusterState> {
        if self.health.followers.get(&heir)?.flushed < self.held_at? {
            return None;
        }
        let mut next =
            ClusterState { sync: Some(heir), singleton: false, source: None, phase: Phase::Steady, ..state.clone() };
        next.asyncs.retain(|id| *id != heir);
        next.deposed.retain(|id| *id != heir);
        Some(next)
    }

    /// Go on with the sync, and hand over to it if it would be the better primary.
    fn keep_sync(&self, view: &View, mut next: ClusterState, sync: MemberId) -> Decision {
        next.phase = Phase::Steady;
        let own = Report { id: self.me, leaving: self.leaving, full: self.health.full, ..Report::default() };
        let is_better = view.member(sync).is_some_and(|sync| flaws(view, &sync.report) < flaws(view, &own));
        let has_backlog = view.member(sync).is_some_and(|sync| sync.report.backlog_s.is_some());
        let is_near = self.health.followers.get(&sync).is_some_and(|sync| self.is_near(sync.replayed));
        // A primary that is stopping, or has no space left, cannot wait.
        let awaits_check = view.awaited_check().is_some() && !own.leaving && !own.full;
        if !is_better || has_backlog || !is_near || awaits_check {
            return (commits(&next), Some(next));
        }
        if self.ordered == Config::Yielding(sync) && self.is_done() {
            next.phase = Phase::Handover;
        }
        (Config::Yielding(sync), Some(next))
    }

    /// The record with caught-up members added, and with detached or unneeded ones removed.
    fn with_followers(&mut self, view: &View, state: &ClusterState) -> ClusterState {
        let mut next = state.clone();
        next.asyncs.retain(|id| {
            !view.is_gone(*id) && (self.streams(view, state, *id) || !self.lasts(Wait::Async(*id), ASYNC_TIMEOUT))
        });
        for id in self.health.followers.keys().copied().filter(|id| self.is_attached(view, state, *id)) {
            if state.sync != Some(id) && !next.asyncs.contains(&id) && !view.is_gone(id) {
                next.asyncs.push(id);
            }
        }
        next.deposed.retain(|id| !next.asyncs.contains(id) && !view.is_gone(*id));
        next.released.retain(|seat| view.wanted.seats.get(seat).is_some_and(|seat| seat.leaving));
        // Only when nothing else is about to change, and those that stay are all there.
        let seats = || view.wanted.seats.iter();
        let has_role = |seat: u8| state.primary.seat == seat || state.sync.is_some_and(|sync| sync.seat == seat);
        if seats().all(|(number, seat)| if seat.leaving { !has_role(*number) } else { view.is_ready(*number) }) {
            next.released.extend(seats().filter(|(_, seat)| seat.leaving).map(|(number, _)| *number));
        }
        next
    }
}
