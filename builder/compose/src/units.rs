//! Sizes and durations.

use std::time::Duration;

/// Splits text after its leading digits and points.
fn split_number(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()))
}

/// Multiplies a decimal number such as `1.5` by a unit, and rounds down.
fn scale(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let fraction = &fraction[..fraction.len().min(18)];
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    u64::try_from(digits.checked_mul(unit.into())? / 10_u128.pow(u32::try_from(fraction.len()).ok()?)).ok()
}

/// Parses `1024`, `512m`, `1.5GB` or `2 GiB`. All units are powers of 1024.
pub(crate) fn parse_bytes(text: &str) -> Option<u64> {
    let (number, unit) = split_number(text);
    let unit = unit.strip_prefix(' ').unwrap_or(unit).to_ascii_lowercase();
    if unit.is_empty() || unit == "b" {
        return scale(number, 1);
    }
    let letter = unit.strip_suffix("ib").or(unit.strip_suffix('b')).unwrap_or(&unit);
    let power = ["k", "m", "g", "t", "p"].iter().position(|known| *known == letter)?;
    scale(number, 1024 << (10 * power))
}

/// Parses a sequence of numbers with units, such as `1m30s`, or `0`.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    const SECOND_NANOS: u64 = 1_000_000_000;
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    let mut nanos = 0_u64;
    loop {
        let (number, after) = split_number(rest);
        let (unit, after) = after.split_at(after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len()));
        let unit_nanos = match unit {
            "ns" => 1,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
            "ms" => 1_000_000,
            "s" => SECOND_NANOS,
            "m" => 60 * SECOND_NANOS,
            "h" => 3_600 * SECOND_NANOS,
            "d" => 86_400 * SECOND_NANOS,
            "w" => 604_800 * SECOND_NANOS,
            _ => return None,
        };
        nanos = nanos.checked_add(scale(number, unit_nanos)?)?;
        if after.is_empty() {
            return Some(Duration::from_nanos(nanos));
        }
        rest = after;
    }
}
