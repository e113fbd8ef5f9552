//! Follows a guide of `docs/guides/` as its reader would, and compares what the commands print with the guide.
//!
//! A `console` block is a transcript. A line that begins with `$ ` is a command on the laptop, one that begins with `host1# ` a
//! command on that host, and the lines below it are its output. The module `output` has the rules of that comparison.
//! No other block is run. A comment on the line before a block, which no reader sees, says more:
//!
//! ```text
//! <!-- file: PATH -->     the block is that file on the laptop; `append:` adds it to the file
//! <!-- input: TEXT -->    the first command reads this line
//! <!-- fails -->          the last command fails
//! <!-- eventually -->     each command is repeated until it prints that
//! ```
//!
//! `<!-- given: NAME -->` stands for something that happens outside the transcripts, which the test provides. With `UPDATE_GOLDEN=1`,
//! an output that differs is written into the guide.

mod output;
mod page;
mod stage;

use std::time::Duration;

use self::page::{Command, Item};
pub use self::stage::Stage;
use crate::{say, shell};

/// The time after which a repeated command must print its output.
const EVENTUALLY_MAX: Duration = Duration::from_mins(2);

fn path(name: &str) -> std::path::PathBuf {
    shell::root().join(format!("docs/guides/{name}.md"))
}

/// Follow a guide. `given` provides each of its givens.
///
/// # Panics
/// If a command ends differently, or prints something else.
pub fn follow(name: &str, stage: &mut Stage, mut given: impl FnMut(&str, &mut Stage)) {
    let text = std::fs::read_to_string(path(name)).unwrap();
    let is_updating = std::env::var_os("UPDATE_GOLDEN").is_some();
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    let mut differences = Vec::new();
    for item in page::parse(&text) {
        match item {
            Item::Given(what) => given(what, stage),
            Item::File { path, content, appends } => stage.write(path, &content, appends),
            Item::Command(command) => {
                let Some(printed) = run(stage, &command) else { continue };
                differences.push(format!(
                    "{}\n--- the guide:\n{}\n--- printed:\n{printed}",
                    command.line,
                    command.output.join("\n")
                ));
                if is_updating {
                    // The command's own line takes the output, so that all other lines keep their numbers.
                    lines[command.number + 1..=command.number + command.output.len()].fill("\0".to_owned());
                    lines[command.number].extend(printed.lines().map(|line| format!("\n{}", line.trim_end())));
                    let kept = lines.iter().filter(|line| *line != "\0").map(|line| format!("{line}\n"));
                    std::fs::write(path(name), String::from_iter(kept)).unwrap();
                }
            }
        }
    }
    assert!(is_updating || differences.is_empty(), "docs/guides/{name}.md differs:\n\n{}", differences.join("\n\n"));
}

/// Write the files of a guide, without running its commands.
pub fn write_files_of(name: &str, stage: &Stage) {
    let text = std::fs::read_to_string(path(name)).unwrap();
    for item in page::parse(&text) {
        if let Item::File { path, content, appends } = item {
            stage.write(path, &content, appends);
        }
    }
}

/// Returns the output in the guide's own names, if it differs from the guide's.
fn run(stage: &mut Stage, command: &Command<'_>) -> Option<String> {
    let deadline = os::clock::now().after(EVENTUALLY_MAX);
    loop {
        let ended = stage.run(command.machine, command.line, command.input);
        let printed = stage.as_in_guides(&ended.stdout);
        let pairs = output::compare(&command.output, &printed);
        let has_right_end = (ended.code != 0) == command.fails;
        // An output that is still to be written down cannot be waited for.
        let is_settled = has_right_end && (pairs.is_some() || command.output.is_empty());
        if command.is_repeated && !is_settled && os::clock::now() < deadline {
            os::clock::pause(Duration::from_secs(1));
            continue;
        }
        say(&format!("{}: {}\n{printed}", command.machine, command.line));
        assert!(has_right_end, "`{}` has ended with {}:\n{printed}", command.line, ended.code);
        let Some(pairs) = pairs else {
            // The values that later commands repeat are in the lines that still agree.
            stage.learn(
                command.output.iter().filter_map(|line| output::compare(&["...", line, "..."], &printed)).flatten(),
            );
            return Some(stage.with_examples(&printed));
        };
        stage.learn(pairs.into_iter());
        return None;
    }
}
