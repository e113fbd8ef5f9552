//! Projects in memory, read through the public interface.

#![expect(clippy::unwrap_used, reason = "tests")]

mod errors;
mod extension;
mod files;
mod fuzz;
mod merging;
mod refusals;
mod services;
mod settings;
mod variables;
mod yaml;

use compose::{Error, Memory, Options, Project};
use serde_json::Value;

/// Returns files in the directory `/srv/Shop`, and an environment with `HOME` and `OUTER`.
fn source(files: &[(&str, &str)]) -> Memory {
    Memory {
        files: files
            .iter()
            .map(|(name, text)| (format!("/srv/Shop/{name}").into(), text.as_bytes().to_vec()))
            .collect(),
        variables: [("HOME".into(), "/home/dev".into()), ("OUTER".into(), "outer".into())].into(),
    }
}

fn options() -> Options {
    Options { working_directory: "/srv/Shop".into(), ..Options::default() }
}

fn load(files: &[(&str, &str)]) -> Result<Project, Error> {
    compose::load(&source(files), &options())
}

/// Returns a file whose service `web` has an image, and `lines` from line 4 on.
fn web(lines: &str) -> String {
    format!("services:\n  web:\n    image: shop\n    {}\n", lines.replace('\n', "\n    "))
}

fn load_web(lines: &str) -> Result<Project, Error> {
    load(&[("compose.yaml", &web(lines))])
}

/// Returns the JSON of one field of the service `web`.
fn field(project: &Project, name: &str) -> Value {
    serde_json::to_value(&project.services["web"]).unwrap()[name].clone()
}

fn lines(findings: &[compose::Finding]) -> Vec<String> {
    findings.iter().map(ToString::to_string).collect()
}
