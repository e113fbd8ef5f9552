//! Fetches the package index's records of a Python app's pinned releases.

use std::path::Path;
use std::process::Command;

use types::stack::{BuildRequest, RUNTIMES_DIR};

use crate::child::{self, Bounds, End};
use crate::core::dependencies::Requirement;
use crate::core::python_pins::Published;
use crate::limits::{INDEX_BYTES_MAX, INDEX_PINS_MAX, INDEX_TIME_MAX};

const SCRIPT: &str = include_str!("../buildpacks/python/published.py");

/// The records. There are none if the job has no Python yet, or if any request fails: the installation reports that better.
pub(crate) fn fetch(requirements: &[Requirement], request: &BuildRequest) -> Vec<Published> {
    // A lock file for several versions of Python has a package more than once, and suits them all.
    let is_single = |one: &&Requirement| requirements.iter().all(|other| other.name != one.name || other == *one);
    let pins = requirements.iter().take(INDEX_PINS_MAX).filter(is_single);
    let pins = Vec::from_iter(pins.filter_map(|one| Some(format!("{}=={}", one.name, one.version.as_ref()?))));
    let python = Path::new(RUNTIMES_DIR).join("python/bin/python3");
    if pins.is_empty() || !python.exists() {
        return Vec::new();
    }
    let mut command = Command::new(python);
    command.args(["-I", "-c", SCRIPT]).args(pins).current_dir("/").env("HOME", crate::workspace::HOME);
    command.envs(request.env.iter().filter(|(name, _)| name.starts_with("PIP_")));
    let bounds = Bounds { deadline: os::clock::now().after(INDEX_TIME_MAX), output_bytes: INDEX_BYTES_MAX };
    let mut output = Vec::new();
    match child::run(&mut command, bounds, &mut |bytes| output.extend_from_slice(bytes)) {
        Ok(End::Exited(0)) => {
            output.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect()
        }
        _ => Vec::new(),
    }
}
