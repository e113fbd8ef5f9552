//! Runs the commands of a project's variables.

use std::process::{Command, Stdio};

use anyhow::Result;
use compose::Project;
use types::Fault;
use types::app::Map;

use crate::support::term;

/// The output of each command, without its last line break. A single string is a shell command.
///
/// A dry run may be of somebody else's pull request, so it runs none, and the values are empty.
pub(super) fn values(project: &Project, is_dry_run: bool) -> Result<Map> {
    let mut values = Map::new();
    for (name, variable) in &project.settings.variables {
        let shell = if cfg!(windows) { ["cmd", "/C"] } else { ["sh", "-c"] };
        let words = match variable.command.as_slice() {
            [] => continue,
            [line] => vec![shell[0], shell[1], line],
            words => words.iter().map(String::as_str).collect(),
        };
        if is_dry_run {
            term::note(&format!("{name}: a dry run does not run its command, and plans with the stored value"));
            values.insert(name.clone(), String::new());
            continue;
        }
        term::note(&format!("{name}: running {}", os::text::printable(&variable.command.join(" "), 200)));
        let failed = |cause: String| {
            let error = Fault::CommandFailed.error(format!("the command of the variable {name} {cause}"));
            error.hint("nothing was changed; correct it under x-slipway.variables")
        };
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).current_dir(&project.directory).stdin(Stdio::inherit()).stderr(Stdio::inherit());
        let output = command.output().map_err(|error| failed(format!("did not start: {error}")))?;
        if !output.status.success() {
            return Err(failed(format!("failed: {}", output.status)).into());
        }
        let text = String::from_utf8(output.stdout).ok().filter(|text| !text.trim().is_empty() && !text.contains('\0'));
        let text = text.ok_or_else(|| failed("printed no text".to_owned()))?;
        let text = text.strip_suffix('\n').unwrap_or(&text);
        values.insert(name.clone(), text.strip_suffix('\r').unwrap_or(text).to_owned());
    }
    Ok(values)
}
