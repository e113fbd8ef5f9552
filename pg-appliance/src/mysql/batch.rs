//! Runs MariaDB's batch programs. They print a line for each file, so their output is shown only after a failure.

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom, Write};
use std::process::{Child, Command, Stdio};

use crate::error::{Result, Tried as _, refused};
use crate::limits::OUTPUT_BYTES_MAX;
use crate::site::Site;

/// Create a file on the volume that has no name, and so disappears with the process.
pub(super) fn scratch_file(site: &Site) -> Result<File> {
    let path = super::temp_dir(site)?.join(os::entropy::uuid());
    let file = File::options().read(true).write(true).create_new(true).open(&path).tried("create a temporary file")?;
    os::file::remove_if_exists(&path)?;
    Ok(file)
}

/// The data that a program consumes or produces.
pub(super) enum Pipe<'a> {
    None,
    From(&'a mut dyn Read),
    To(&'a mut dyn Write),
}

/// Kills the child when dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Run a program to its end.
pub(super) fn run(site: &Site, command: &mut Command, pipe: Pipe<'_>) -> Result<()> {
    run_checked(site, command, pipe, &|| Ok(()))
}

/// The same, unless `check` fails while the program runs without a pipe.
pub(super) fn run_checked(
    site: &Site,
    command: &mut Command,
    pipe: Pipe<'_>,
    check: &dyn Fn() -> Result<()>,
) -> Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let mut log = scratch_file(site)?;
    let to_log = || log.try_clone().map(Stdio::from).tried("create a temporary file");
    command.stdin(if matches!(pipe, Pipe::From(_)) { Stdio::piped() } else { Stdio::null() });
    command.stdout(if matches!(pipe, Pipe::To(_)) { Stdio::piped() } else { to_log()? });
    let mut child = Running(command.stderr(to_log()?).spawn().map_err(|error| refused(&name, error))?);
    let copied = match pipe {
        Pipe::None => Ok(0),
        Pipe::From(input) => io::copy(input, &mut child.0.stdin.take().expect("it was piped")),
        Pipe::To(output) => io::copy(&mut child.0.stdout.take().expect("it was piped"), output),
    };
    // After a broken pipe, the program's own message has the cause.
    let copied = match copied {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error).tried("copy the backup"),
        copied => copied,
    };
    site.wait(|| check().and(child.0.try_wait().tried("wait for a child").map(|status| status.is_some())))?;
    let status = child.0.wait().tried("wait for a child")?;
    // `mbstream` succeeds even if it stops at a file that it cannot create.
    if status.success() && copied.is_ok() {
        return Ok(());
    }
    let mut output = Vec::new();
    let length = log.metadata().map_or(0, |found| found.len());
    log.seek(SeekFrom::Start(length.saturating_sub(1 << 20)))
        .and_then(|_| log.read_to_end(&mut output))
        .tried("read a program's output")?;
    let end = if status.success() { "the copy was cut short".to_owned() } else { status.to_string() };
    Err(refused(&name, format!("{end}: {}", last_lines(&String::from_utf8_lossy(&output)))))
}

/// The end of a program's output. Long lines are left out, because they are dumps of damaged pages with a tenant's rows.
fn last_lines(output: &str) -> String {
    let text = Vec::from_iter(output.lines().filter(|line| line.len() <= OUTPUT_BYTES_MAX / 2)).join("\n");
    text[text.floor_char_boundary(text.len().saturating_sub(OUTPUT_BYTES_MAX))..].trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_has_the_cause_and_no_page_dump() {
        let output = format!("{}page 8 is corrupted\n{}\nfailed\n", "copied ☃\n".repeat(500), "secret".repeat(2_700));
        assert!(last_lines(&output).ends_with("copied ☃\npage 8 is corrupted\nfailed"));
        assert!(last_lines(&output).len() <= OUTPUT_BYTES_MAX + 3);
    }
}
