//! Runs the workspace's test binaries in two phases, and stops one that hangs.
//!
//! In the first phase a test that needs root writes its name to a file and returns (`testkit::root::granted`). The second phase runs
//! those tests, then each cluster test in a process of its own, and with the slow tests also the comparison of the error codes
//! that were seen with the catalogue.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
#[expect(clippy::disallowed_types, reason = "the chores link nothing of the platform")]
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

/// A binary in which no test has finished for this long is killed. The slowest tests create stack layers or drive a browser.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(25);

/// Binaries that run side by side in the first phase: many of their tests wait for timers and sockets.
const BINARIES_AT_ONCE: usize = 2;

/// Lines of a failure's message that are repeated at the end.
const MESSAGE_LINES_MAX: usize = 6;

/// The only tests of the test bed that need no cluster.
const WITHOUT_CLUSTER: &str = "services::services_";

const CODES_TEST: &str = "explained::every_code_is_provoked_by_a_test";

/// The set of tests to run as root.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Usual,
    /// Also those that are ignored because they take minutes.
    All,
}

struct TestBinary {
    path: PathBuf,
    /// The directory of its package, where cargo would run it.
    directory: PathBuf,
    package: String,
    /// Package and target, for people.
    label: String,
    has_cluster_tests: bool,
}

pub(super) struct Suite {
    binaries: Vec<TestBinary>,
    slipway: String,
    /// Holds the names of deferred tests and the recorded error codes.
    records: PathBuf,
}

impl Suite {
    pub(super) fn build() -> Result<Suite> {
        // The binary together with the tests: by itself it would have its dependencies built once more, with fewer features.
        let messages = super::build(&["--workspace", "--all-targets"])?;
        let tests = messages.iter().filter(|message| message["profile"]["test"] == true);
        let mut binaries = tests.map(test_binary).collect::<Option<Vec<_>>>().context("read cargo's messages")?;
        binaries.sort_by(|one, other| (&one.label, &one.path).cmp(&(&other.label, &other.path)));
        binaries.dedup_by(|one, other| one.path == other.path);
        let slipway = super::slipway_binary(&messages)?;
        let records = Path::new(&slipway).with_file_name("test-records");
        Ok(Suite { binaries, slipway, records })
    }

    pub(super) fn run_unprivileged(&self) -> Result<()> {
        let _ = std::fs::remove_dir_all(&self.records);
        std::fs::create_dir_all(&self.records).with_context(|| format!("create {}", self.records.display()))?;
        let queue = Mutex::new(self.binaries.iter());
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        let run_one = |binary: &TestBinary| {
            let mut command = self.command(binary);
            command.env("SLIPWAY_TEST_DEFER", self.deferred_file(binary));
            command.args(binary.has_cluster_tests.then_some(WITHOUT_CLUSTER));
            execute(&binary.label, &mut command, Echo::OnFailure, PROGRESS_TIMEOUT).err()
        };
        let failures = std::thread::scope(|scope| {
            let worker = || std::iter::from_fn(next).filter_map(run_one).collect::<Vec<_>>();
            let workers: Vec<_> = (0..BINARIES_AT_ONCE).map(|_| scope.spawn(worker)).collect();
            workers.into_iter().flat_map(|worker| worker.join().expect("a worker does not panic")).collect()
        });
        conclude(failures)
    }

    /// Needs the records of [`Suite::run_unprivileged`].
    pub(super) fn run_privileged(&self, scope: Scope) -> Result<()> {
        let mut failures = Vec::new();
        for binary in self.binaries.iter().filter(|binary| !binary.has_cluster_tests) {
            let Ok(deferred) = std::fs::read_to_string(self.deferred_file(binary)) else { continue };
            let slow = if scope == Scope::All { self.list(binary, &["--ignored"])? } else { BTreeSet::new() };
            let names = deferred.lines().chain(slow.iter().map(String::as_str)).collect();
            failures.extend(self.run_exactly(binary, &names).err());
        }
        let clusters = || self.binaries.iter().filter(|binary| binary.has_cluster_tests);
        for binary in clusters() {
            let run = |name: &String| {
                let mut command = self.command(binary);
                command.args(["--exact", "--include-ignored", name]);
                execute(name, &mut command, Echo::OnFailure, PROGRESS_TIMEOUT)
            };
            let names = self.cluster_tests(binary, scope)?;
            failures.extend(super::pool::run(&names, run).into_iter().filter_map(Result::err));
        }
        // A test that failed may not have come as far as its codes.
        conclude(failures)?;
        if scope == Scope::Usual {
            // Only slow tests provoke some of the codes.
            return Ok(());
        }
        let binary = clusters().find(|binary| binary.label == "testbed it").context("the test bed has tests")?;
        self.run_exactly(binary, &BTreeSet::from([CODES_TEST]))
    }

    fn list(&self, binary: &TestBinary, options: &[&str]) -> Result<BTreeSet<String>> {
        let output = self.command(binary).args(["--list", "--format=terse"]).args(options).output()?;
        ensure!(output.status.success(), "{}: cannot list its tests", binary.label);
        let text = String::from_utf8(output.stdout)?;
        Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }

    fn cluster_tests(&self, binary: &TestBinary, scope: Scope) -> Result<Vec<String>> {
        let skipped = if scope == Scope::All {
            BTreeSet::from([CODES_TEST.to_owned()])
        } else {
            self.list(binary, &["--ignored"])?
        };
        let names = Vec::from_iter(self.list(binary, &[])?.difference(&skipped).cloned());
        ensure!(!names.is_empty(), "{} lists no tests", binary.label);
        Ok(names)
    }

