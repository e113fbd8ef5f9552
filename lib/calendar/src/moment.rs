//! Points in time as people and their programs write them.

use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use os::clock::WallTime;

/// A point in time that a user gave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The time, to the millisecond.
    pub time: WallTime,
    /// Whether the text had an offset or a time zone. Without one it is read as UTC.
    pub has_zone: bool,
}

/// Why a text is not a point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MomentError {
    /// None of the known forms.
    #[error(
        "is not a time; write it like 2026-03-01T14:30:00Z, 2026-03-01 16:30:00+02:00 or 2026-03-01 15:30 Europe/Berlin"
    )]
    Form,
    /// An hour that a change of daylight saving time repeats or skips.
    #[error("is repeated or skipped when that zone changes its clocks; give an offset such as +02:00 instead")]
    Ambiguous,
}

/// Parse a date and a time of day, followed by `Z`, `UTC`, an offset or the name of a time zone.
///
/// # Errors
/// Shows the known forms.
pub fn parse(text: &str) -> Result<Moment, MomentError> {
    let text = host_types::text::unquote(text.trim());
    // The date and its separator take 11 bytes. A date alone is refused: it does not say which end of the day is meant.
    let clock = text.get(11..).ok_or(MomentError::Form)?;
    let length = clock.find(|c: char| !c.is_ascii_digit() && !":.,".contains(c)).unwrap_or(clock.len());
    let (local, zone) = text.split_at(11 + length);
    let local: DateTime = local.parse().map_err(|_| MomentError::Form)?;
    let zone = zone.trim_start();
    let time_zone = match fixed_offset(zone) {
        Some(offset) => TimeZone::fixed(offset),
        None if zone.is_empty() => TimeZone::UTC,
        // Abbreviations are refused: CST is three zones, and the database's CET has summer time.
        None if zone.contains('/') => TimeZone::get(zone).map_err(|_| MomentError::Form)?,
        None => return Err(MomentError::Form),
    };
    let timestamp = time_zone.to_ambiguous_timestamp(local).unambiguous().map_err(|_| MomentError::Ambiguous)?;
    let millis = u64::try_from(timestamp.as_millisecond()).map_err(|_| MomentError::Form)?;
    Ok(Moment { time: WallTime::from_unix_millis(millis), has_zone: !zone.is_empty() })
}

/// `Z`, `UTC`, `GMT`, or an offset east of UTC as `+02:00`, `+0200`, `+02` or `UTC+2`. POSIX gives the last the opposite sign.
pub(crate) fn fixed_offset(text: &str) -> Option<Offset> {
    let upper = text.to_ascii_uppercase();
    if matches!(upper.as_str(), "Z" | "UTC" | "GMT") {
        return Some(Offset::UTC);
    }
    let signed = upper.strip_prefix("UTC").or_else(|| upper.strip_prefix("GMT")).unwrap_or(&upper);
    let (sign, digits) = signed.split_at_checked(1)?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "00"),
    };
    let number = |digits: &str, max: i32| {
        digits.parse::<i32>().ok().filter(|number| *number <= max && digits.bytes().all(|byte| byte.is_ascii_digit()))
    };
    let seconds = number(hours, 23)? * 3_600 + number(minutes, 59).filter(|_| minutes.len() == 2)? * 60;
    match sign {
        "+" => Offset::from_seconds(seconds).ok(),
        "-" => Offset::from_seconds(-seconds).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_and_zones_are_honoured_in_every_usual_form() {
        for text in [
            "2026-03-01T14:30:00.123Z",
            "2026-03-01T16:30:00.123456+02:00",
            "2026-03-01T16:30:00,123456789+0200",
            "2026-03-01 14:30:00.123456+00",
            "2026-03-01 09:00:00.123 -0530",
            "2026-03-01t14:30:00.123z",
            "'2026-03-01 14:30:00.123 UTC'",
            "2026-03-01 16:30:00.123 UTC+2",
            "2026-03-01 15:30:00.123 Europe/Berlin",
        ] {
            let moment = parse(text).unwrap_or_else(|error| panic!("{text} {error}"));
            assert_eq!(
                (moment.time.to_string().as_str(), moment.has_zone),
                ("2026-03-01T14:30:00.123Z", true),
                "{text}"
            );
        }
        let bare = parse("2026-03-01 14:30").unwrap();
        assert_eq!((bare.time.to_string().as_str(), bare.has_zone), ("2026-03-01T14:30:00.000Z", false));
    }

    #[test]
    fn time_with_two_readings_or_none_is_refused() {
        for text in [
            "",
            "2026-03-01",
            "01/03/2026 14:30",
            "2026-02-30 14:30",
            "2026-03-01 2:30 PM",
            "2026-03-01 14:30 CST",
            "2026-03-01 14:30+25",
            "2026-03-01 14:30Z+02",
            "1969-12-31 23:59Z",
        ] {
            assert_eq!(parse(text), Err(MomentError::Form), "{text}");
        }
        for text in ["2026-03-29 02:30 Europe/Berlin", "2026-10-25 02:30 Europe/Berlin"] {
            assert_eq!(parse(text), Err(MomentError::Ambiguous), "{text}");
        }
    }
}
