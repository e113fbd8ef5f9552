//! An image's configuration: command, environment, user and ports.

use std::collections::BTreeMap;

use host_types::artifact::ImageHealthcheck;
use serde::Deserialize;
use stdx::IntoTree as _;

use crate::platform::Platform;

/// The runtime settings of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The entry point, which precedes [`Settings::command`].
    pub entrypoint: Vec<String>,
    /// The default arguments, or the program if there is no entry point.
    pub command: Vec<String>,
    /// Its environment.
    pub env: BTreeMap<String, String>,
    /// The working directory; empty for the root.
    pub working_dir: String,
    /// `USER`, `USER:GROUP` or numbers; empty for root.
    pub user: String,
    /// The exposed TCP ports, lowest first: their order in the image has no meaning.
    pub ports: Vec<u16>,
    /// The declared volumes.
    pub volumes: Vec<String>,
    /// The stop signal, as `SIGQUIT`, `QUIT` or a number; empty for SIGTERM.
    pub stop_signal: String,
    /// The health check, unless the image has none or disables it.
    pub healthcheck: Option<ImageHealthcheck>,
    /// The shell for commands in shell form; empty for the default.
    pub shell: Vec<String>,
    /// The instructions that run at the start of a build on this image.
    pub on_build: Vec<String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
}

/// The configuration, as far as it is used.
#[derive(Debug, Deserialize)]
pub(crate) struct Config {
    #[serde(flatten)]
    pub(crate) platform: Platform,
    #[serde(default)]
    config: Option<Raw>,
    rootfs: RootFs,
}

#[derive(Debug, Deserialize)]
struct RootFs {
    #[serde(default)]
    diff_ids: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Raw {
    user: Option<String>,
    exposed_ports: Option<BTreeMap<String, serde::de::IgnoredAny>>,
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    volumes: Option<BTreeMap<String, serde::de::IgnoredAny>>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    healthcheck: Option<RawHealthcheck>,
    shell: Option<Vec<String>>,
    on_build: Option<Vec<String>>,
    labels: Option<BTreeMap<String, Option<String>>>,
}

/// Durations are in nanoseconds.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RawHealthcheck {
    test: Option<Vec<String>>,
    interval: Option<i64>,
    timeout: Option<i64>,
    start_period: Option<i64>,
    start_interval: Option<i64>,
    retries: Option<i64>,
}

impl RawHealthcheck {
    /// `NONE` and an empty test mean no check.
    fn enabled(self) -> Option<ImageHealthcheck> {
        let test = self
            .test
            .filter(|test| matches!(test.as_slice(), [form, _, ..] if form == "CMD" || form == "CMD-SHELL"))?;
        let millis = |nanos: Option<i64>| u64::try_from(nanos.unwrap_or(0)).unwrap_or(0).div_ceil(1_000_000);
        Some(ImageHealthcheck {
            test,
            interval_ms: millis(self.interval),
            timeout_ms: millis(self.timeout),
            start_period_ms: millis(self.start_period),
            start_interval_ms: millis(self.start_interval),
            retries: u32::try_from(self.retries.unwrap_or(0).max(0)).unwrap_or(u32::MAX),
        })
    }
}

/// Some builders leave a relative path in the configuration, which starts at the root.
fn absolute(path: String) -> String {
    if path.is_empty() || path.starts_with('/') { path } else { format!("/{path}") }
}

impl Config {
    /// The digests of the unpacked layers, as texts.
    pub(crate) fn diff_ids(&self) -> &[String] {
        &self.rootfs.diff_ids
    }

    pub(crate) fn settings(self) -> Settings {
        let raw = self.config.unwrap_or_default();
        let pair = |text: String| match text.split_once('=') {
            Some((name, value)) => (name.to_owned(), value.to_owned()),
            None => (text, String::new()),
        };
        let tcp = |text: &String| text.strip_suffix("/tcp").unwrap_or(text).parse().ok();
        let mut ports: Vec<u16> = raw.exposed_ports.unwrap_or_default().keys().filter_map(tcp).collect();
        ports.retain(|port| *port != 0);
        ports.sort_unstable();
        ports.dedup();
        let labels = raw.labels.unwrap_or_default().into_iter();
        Settings {
            entrypoint: raw.entrypoint.unwrap_or_default(),
            command: raw.cmd.unwrap_or_default(),
            env: raw.env.unwrap_or_default().into_iter().map(pair).into_map(),
            working_dir: absolute(raw.working_dir.unwrap_or_default()),
            user: raw.user.unwrap_or_default(),
            ports,
            volumes: raw
                .volumes
                .unwrap_or_default()
                .into_keys()
                .filter(|path| !path.is_empty())
                .map(absolute)
                .collect(),
            stop_signal: raw.stop_signal.unwrap_or_default(),
            healthcheck: raw.healthcheck.and_then(RawHealthcheck::enabled),
            shell: raw.shell.unwrap_or_default(),
            on_build: raw.on_build.unwrap_or_default(),
            labels: labels.map(|(name, value)| (name, value.unwrap_or_default())).into_map(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn settings(config: &Value) -> Settings {
        let whole = json!({ "os": "linux", "architecture": "amd64", "config": config, "rootfs": {} });
        serde_json::from_value::<Config>(whole).unwrap().settings()
    }

    #[test]
    fn health_check_is_read_in_milliseconds_unless_it_is_disabled() {
        let check = |check: Value| settings(&json!({ "Healthcheck": check })).healthcheck;
        let full = json!({ "Test": ["CMD-SHELL", "true"], "Interval": 30_000_000_000_i64, "Timeout": 1, "StartPeriod": -1, "Retries": 5 });
        let test = vec!["CMD-SHELL".to_owned(), "true".to_owned()];
        let wanted =
            ImageHealthcheck { test, interval_ms: 30_000, timeout_ms: 1, retries: 5, ..ImageHealthcheck::default() };
        assert_eq!(check(full), Some(wanted));
        for test in [json!(["NONE"]), json!([]), json!(null), json!(["CMD"])] {
            assert_eq!(check(json!({ "Test": test })), None, "{test}");
        }
    }

    #[test]
    fn loose_values_of_builders_are_normalised() {
        let found = settings(&json!({
            "WorkingDir": "app", "Volumes": { "data": {}, "": {} }, "ExposedPorts": { "80": {}, "80/tcp": {}, "53/udp": {}, "0/tcp": {} },
            "Labels": { "a": null }, "OnBuild": null, "Shell": ["/bin/bash", "-c"],
        }));
        assert_eq!(
            (found.working_dir.as_str(), found.volumes, found.ports),
            ("/app", vec!["/data".to_owned()], vec![80])
        );
        assert_eq!((found.labels["a"].as_str(), found.shell.len()), ("", 2));
    }
}
