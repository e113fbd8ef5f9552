//! Finds the time zone of a server from the offsets that its clock shows.

use std::path::Path;

const ZONES_DIR: &str = "/usr/share/zoneinfo";

/// The times at which two clocks are compared: every six days from 1970 to 2035.
pub(super) const SAMPLES: i64 = 4_000;
pub(super) const FIRST_SAMPLE_S: i64 = 129_600;
pub(super) const SAMPLE_STEP_S: i64 = 6 * 86_400;

/// A zone must have the clock's offsets for half a year before and after the present.
const PRESENT_S: i64 = 183 * 86_400;

fn times() -> impl Iterator<Item = i64> {
    (0..SAMPLES).map(|index| FIRST_SAMPLE_S + index * SAMPLE_STEP_S)
}

/// The zones of the layer, with the main ones first.
pub(super) fn installed() -> Vec<String> {
    let table = |name| std::fs::read_to_string(Path::new(ZONES_DIR).join(name)).unwrap_or_default();
    let text = table("zone1970.tab") + &table("zone.tab");
    let rows = text.lines().filter(|line| !line.starts_with('#'));
    rows.filter_map(|line| line.split('\t').nth(2)).map(str::to_owned).collect()
}

/// The offset or the zone of a clock, from its offsets in seconds at the samples. The clock's rules may be older or newer than ours,
/// so its other years only choose among the zones that agree with it now.
pub(super) fn of_clock(offsets: &[i32], zones: &[String], now_s: i64) -> Option<String> {
    let first = offsets.first()?;
    if offsets.iter().all(|offset| offset == first) {
        return Some(calendar::zone::offset_text(*first));
    }
    let samples = || times().zip(offsets.iter().copied());
    let present = || samples().filter(|(time, _)| (time - now_s).abs() <= PRESENT_S);
    let agrees = |zone: &&String| {
        let ours = calendar::zone::offsets(zone, present().map(|(time, _)| time));
        ours.is_some_and(|ours| ours.eq(present().map(|(_, offset)| offset)))
    };
    let differences = |zone: &&String| {
        let ours = calendar::zone::offsets(zone, times()).into_iter().flatten();
        ours.zip(offsets).filter(|(ours, theirs)| ours != *theirs).count()
    };
    zones.iter().filter(agrees).min_by_key(differences).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_gets_the_zone_with_its_rules_and_its_history() {
        let zones = ["Europe/Lisbon", "Europe/London", "Europe/Berlin", "Asia/Kolkata", "America/New_York"];
        let zones = zones.map(str::to_owned);
        let clock = |name| Vec::from_iter(calendar::zone::offsets(name, times()).unwrap());
        let found = |offsets: &[i32]| of_clock(offsets, &zones, 1_800_000_000);
        for (name, expected) in [
            ("GB", Some("Europe/London")),
            ("Portugal", Some("Europe/Lisbon")),
            ("US/Eastern", Some("America/New_York")),
            ("Europe/Warsaw", Some("Europe/Berlin")),
            ("Asia/Calcutta", Some("+05:30")),
            ("UTC", Some("+00:00")),
            ("Australia/Sydney", None),
        ] {
            assert_eq!(found(&clock(name)).as_deref(), expected, "{name}");
        }
        assert_eq!(found(&[]), None);
    }
}
