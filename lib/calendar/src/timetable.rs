//! Schedules of tasks: the five fields of a crontab or a nickname such as `@daily`, then a time zone or an offset unless it is UTC.

use cronexpr::{Crontab, FallbackTimezoneOption, MakeTimestamp, ParseOptions};

use crate::moment::fixed_offset;

/// The library searches four years ahead, and dates and weekdays repeat after 28.
const SEARCH_MS: u64 = 4 * 365 * 86_400_000;
const SEARCHES: u64 = 8;

/// The five fields for a nickname such as `@daily`.
fn expand(word: &str) -> &str {
    match word.to_ascii_lowercase().as_str() {
        "@hourly" => "0 * * * *",
        "@daily" | "@midnight" => "0 0 * * *",
        "@weekly" => "0 0 * * 0",
        "@monthly" => "0 0 1 * *",
        "@yearly" | "@annually" => "0 0 1 1 *",
        _ => word,
    }
}

/// The same schedule as five fields and a zone, which is the form that is stored.
#[must_use]
pub fn canonical(schedule: &str) -> String {
    let mut words: Vec<&str> = host_types::text::unquote(schedule.trim()).split_whitespace().map(expand).collect();
    if let Some(zone) = words.first().and_then(|word| word.strip_prefix("CRON_TZ=").or(word.strip_prefix("TZ="))) {
        words.remove(0);
        words.push(zone);
    }
    words.join(" ")
}

/// The fields, and the milliseconds by which their clock is ahead of the zone that the library is given.
fn parse(schedule: &str) -> Result<(Crontab, i64), cronexpr::Error> {
    let mut options = ParseOptions::default();
    options.fallback_timezone_option = FallbackTimezoneOption::UTC;
    let schedule = canonical(schedule);
    // The library reads `UTC+2` as POSIX does: two hours behind UTC.
    let shifted = schedule.rsplit_once(' ').filter(|(fields, _)| fields.split(' ').count() == 5);
    let shifted = shifted.and_then(|(fields, zone)| Some((fields, fixed_offset(zone)?.seconds())));
    let (fields, seconds) = shifted.unwrap_or((&schedule, 0));
    Ok((cronexpr::parse_crontab_with(fields, options)?, i64::from(seconds) * 1_000))
}

/// The first time after a moment at which a schedule is due; both in milliseconds since 1970. None for a schedule that is never due,
/// or cannot be read.
#[must_use]
pub fn next(schedule: &str, after_ms: u64) -> Option<u64> {
    let (crontab, ahead_ms) = parse(schedule).ok()?;
    let after = MakeTimestamp::from_millisecond(i64::try_from(after_ms).ok()?.checked_add(ahead_ms)?).ok()?;
    u64::try_from(crontab.find_next(after).ok()?.timestamp().as_millisecond() - ahead_ms).ok()
}

/// Validate a schedule.
///
/// # Errors
/// A human-readable description of the problem.
pub fn check(schedule: &str) -> Result<(), String> {
    if canonical(schedule).starts_with('@') {
        return Err("is not one of the nicknames @hourly, @daily, @midnight, @weekly, @monthly and @yearly".to_owned());
    }
    parse(schedule).map(drop).map_err(|error| error.to_string())
}

/// The schedule of a weekly time such as `Sun 03:00` or `saturday 4:30 Europe/Berlin`. `None` for any other text.
#[must_use]
pub fn weekly(text: &str) -> Option<String> {
    const DAYS: [&str; 7] = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];
    let mut words = text.split_whitespace();
    let name = words.next()?.to_ascii_lowercase();
    let day = DAYS.iter().position(|day| name.len() >= 3 && day.starts_with(&name))?;
    let (hour, minute) = words.next()?.split_once(':')?;
    let (hour, minute) = (hour.parse::<u8>().ok()?, minute.parse::<u8>().ok()?);
    let zone = Vec::from_iter(words).join(" ");
    Some(format!("{minute} {hour} * * {day} {zone}").trim_end().to_owned())
}

/// Whether a schedule can be read and names a date that does not exist, such as 30 February.
#[must_use]
pub fn is_never_due(schedule: &str) -> bool {
    check(schedule).is_ok() && (1..=SEARCHES).all(|search| next(schedule, search * SEARCH_MS).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next_of(schedule: &str, after: &str) -> String {
        let after = os::clock::WallTime::parse(after).unwrap().unix_millis();
        next(schedule, after).map_or("never".into(), |ms| os::clock::WallTime::from_unix_millis(ms).to_string())
    }

    #[test]
    fn weekly_time_is_a_schedule_in_its_zone() {
        let berlin = weekly("saturday 4:30 Europe/Berlin").unwrap();
        assert_eq!(next_of(&berlin, "2027-01-05T00:00:00Z"), next_of("30 3 9 1 *", "2027-01-05T00:00:00Z"));
        assert_eq!(weekly("Sun 03:00").as_deref(), Some("0 3 * * 0"));
        assert!(check(&weekly("Sun 25:00").unwrap()).is_err());
        assert_eq!(["s 03:00", "Sun", "Sun 3", "0 3 * * 0", ""].map(weekly), [const { None }; 5]);
    }

    #[test]
    fn offsets_count_east_of_utc_and_nicknames_are_known() {
        for (schedule, due) in [
            ("0 3 * * * UTC+2", "2026-07-01T01:00"),
            ("0 3 * * * gmt-2", "2026-07-01T05:00"),
            ("0 3 * * * +05:30", "2026-07-01T21:30"),
            ("0 1 * * 5 UTC+2", "2026-07-02T23:00"),
            ("CRON_TZ=Europe/Berlin 0 3 * * *", "2026-07-01T01:00"),
            ("@daily", "2026-07-02T00:00"),
            ("'@Daily Europe/Berlin'", "2026-07-01T22:00"),
        ] {
            assert_eq!(next_of(schedule, "2026-07-01T00:00:00Z"), format!("{due}:00.000Z"), "{schedule}");
        }
        assert!(check("@reboot").unwrap_err().contains("@hourly"));
        assert_eq!(["0 3 30 2 *", "0 3 29 2 *", "0 3 * 2 1#5", ""].map(is_never_due), [true, false, false, false]);
    }

    #[test]
    fn schedules_are_due_by_their_own_clock() {
        assert_eq!(next_of("*/5 * * * *", "2026-03-01T10:02:00Z"), "2026-03-01T10:05:00.000Z");
        assert_eq!(next_of("*/5 * * * *", "2026-03-01T10:05:00Z"), "2026-03-01T10:10:00.000Z");
        assert_eq!(next_of("0 3 * * *", "2026-07-01T00:00:00Z"), "2026-07-01T03:00:00.000Z");
        assert_eq!(next_of("0 3 * * * Europe/Berlin", "2026-07-01T00:00:00Z"), "2026-07-01T01:00:00.000Z");
        // In an hour that a clock leaves out in spring nothing is due.
        assert_eq!(next_of("30 2 * * * Europe/Berlin", "2026-03-28T12:00:00Z"), "2026-03-30T00:30:00.000Z");
        assert!(
            check("0 3 * *").is_err() && check("0 3 * * * Atlantis/Center").is_err() && check("61 * * * *").is_err()
        );
    }
}
