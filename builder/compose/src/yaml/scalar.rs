//! The types of unquoted scalars, as Compose resolves and prints them.
//!
//! Booleans are those of YAML 1.2, so `yes` and `no` are strings, and so is `22:22`. Octal numbers with a leading zero,
//! underscores in numbers and dates are those of YAML 1.1.

use crate::node::Value;

pub(super) fn resolve(written: &str) -> Value {
    match written {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "true" | "True" | "TRUE" => return Value::Bool(true),
        "false" | "False" | "FALSE" => return Value::Bool(false),
        _ => {}
    }
    if written.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        if let Some(text) = timestamp(written) {
            return Value::Timestamp { text, written: written.to_owned() };
        }
        let digits = written.replace('_', "");
        if let Some(text) = integer(&digits).or_else(|| float(&digits)) {
            return Value::Number { text, written: written.to_owned() };
        }
    }
    Value::Text(written.to_owned())
}

fn integer(text: &str) -> Option<String> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };
    let magnitude = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    if text.starts_with('-') {
        (magnitude <= 1 << 63).then(|| format!("-{magnitude}"))
    } else {
        Some(magnitude.to_string())
    }
}

/// Prints the shortest form, with an exponent for very small and for large numbers.
fn float(text: &str) -> Option<String> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e')?;
    let exponent: i32 = exponent.parse().ok()?;
    Some(if (-4..6).contains(&exponent) { number.to_string() } else { format!("{mantissa}e{exponent:+03}") })
}

/// Reads `2024-01-31`, `2024-01-31 12:00:00` or `2024-01-31T12:00:00+02:00`.
fn timestamp(text: &str) -> Option<String> {
    let (date, time, zone) = match (text.split_once(['T', 't']), text.split_once(' ')) {
        (Some((date, rest)), _) => {
            let (time, zone) = rest.split_at(rest.find(['Z', '+', '-'])?);
            (date, time, zone)
        }
        (None, Some((date, time))) => (date, time, "Z"),
        (None, None) => (text, "0:0:0", "Z"),
    };
    let [year, month, day] = three_numbers(date, '-', 4).filter(|_| date.find('-') == Some(4))?;
    let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let days = [31, 28 + usize::from(is_leap), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let [hour, minute, second] = three_numbers(time, ':', 2)?;
    let is_valid = (1..=*days.get(month.checked_sub(1)?)?).contains(&day) && hour < 24 && minute < 60 && second < 60;
    if !is_valid || fraction.parse::<u64>().is_err() {
        return None;
    }
    let fraction = format!(".{fraction}");
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    let zone = match zone.as_bytes() {
        b"Z" => "+0000 UTC".to_owned(),
        [_, b'0'..=b'2', b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9'] => format!("{0} {0}", zone.replace(':', "")),
        _ => return None,
    };
    Some(format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}{fraction} {zone}"))
}

fn three_numbers(text: &str, separator: char, first_digits_max: usize) -> Option<[usize; 3]> {
    let numbers = text.split(separator).enumerate().map(|(index, part)| {
        let digits_max = if index == 0 { first_digits_max } else { 2 };
        part.parse().ok().filter(|_| part.len() <= digits_max && !part.starts_with('+'))
    });
    numbers.collect::<Option<Vec<usize>>>()?.try_into().ok()
}
