//! `limit`: the resource limits of a process type. A change creates and deploys a release.

use anyhow::{Result, bail};
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use serde::Serialize;
use stdx::IntoTree as _;
use types::app::{ProcessSpec, Stopping};
use types::job::Resources;
use types::units::{self, UnitError};
use types::{ApiError, Fault, ProcessType};

use crate::releases::deployments::DeployOptions;
use crate::releases::release;
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term::{self, Format};

mod stopping;

pub(crate) use stopping::time;

#[derive(Debug, Args)]
pub(crate) struct Limit {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the limits of all process types
    List,
    /// Set limits (memory=512M cpu=1.5 processes=200 files=4096 disk=2G, or size=large for memory and CPU together)
    /// and shutdown settings (drain=60s signal=INT grace=20s)
    Set {
        /// The process type
        #[arg(value_name = "TYPE")]
        kind: ProcessType,
        /// NAME=VALUE; the value `default` resets a limit
        #[arg(required = true, value_name = "NAME=VALUE")]
        pairs: Vec<String>,
        #[command(flatten)]
        options: DeployOptions,
    },
}

pub(crate) fn limit(context: &Context, args: Limit) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let (kind, pairs, options) = match args.verb.unwrap_or(Verb::List) {
        Verb::List => return list(context, &context.configured(&controller, &app)?),
        Verb::Set { kind, pairs, options } => (kind, pairs, options),
    };
    apply_all(&mut ProcessSpec::default(), &pairs)?;
    release::change(context, &controller, &app, &options, &format!("limit {kind} {}", pairs.join(" ")), |new| {
        // They were all parsed above.
        release::process(new, &kind).map(|process| drop(apply_all(process, &pairs)))
    })
}

/// Apply limits and shutdown settings of the form `NAME=VALUE`.
pub(super) fn apply_all(process: &mut ProcessSpec, pairs: &[String]) -> Result<()> {
    pairs.iter().try_for_each(|pair| apply_any(&mut process.resources, &mut process.stopping, pair))
}

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    resources: Resources,
    #[serde(flatten)]
    stopping: Stopping,
}

pub(super) fn list(context: &Context, release: &types::app::Release) -> Result<()> {
    if context.format == Format::Json {
        let shown =
            |process: &'_ ProcessSpec| Shown { resources: process.resources.clone(), stopping: process.stopping };
        let all: std::collections::BTreeMap<_, _> =
            release.processes.iter().map(|(kind, process)| (kind, shown(process))).into_map();
        return term::json(&all);
    }
    let text = |value: Option<String>| value.unwrap_or_else(|| "default".to_owned());
    let rows: Vec<Vec<String>> = release
        .processes
        .iter()
        .map(|(kind, process)| {
            let limits = &process.resources;
            vec![
                kind.to_string(),
                text(limits.memory_bytes.map(units::format_limit)),
                text(limits.cpu_milli.map(|milli| (f64::from(milli) / 1_000.0).to_string())),
                text(limits.pids.map(|count| count.to_string())),
                text(limits.open_files.map(|count| count.to_string())),
                text(limits.scratch_bytes.map(units::format_limit)),
                text(process.stopping.drain_ms.map(stopping::time)),
                text(process.stopping.grace_ms.map(stopping::time)),
            ]
        })
        .collect();
    term::table(&["TYPE", "MEMORY", "CPU", "PROCESSES", "FILES", "DISK", "DRAIN", "GRACE"], &rows);
    Ok(())
}

/// Names for memory, in bytes, and CPU, in thousandths of a core, that go well together.
const SIZES: [(&str, u64, u32); 4] =
    [("small", 512 << 20, 500), ("medium", 1 << 30, 1_000), ("large", 2 << 30, 2_000), ("huge", 8 << 30, 4_000)];

/// The names of the sizes.
pub(crate) fn sizes() -> PossibleValuesParser {
    PossibleValuesParser::new(SIZES.map(|(name, ..)| name))
}

/// Parse and apply a limit or a shutdown setting.
pub(crate) fn apply_any(limits: &mut Resources, stopping: &mut Stopping, pair: &str) -> Result<()> {
    if stopping::is_meant(pair) { stopping::apply(stopping, pair) } else { apply(limits, pair) }
}

/// Parse and apply one typed limit.
pub(crate) fn apply(limits: &mut Resources, pair: &str) -> Result<()> {
    let (name, value) = crate::support::context::pair(pair)?;
    let wrong = |expected: &str| invalid(format!("{name}: {value:?} is not {expected}"));
    let not_a_count = |_| wrong("a whole number");
    let value = (value != "default").then_some(value);
    match name {
        "size" => {
            let find = |value: &str| SIZES.iter().find(|(name, ..)| name.eq_ignore_ascii_case(value));
            let unknown = || wrong(&format!("one of {}", SIZES.map(|(name, ..)| name).join(", ")));
            let known = value.map(|value| find(value).ok_or_else(unknown)).transpose()?;
            limits.memory_bytes = known.map(|(_, bytes, _)| *bytes);
            limits.cpu_milli = known.map(|(.., milli)| *milli);
        }
        "memory" => limits.memory_bytes = read(name, value, units::bytes)?,
        "cpu" => limits.cpu_milli = read(name, value, units::millicores)?,
        "processes" => limits.pids = value.map(str::parse).transpose().map_err(not_a_count)?,
        "files" => limits.open_files = value.map(str::parse).transpose().map_err(not_a_count)?,
        "disk" => limits.scratch_bytes = read(name, value, units::bytes)?,
        other => bail!(Fault::Validation.error(format!(
            "there is no limit {other:?}; the limits are memory, cpu, size, processes, files and disk"
        ))),
    }
    Ok(())
}

/// Parse the value of the setting `name`, if there is one.
fn read<T>(name: &str, value: Option<&str>, parse: fn(&str) -> Result<T, UnitError>) -> Result<Option<T>, ApiError> {
    value.map(parse).transpose().map_err(|error| invalid(format!("{name}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_as_people_write_them() {
        let mut limits = Resources::default();
        for pair in ["memory=1.5G", "cpu=250m", "processes=9", "files=64", "disk=2G"] {
            apply(&mut limits, pair).unwrap();
        }
        assert_eq!((limits.memory_bytes, limits.cpu_milli), (Some(1536 << 20), Some(250)));
        assert_eq!((limits.pids, limits.open_files, limits.scratch_bytes), (Some(9), Some(64), Some(2 << 30)));
        apply(&mut limits, "memory=default").unwrap();
        assert_eq!(limits.memory_bytes, None);
        apply(&mut limits, "size=large").unwrap();
        assert_eq!((limits.memory_bytes, limits.cpu_milli), (Some(2 << 30), Some(2_000)));
        for bad in ["size=gigantic", "memory=1,5G", "memory=", "cpu=x", "cpu=1.2345", "disc=1G", "memory"] {
            assert!(apply(&mut limits, bad).is_err(), "{bad}");
        }
    }
}
