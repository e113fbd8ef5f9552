//! The order in which the changes of one controller are made.
//!
//! Tenants take turns: however many changes one has waiting, another's waits for at most one of them.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use types::AppId;

/// The waiting changes.
#[derive(Debug, Default)]
pub(super) struct Line {
    state: Mutex<Waiting<Arc<Condvar>>>,
}

/// A queue for each tenant that waits. The first change of the first queue is being made.
#[derive(Debug)]
struct Waiting<T>(VecDeque<(Option<AppId>, VecDeque<T>)>);

impl<T> Default for Waiting<T> {
    fn default() -> Waiting<T> {
        Waiting(VecDeque::new())
    }
}

impl<T> Waiting<T> {
    fn push(&mut self, tenant: Option<&AppId>, change: T) {
        match self.0.iter_mut().find(|(own, _)| own.as_ref() == tenant) {
            Some((_, queue)) => queue.push_back(change),
            None => self.0.push_back((tenant.cloned(), [change].into())),
        }
    }

    fn current(&self) -> Option<&T> {
        self.0.front()?.1.front()
    }

    /// End the current change. Its tenant goes to the end of the line.
    fn advance(&mut self) {
        let Some((tenant, mut queue)) = self.0.pop_front() else { return };
        queue.pop_front();
        if !queue.is_empty() {
            self.0.push_back((tenant, queue));
        }
    }
}

/// The right to make a change, until it is dropped.
pub(super) struct LineGuard<'a>(&'a Line);

impl Line {
    /// Wait for a turn. Operators and the platform count as one tenant.
    pub(super) fn enter(&self, tenant: Option<&AppId>) -> LineGuard<'_> {
        let own = Arc::new(Condvar::new());
        let mut state = self.state();
        state.push(tenant, Arc::clone(&own));
        drop(own.wait_while(state, |state| !state.current().is_some_and(|current| Arc::ptr_eq(current, &own))));
        LineGuard(self)
    }

    fn state(&self) -> MutexGuard<'_, Waiting<Arc<Condvar>>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LineGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.advance();
        if let Some(next) = state.current() {
            next.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_tenant_delays_another_by_one_change() {
        let [busy, other]: [AppId; 2] = ["busy", "other"].map(|id| id.parse().unwrap());
        let mut waiting = Waiting::default();
        (0..4).for_each(|number| waiting.push(Some(&busy), number));
        waiting.push(Some(&other), 10);
        waiting.push(None, 20);
        waiting.push(Some(&other), 11);
        let order = std::iter::from_fn(|| {
            let current = *waiting.current()?;
            waiting.advance();
            Some(current)
        });
        assert_eq!(Vec::from_iter(order), [0, 10, 20, 1, 11, 2, 3]);
    }
}
