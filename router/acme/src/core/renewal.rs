//! ACME Renewal Information (RFC 9773): when to request it, and when a certificate is due. Times are milliseconds since 1970.

use api::acme::{Order, Renewal, RenewalWindow};
use api::certificates::CertificateRecord;

use crate::limits::{
    CHECK_GAP_MS, CHECK_GAP_MS_MAX, CHECK_GAP_MS_MIN, CHECK_RETRIES_MAX, HOUR_MS, REPLACES_FAILURES_MAX,
};

/// The result of a request for renewal information.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Advice {
    /// The suggested window. It is invalid unless it ends after its start.
    Window { start_ms: u64, end_ms: u64 },
    /// The server's directory has no `renewalInfo`.
    Unsupported,
    /// A timeout, a lost connection or a server error.
    TemporaryError,
    /// Any other error, or a response that cannot be read.
    LongTermError,
}

/// The time from which a certificate is to be renewed. Without a window, that is the last third of its lifetime.
pub(crate) fn due_ms(certificate: &CertificateRecord, renewal: Option<&Renewal>) -> u64 {
    let lifetime = certificate.expires_ms.saturating_sub(certificate.begins_ms);
    let last_third = certificate.expires_ms - lifetime / 3;
    let Some(window) = renewal.and_then(|renewal| renewal.window) else { return last_third };
    // A server that calls every new certificate due must not use up the rate limits, and failures need time for retries.
    let earliest = certificate.created_ms.saturating_add(HOUR_MS).min(last_third);
    window.renew_ms.clamp(earliest, certificate.expires_ms - lifetime / 5)
}

/// The record after a request. `retry_after_ms` is the response's header, or 0. `random` is uniformly distributed.
pub(crate) fn checked(last: Renewal, advice: Advice, retry_after_ms: u64, now_ms: u64, random: u64) -> Renewal {
    let asked = (retry_after_ms > 0).then(|| retry_after_ms.clamp(CHECK_GAP_MS_MIN, CHECK_GAP_MS_MAX));
    let (window, failures, wait) = match advice {
        Advice::Window { start_ms, end_ms } if start_ms < end_ms => {
            // A new draw at every request would favour early times.
            let same = last.window.filter(|last| (last.start_ms, last.end_ms) == (start_ms, end_ms));
            let drawn = RenewalWindow { start_ms, end_ms, renew_ms: start_ms + random % (end_ms - start_ms) };
            (Some(same.unwrap_or(drawn)), 0, asked.unwrap_or(CHECK_GAP_MS))
        }
        Advice::Unsupported => (None, 0, CHECK_GAP_MS_MAX),
        Advice::TemporaryError if last.failures < CHECK_RETRIES_MAX => {
            (last.window, last.failures + 1, (CHECK_GAP_MS_MIN << last.failures).max(asked.unwrap_or(0)))
        }
        Advice::Window { .. } | Advice::TemporaryError | Advice::LongTermError => {
            (last.window, 0, CHECK_GAP_MS.max(asked.unwrap_or(0)))
        }
    };
    Renewal { window, failures, check_ms: now_ms + wait, ..last }
}

/// The `replaces` of the next order. It is left out after repeated failures, in case it is their cause.
pub(crate) fn replaces<'a>(renewal: Option<&'a Renewal>, order: &Order) -> Option<&'a str> {
    renewal.filter(|_| order.failures < REPLACES_FAILURES_MAX).map(|renewal| renewal.certificate.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MINUTE_MS;

    const DAY_MS: u64 = 24 * HOUR_MS;

    fn days(start: u64, end: u64) -> Advice {
        Advice::Window { start_ms: start * DAY_MS, end_ms: end * DAY_MS }
    }

    #[test]
    fn certificate_is_due_in_its_window_within_safe_bounds() {
        let certificate = CertificateRecord {
            begins_ms: 10 * DAY_MS,
            created_ms: 10 * DAY_MS,
            expires_ms: 100 * DAY_MS,
            ..CertificateRecord::default()
        };
        for (advice, due) in [
            (days(40, 42), 41 * DAY_MS),
            (days(75, 77), 76 * DAY_MS),
            (days(1, 3), 10 * DAY_MS + HOUR_MS),
            (days(99, 300), 82 * DAY_MS),
            (days(40, 40), 70 * DAY_MS),
            (days(42, 40), 70 * DAY_MS),
            (Advice::Unsupported, 70 * DAY_MS),
            (Advice::LongTermError, 70 * DAY_MS),
        ] {
            let renewal = checked(Renewal::default(), advice, 0, 0, DAY_MS);
            assert_eq!(due_ms(&certificate, Some(&renewal)), due, "{advice:?}");
        }
        assert_eq!(due_ms(&certificate, None), 70 * DAY_MS);
    }

    #[test]
    fn time_is_drawn_once_per_window_and_outlasts_errors() {
        let renew_ms = |renewal: &Renewal| renewal.window.map(|window| window.renew_ms);
        let mut renewal = checked(Renewal::default(), days(1, 2), 0, 0, u64::MAX);
        let first = renew_ms(&renewal);
        assert!((DAY_MS..2 * DAY_MS).contains(&first.unwrap()));
        for advice in [days(1, 2), Advice::TemporaryError, Advice::LongTermError, days(3, 3)] {
            renewal = checked(renewal, advice, 0, 0, 7);
            assert_eq!(renew_ms(&renewal), first, "{advice:?}");
        }
        assert_eq!(renew_ms(&checked(renewal.clone(), days(1, 3), 0, 0, 7)), Some(DAY_MS + 7));
        assert_eq!(renew_ms(&checked(renewal, Advice::Unsupported, 0, 0, 7)), None);
    }

    #[test]
    fn next_request_follows_retry_after_within_limits() {
        for (advice, retry_after_ms, wait) in [
            (days(1, 2), 3 * HOUR_MS, 3 * HOUR_MS),
            (days(1, 2), 1_000, MINUTE_MS),
            (days(1, 2), u64::MAX, DAY_MS),
            (days(1, 2), 0, 6 * HOUR_MS),
            (days(2, 1), MINUTE_MS, 6 * HOUR_MS),
            (Advice::TemporaryError, HOUR_MS, HOUR_MS),
            (Advice::LongTermError, 9 * HOUR_MS, 9 * HOUR_MS),
            (Advice::Unsupported, 0, DAY_MS),
        ] {
            assert_eq!(checked(Renewal::default(), advice, retry_after_ms, 5, 0).check_ms, 5 + wait, "{advice:?}");
        }
        let mut renewal = Renewal::default();
        for minutes in [1, 2, 4, 8, 360, 1] {
            renewal = checked(renewal, Advice::TemporaryError, 0, 0, 0);
            assert_eq!(renewal.check_ms, minutes * MINUTE_MS);
        }
    }

    #[test]
    fn replaces_is_left_out_after_repeated_failures() {
        let renewal = Renewal { certificate: "a.b".into(), ..Renewal::default() };
        let after = |failures| replaces(Some(&renewal), &Order { failures, ..Order::default() });
        assert_eq!([0, 2, 3].map(after), [Some("a.b"), Some("a.b"), None]);
    }
}
