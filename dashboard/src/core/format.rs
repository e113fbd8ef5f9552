//! Times, amounts and commands as people read them.

/// The distance between two Unix times in milliseconds. It is coarse, so that a live page rarely changes because of it.
pub(crate) fn relative_time(now_ms: u64, then_ms: u64) -> String {
    let amount = match now_ms.abs_diff(then_ms) / 60_000 {
        0 if then_ms > now_ms + 5_000 => return "in under a minute".to_owned(),
        0 => return "just now".to_owned(),
        minutes @ ..60 => format!("{minutes} min"),
        minutes @ ..2_880 => format!("{} h", minutes / 60),
        minutes => format!("{} days", minutes / 1_440),
    };
    if then_ms > now_ms { format!("in {amount}") } else { format!("{amount} ago") }
}

pub(crate) fn duration(millis: u64) -> String {
    match millis {
        ..1_000 => format!("{millis} ms"),
        1_000..60_000 => format!("{} s", thousandths(millis)),
        60_000..3_600_000 => format!("{} min {} s", millis / 60_000, millis / 1_000 % 60),
        _ if (millis / 60_000).is_multiple_of(60) => format!("{} h", millis / 3_600_000),
        _ => format!("{} h {} min", millis / 3_600_000, millis / 60_000 % 60),
    }
}

pub(crate) fn latency(micros: u64) -> String {
    if micros < 1_000_000 { format!("{} ms", thousandths(micros)) } else { duration(micros / 1_000) }
}

/// A number that is given in thousandths, with one or two significant decimals.
pub(crate) fn thousandths(value: u64) -> String {
    match value {
        _ if value >= 100_000 || value.is_multiple_of(1_000) => (value / 1_000).to_string(),
        ..1_000 => format!("0.{value:03}").trim_end_matches('0').to_owned(),
        _ => format!("{}.{}", value / 1_000, value / 100 % 10),
    }
}

/// One word of a shell command.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"@%+=:,./_-".contains(&byte));
    if is_plain && !text.is_empty() { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Seconds as a field takes them, in the largest unit that loses nothing.
pub(crate) fn exact_seconds(seconds: u64) -> String {
    let unit = [(86_400, "d"), (3_600, "h"), (60, "m")]
        .into_iter()
        .find(|(size, _)| seconds > 0 && seconds.is_multiple_of(*size));
    let (size, name) = unit.unwrap_or((1, "s"));
    format!("{}{name}", seconds / size)
}

/// A form's command before anything is typed. The template has `{field}` for a field, and `[[...]]` around a part that is left out
/// while its field is empty. The script fills in the same template.
pub(crate) fn blank_command(template: &str) -> String {
    let mut parts = template.split("[[");
    let first = parts.next().unwrap_or_default().to_owned();
    let required = parts.fold(first, |all, part| all + part.split_once("]]").map_or(part, |(_, after)| after));
    let mut parts = required.split('{');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| match part.split_once('}') {
        Some((name, after)) if name.bytes().all(|byte| byte.is_ascii_lowercase()) => all + &name.to_uppercase() + after,
        _ => all + "{" + part,
    })
}

/// The family of a browser and its system, from its `User-Agent`.
pub(crate) fn browser(agent: &str) -> String {
    let find =
        |names: &[(&str, &'static str)]| names.iter().find(|(mark, _)| agent.contains(mark)).map(|(_, name)| *name);
    let browsers = [("Firefox/", "Firefox"), ("Edg/", "Edge"), ("Chrome/", "Chrome"), ("Safari/", "Safari")];
    let systems =
        [("Android", "Android"), ("iPhone", "iPhone"), ("Mac OS", "macOS"), ("Windows", "Windows"), ("Linux", "Linux")];
    match find(&browsers).zip(find(&systems)) {
        Some((browser, system)) => format!("{browser} on {system}"),
        None => agent.chars().take(60).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_amounts_are_short() {
        let now = 1 << 40;
        let times = [now + 900, now - 59_000, now - 61_000, now + 7_200_000, now - 259_200_000];
        let expected = ["just now", "just now", "1 min ago", "in 2 h", "3 days ago"];
        assert_eq!(times.map(|then| relative_time(now, then)), expected);
        assert_eq!([999, 1_250, 61_000, 3_660_000].map(duration), ["999 ms", "1.2 s", "1 min 1 s", "1 h 1 min"]);
        assert_eq!([0, 20, 500, 2_000, 123_456].map(thousandths), ["0", "0.02", "0.5", "2", "123"]);
    }

    #[test]
    fn commands_keep_text_as_one_word() {
        assert_eq!(["a.b/c", "", "*.a", "it's $(x)"].map(shell_word), ["a.b/c", "''", "'*.a'", r"'it'\''s $(x)'"]);
        assert_eq!(blank_command("x {name}[[ --for {apps}]] '/{1}{'"), "x NAME '/{1}{'");
    }
}