    fn run_exactly(&self, binary: &TestBinary, names: &BTreeSet<&str>) -> Result<()> {
        let mut command = self.command(binary);
        command.args(["--exact", "--include-ignored"]).args(names);
        command.args(names.contains(CODES_TEST).then_some("--show-output"));
        let passed = execute(&binary.label, &mut command, Echo::Always, PROGRESS_TIMEOUT)?;
        if passed != names.len() {
            bail!("{}: {passed} of these tests ran: {names:?}", binary.label);
        }
        Ok(())
    }

    fn deferred_file(&self, binary: &TestBinary) -> PathBuf {
        self.records.join(binary.path.file_name().unwrap_or_default())
    }

    fn command(&self, binary: &TestBinary) -> Command {
        // With one thread the harness would not name the threads after their tests.
        let threads = std::thread::available_parallelism().map_or(2, |cores| cores.get().max(2));
        let mut command = Command::new(&binary.path);
        command
            .arg(format!("--test-threads={threads}"))
            .current_dir(&binary.directory)
            .env("CARGO_MANIFEST_DIR", &binary.directory)
            .env("CARGO_PKG_NAME", &binary.package)
            .env("SLIPWAY_BIN", &self.slipway)
            // With `RUST_BACKTRACE` set, every command that fails would take ten times as long.
            .env("RUST_LIB_BACKTRACE", "0")
            .env("SLIPWAY_TEST_CODES", self.records.join("codes"));
        command
    }
}

fn test_binary(message: &serde_json::Value) -> Option<TestBinary> {
    let directory = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
    // `path+file:///DIRECTORY#NAME@VERSION`, without `NAME@` where that is the directory's.
    let named = message["package_id"].as_str()?.rsplit_once('#')?.1.split_once('@');
    let package = named.map(|(name, _)| name).or(directory.file_name()?.to_str())?.to_owned();
    let kind = message["target"]["kind"][0].as_str()?;
    let target = if kind == "lib" { kind } else { message["target"]["name"].as_str()? };
    Some(TestBinary {
        path: message["executable"].as_str()?.into(),
        label: format!("{package} {target}"),
        has_cluster_tests: package == "testbed" && kind == "test",
        directory,
        package,
    })
}

/// When the output of a test binary is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Echo {
    Always,
    OnFailure,
}

/// Run a test binary; gives the number of tests that passed.
#[expect(clippy::disallowed_types, reason = "the chores link nothing of the platform")]
fn execute(label: &str, command: &mut Command, echo: Echo, timeout: Duration) -> Result<usize> {
    let start = Instant::now();
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context("start a test binary")?;
    let stdout = BufReader::new(child.stdout.take().context("a test binary has an output")?);
    let (sender, lines) = channel();
    // Not joined: a process that a test left behind may hold the pipe open.
    std::thread::Builder::new()
        .name("test-output".to_owned())
        .spawn(move || stdout.split(b'\n').map_while(Result::ok).try_for_each(|line| sender.send(line)))?;
    let mut progress = Progress::default();
    let mut deadline = start + timeout;
    let status = loop {
        match lines.recv_timeout(Duration::from_millis(100)) {
            Ok(line) => {
                let line = String::from_utf8_lossy(&line);
                if echo == Echo::Always {
                    eprintln!("{line}");
                }
                if progress.take(&line) {
                    deadline = Instant::now() + timeout;
                }
            }
            Err(RecvTimeoutError::Disconnected) => break child.wait()?,
            Err(RecvTimeoutError::Timeout) => {
                if let Some(status) = child.try_wait()? {
                    lines.try_iter().for_each(|line| _ = progress.take(&String::from_utf8_lossy(&line)));
                    break status;
                }
            }
        }
        if Instant::now() >= deadline {
            child.kill()?;
            progress.summary.push(format!("killed: no test finished for {timeout:?}; running: {:?}", progress.slow));
            break child.wait()?;
        }
    };
    if !status.success() {
        if echo == Echo::OnFailure {
            eprintln!("{}", progress.output);
        }
        bail!("{label}: {status}\n{}", progress.summary.join("\n"));
    }
    eprintln!("{:>6.1} s {:>4} tests  {label}", start.elapsed().as_secs_f64(), progress.passed);
    Ok(progress.passed)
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
fn conclude(failures: Vec<anyhow::Error>) -> Result<()> {
    if failures.is_empty() {
        return Ok(());
    }
    let failures: Vec<String> = failures.into_iter().map(|failure| format!("{failure:#}")).collect();
    let df = Command::new("df").args(["-h", "/tmp", "."]).output().map(|output| output.stdout).unwrap_or_default();
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let memory: Vec<&str> = memory.lines().take(3).collect();
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    bail!("tests failed\n{}\n{}{}\nload {load}", failures.join("\n"), String::from_utf8_lossy(&df), memory.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(script: &str, timeout: Duration) -> Result<usize> {
        execute("toy", Command::new("sh").args(["-c", script]), Echo::OnFailure, timeout)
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
    fn only_a_finished_test_is_progress() {
        let mut progress = Progress::default();
        assert!(!progress.take("test a has been running for over 60 seconds"));
        assert!(!progress.take("test b has been running for over 60 seconds"));
        assert!(progress.take("test a ... ok"));
        assert!(progress.slow.iter().eq(["b"]));
    }
}
