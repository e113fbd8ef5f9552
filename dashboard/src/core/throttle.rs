//! Limits the failed sign-ins of each client.

use std::collections::BTreeMap;
use std::time::Duration;

use stdx::Instant;

use crate::limits::{SIGN_IN_CLIENTS_MAX, SIGN_IN_FAILURES_MAX, SIGN_IN_WINDOW};

/// The start of each client's window, and its attempts in it that have not succeeded.
#[derive(Debug, Default)]
pub(crate) struct Throttle(BTreeMap<String, (Instant, u32)>);

impl Throttle {
    /// Counts an attempt before it is made, so that parallel ones count too. The error is the time until the next is allowed.
    pub(crate) fn begin(&mut self, now: Instant, client: &str) -> Result<(), Duration> {
        self.0.retain(|_, (start, _)| now.since(*start) < SIGN_IN_WINDOW);
        let has_own = self.0.contains_key(client) || self.0.len() < SIGN_IN_CLIENTS_MAX;
        let (start, count) = self.0.entry(if has_own { client } else { "" }.to_owned()).or_insert((now, 0));
        if *count >= SIGN_IN_FAILURES_MAX {
            return Err(SIGN_IN_WINDOW.saturating_sub(now.since(*start)));
        }
        *count += 1;
        Ok(())
    }

    /// Takes back an attempt that succeeded. Earlier failures still count.
    pub(crate) fn succeed(&mut self, client: &str) {
        if let Some((_, count)) = self.0.get_mut(client) {
            *count = count.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_block_one_client_until_the_window_ends() {
        let mut throttle = Throttle::default();
        for _ in 0..SIGN_IN_FAILURES_MAX {
            throttle.begin(Instant::START, "a").unwrap();
            throttle.succeed("a");
            throttle.begin(Instant::START, "a").unwrap();
        }
        let later = Instant::START.after(Duration::from_secs(20));
        assert_eq!((throttle.begin(later, "a"), throttle.begin(later, "b")), (Err(Duration::from_secs(40)), Ok(())));
        assert_eq!(throttle.begin(Instant::START.after(SIGN_IN_WINDOW), "a"), Ok(()));
    }

    #[test]
    fn many_clients_share_one_count() {
        let mut throttle = Throttle::default();
        let clients = 0..SIGN_IN_CLIENTS_MAX + 100;
        let admitted = clients.filter(|client| throttle.begin(Instant::START, &client.to_string()).is_ok()).count();
        assert_eq!(admitted, SIGN_IN_CLIENTS_MAX + SIGN_IN_FAILURES_MAX as usize);
        assert_eq!(throttle.0.len(), SIGN_IN_CLIENTS_MAX + 1);
    }
}
