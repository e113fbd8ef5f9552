//! The values of `HEALTHCHECK`, `EXPOSE` and `VOLUME`.

use types::app::ImageHealthcheck;

use crate::core::flags::Flags;
use crate::core::instruction::Command;
use crate::limits::{PORTS_MAX, VOLUMES_MAX};

pub(super) fn healthcheck(flags: &Flags, command: &Command) -> Result<ImageHealthcheck, String> {
    let millis = |name| {
        let parse = |text| duration_ms(text).ok_or_else(|| format!("--{name}={text} is not a duration such as 1m30s"));
        flags.value(name)?.map_or(Ok(0), parse)
    };
    let retries = flags.value("retries")?;
    let retries =
        retries.map_or(Ok(0), |text| text.parse().map_err(|_| format!("--retries={text} is not a number")))?;
    let test = match command {
        Command::Exec(args) => std::iter::once("CMD".to_owned()).chain(args.iter().cloned()).collect(),
        Command::Shell(text) | Command::Script(text) => vec!["CMD-SHELL".to_owned(), text.clone()],
    };
    Ok(ImageHealthcheck {
        test,
        interval_ms: millis("interval")?,
        timeout_ms: millis("timeout")?,
        start_period_ms: millis("start-period")?,
        start_interval_ms: millis("start-interval")?,
        retries,
    })
}

/// Parses a duration in Go's notation.
fn duration_ms(text: &str) -> Option<u64> {
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = if text == "0" { "0s" } else { text };
    let mut seconds = 0.0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_number(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_number).unwrap_or(tail.len()));
        let units = [("ns", 1e-9), ("us", 1e-6), ("µs", 1e-6), ("ms", 1e-3), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];
        seconds += number.parse::<f64>().ok()? * units.iter().find(|(name, _)| *name == unit)?.1;
        if tail.is_empty() {
            return u64::try_from(std::time::Duration::try_from_secs_f64(seconds).ok()?.as_millis()).ok();
        }
        rest = tail;
    }
}

/// Adds `80`, `80/tcp` or `8000-8010` to the sorted TCP ports. Others are checked, but only TCP is routed.
pub(super) fn expose(ports: &mut Vec<u16>, text: &str) -> Result<(), String> {
    let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let range = range.rsplit(':').next().unwrap_or(range);
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let protocol = protocol.to_ascii_lowercase();
    match (first.parse::<u16>(), last.parse::<u16>(), protocol.as_str()) {
        (Ok(first), Ok(last), "tcp" | "") if first <= last => ports.extend((first.max(1)..=last).take(PORTS_MAX)),
        (Ok(first), Ok(last), "udp" | "sctp") if first <= last => {}
        _ => return Err(format!("{text:?} is not a port such as 80, 53/udp or 8000-8010")),
    }
    ports.sort_unstable();
    ports.dedup();
    // They are only the candidates for the port that receives requests.
    ports.truncate(PORTS_MAX);
    Ok(())
}

pub(super) fn add_volume(volumes: &mut Vec<String>, path: String) -> Result<(), String> {
    if path.trim().is_empty() {
        return Err("the path of a VOLUME is empty".to_owned());
    }
    if volumes.len() >= VOLUMES_MAX {
        return Err(format!("there are more than {VOLUMES_MAX} volumes"));
    }
    if let Err(at) = volumes.binary_search(&path) {
        volumes.insert(at, path);
    }
    Ok(())
}
