//! Time zones, by their names and by the offsets that a clock shows.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::moment::fixed_offset;

/// The usual spelling of a zone's name, or an offset in the form `+02:00`.
#[must_use]
pub fn canonical(text: &str) -> Option<String> {
    match fixed_offset(text) {
        Some(offset) => Some(offset_text(offset.seconds())),
        None => TimeZone::get(text).ok()?.iana_name().map(str::to_owned),
    }
}

/// An offset east of UTC in the form `+02:00`.
#[must_use]
pub fn offset_text(seconds: i32) -> String {
    let minutes = seconds.abs() / 60;
    format!("{}{:02}:{:02}", if seconds < 0 { '-' } else { '+' }, minutes / 60, minutes % 60)
}

/// A zone's offset in seconds at each of some Unix times.
#[must_use]
pub fn offsets(name: &str, times: impl Iterator<Item = i64>) -> Option<impl Iterator<Item = i32>> {
    let zone = TimeZone::get(name).ok()?;
    Some(times.map(move |time| zone.to_offset(Timestamp::from_second(time).unwrap_or_default()).seconds()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_offsets_have_one_spelling() {
        for (typed, expected) in [
            ("europe/berlin", Some("Europe/Berlin")),
            ("US/Eastern", Some("US/Eastern")),
            ("utc", Some("+00:00")),
            ("-0330", Some("-03:30")),
            ("Europe/Bonn", None),
            ("SYSTEM", None),
        ] {
            assert_eq!(canonical(typed).as_deref(), expected, "{typed}");
        }
    }
}
