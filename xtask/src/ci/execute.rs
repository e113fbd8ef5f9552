//! Runs one test binary, reads its progress, and stops it if it hangs.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::Duration;
#[expect(clippy::disallowed_types, reason = "the chores link nothing of the platform")]
use std::time::Instant;

use anyhow::{Context, Result, bail};

/// A binary in which no test has finished for this long is killed. The slowest tests create stack layers or drive a browser.
pub(super) const PROGRESS_TIMEOUT: Duration = Duration::from_mins(25);

/// Lines of a failure's message that are repeated at the end.
const MESSAGE_LINES_MAX: usize = 6;

/// The line that the runner adds to a binary's output when the binary has exited.
const END: &[u8] = b"\0end";

/// A run in which no test failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Passed {
    pub(super) tests: usize,
    pub(super) took: Duration,
}

/// Run a test binary, and show its output if it fails.
#[expect(clippy::disallowed_types, reason = "the chores link nothing of the platform")]
pub(super) fn execute(label: &str, command: &mut Command, timeout: Duration) -> Result<Passed> {
    let start = Instant::now();
    let (reader, mut writer) = std::io::pipe()?;
    let mut child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).spawn().context("start a test binary")?;
    let (sender, lines) = channel();
    // A process that a test left behind may hold the pipe open, so the output ends with a mark.
    std::thread::Builder::new().name("test-output".to_owned()).spawn(move || {
        BufReader::new(reader).split(b'\n').map_while(Result::ok).try_for_each(|line| sender.send(line))
    })?;
    let mut progress = Progress::default();
    let mut deadline = start + timeout;
    let mut is_killed = false;
    let status = loop {
        let line = lines.recv_timeout(Duration::from_millis(100));
        if line.is_ok_and(|line| progress.take(&String::from_utf8_lossy(&line))) {
            deadline = Instant::now() + timeout;
        }
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if Instant::now() >= deadline {
            child.kill()?;
            is_killed = true;
            break child.wait()?;
        }
    };
    writer.write_all(&[b"\n", END, b"\n"].concat())?;
    lines.iter().take_while(|line| line != END).for_each(|line| _ = progress.take(&String::from_utf8_lossy(&line)));
    if is_killed {
        // With one thread, the harness begins a test's line at its start.
        let begun = progress.output.lines().last().and_then(|line| line.strip_prefix("test ")?.split(' ').next());
        progress.slow.extend(begun.map(str::to_owned));
        progress.summary.push(format!("killed: no test finished for {timeout:?}; running: {:?}", progress.slow));
    }
    if !status.success() {
        eprintln!("{}\n{:>6.1} s     FAILED  {label}", progress.output, start.elapsed().as_secs_f64());
        bail!("{label}: {status}\n{}", progress.summary.join("\n"));
    }
    eprintln!("{:>6.1} s {:>4} tests  {label}", start.elapsed().as_secs_f64(), progress.passed);
    Ok(Passed { tests: progress.passed, took: start.elapsed() })
}

/// The state of a test binary, read from its output.
#[derive(Default)]
struct Progress {
    output: String,
    passed: usize,
    /// Tests that have been running for more than a minute.
    slow: BTreeSet<String>,
    /// The names of failed tests, each with the beginning of its message.
    summary: Vec<String>,
    message_lines_left: usize,
}

impl Progress {
    /// Read one line; gives whether it ends a test.
    fn take(&mut self, line: &str) -> bool {
        self.output.push_str(line);
        self.output.push('\n');
        if line.contains("' panicked at ") || line.contains(") panicked at ") {
            self.message_lines_left = MESSAGE_LINES_MAX;
        } else if line == "stack backtrace:" {
            self.message_lines_left = 0;
        }
        if self.message_lines_left > 0 {
            self.summary.push(format!("  {line}"));
            self.message_lines_left -= 1;
        }
        let Some((name, rest)) = line.strip_prefix("test ").and_then(|line| line.split_once(' ')) else { return false };
        if name == "result:" {
            // The last such line counts: tests that start their own binary again print one too.
            self.passed = rest.split(' ').nth(1).and_then(|count| count.parse().ok()).unwrap_or(0);
        } else if rest.starts_with("has been running") {
            self.slow.insert(name.to_owned());
        } else if rest.contains("... ") {
            self.slow.remove(name);
            self.summary.extend(rest.ends_with("FAILED").then(|| line.to_owned()));
            return true;
        }
        false
    }
}

/// Repeat the failures at the end, with the resources that the machine may have run out of.
pub(super) fn conclude(failures: Vec<anyhow::Error>) -> Result<()> {
    if failures.is_empty() {
        return Ok(());
    }
    let failures: Vec<String> = failures.into_iter().map(|failure| format!("{failure:#}")).collect();
    let df = Command::new("df").args(["-h", "/tmp", "."]).output().map(|output| output.stdout).unwrap_or_default();
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let memory: Vec<&str> = memory.lines().take(3).collect();
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    bail!("failures:\n{}\n{}{}\nload {load}", failures.join("\n"), String::from_utf8_lossy(&df), memory.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(script: &str, timeout: Duration) -> Result<usize> {
        execute("toy", Command::new("sh").args(["-c", script]), timeout).map(|passed| passed.tests)
    }

    #[test]
    fn binary_that_hangs_is_killed() {
        let error = run("exec sleep 3600", Duration::ZERO).unwrap_err().to_string();
        assert!(error.contains("killed: no test finished"), "{error}");
    }

    #[test]
    fn result_is_counted_and_failures_are_named() {
        assert_eq!(run("echo 'test result: ok. 3 passed; 0 failed'", PROGRESS_TIMEOUT).unwrap(), 3);
        let error = run("echo 'test a::b ... FAILED'; exit 101", PROGRESS_TIMEOUT).unwrap_err().to_string();
        assert!(error.contains("a::b ... FAILED"), "{error}");
    }

    #[test]
    fn all_output_counts_although_the_binary_has_long_exited() {
        let script = "seq 100000; echo 'test result: ok. 2 passed; 0 failed'";
        assert!((0..5).all(|_| run(script, PROGRESS_TIMEOUT).unwrap() == 2));
    }

    #[test]
    fn only_a_finished_test_is_progress() {
        let mut progress = Progress::default();
        assert!(!progress.take("test a has been running for over 60 seconds"));
        assert!(!progress.take("test b has been running for over 60 seconds"));
        assert!(progress.take("test a ... ok"));
        assert!(progress.slow.iter().eq(["b"]));
    }
}
