//! Chooses the lines of a failed job's output that explain the failure.

use alloc::string::String;
use alloc::vec::Vec;

use types::readiness::{NO_PORT, STOPPED_WHILE_STARTING};

/// The last lines that are shown.
const LAST_LINES: usize = 10;

/// The lines that are shown before and after the first error. Python names the place before it, and most others after it.
const BEFORE_ERROR: usize = 6;
const AFTER_ERROR: usize = 3;

/// Characters of a line, and bytes of all lines together.
const LINE_CHARS_MAX: usize = 400;
const BYTES_MAX: usize = 4_000;

/// Parts of the lines in which PHP, Go, Rust, Ruby, Elixir, shells and the dynamic loader report the error that ends a program.
const ERROR_MARKS: [&str; 10] = [
    "Fatal error",
    "Parse error",
    "panic: ",
    "panicked at",
    "Error)",
    "** (",
    "command not found",
    "error while loading shared libraries",
    "Exception in thread",
    "[emerg]",
];

/// The part of a job's output that is shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Excerpt {
    /// The lines, with `...` for those left out between them.
    pub lines: Vec<String>,
    /// Whether the output reports an error.
    pub has_error: bool,
}

/// Whether the line names an exception, as in `KeyError: 'NAME'`, or has one of the marks.
fn is_error(line: &str) -> bool {
    let is_exception = |word: &str| {
        let name = word.strip_suffix(':').unwrap_or_default();
        ["Error", "Exception", "ImproperlyConfigured"].iter().any(|end| name.ends_with(end))
    };
    // A line of source code in a traceback is indented.
    let names_exception = !line.starts_with(' ') && line.split(' ').take(3).any(is_exception);
    names_exception || ERROR_MARKS.iter().any(|mark| line.contains(mark))
}

/// Returns the first error and the last lines from before the host stopped the job. The last ones alone are often those of a server
/// that gives up on its workers.
#[must_use]
pub fn excerpt(log: &[String]) -> Excerpt {
    let is_stop = |line: &String| line.ends_with(STOPPED_WHILE_STARTING);
    // A program may write its buffer only when it ends.
    let lines = log.split(is_stop).find(|part| !part.is_empty()).unwrap_or_default();
    let tail = lines.len().saturating_sub(LAST_LINES);
    let error = lines.iter().position(|line| is_error(line));
    let is_near_error =
        |at: usize| error.is_some_and(|error| (error.saturating_sub(BEFORE_ERROR)..=error + AFTER_ERROR).contains(&at));
    let mut shown: Vec<String> = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        if at >= tail || is_near_error(at) {
            shown.push(line.chars().take(LINE_CHARS_MAX).collect());
        } else if at > 0 && is_near_error(at - 1) {
            shown.push("...".into());
        }
    }
    while shown.iter().map(String::len).sum::<usize>() > BYTES_MAX {
        // The error comes first if there is one, and is worth more than what follows.
        shown.remove(if error.is_some_and(|error| error < tail) { shown.len() - 1 } else { 0 });
    }
    Excerpt { lines: shown, has_error: error.is_some() }
}

/// Whether a job's output is that of a program which allows only one instance. `flock -n` and its kin end without a word.
#[must_use]
pub fn suggests_conflict(log: &[String]) -> bool {
    const WORDS: [&str; 7] = ["lock", "locked", "lockfile", "pidfile", "conflict", "already", "another"];
    let lines = Vec::from_iter(excerpt(log).lines.iter().map(|line| line.to_lowercase()));
    let has_word = |line: &String| line.split(|c: char| !c.is_alphabetic()).any(|word| WORDS.contains(&word));
    lines.is_empty() || lines.iter().any(|line| has_word(line) || line.contains("temporarily unavailable"))
}

/// Returns a failure's message without its advice about the port, which misleads if the job's output reports an error.
#[must_use]
pub fn without_port_advice(message: &str) -> String {
    let Some((start, advice)) = message.split_once(NO_PORT) else { return message.into() };
    let start = start.split_once(": connect").map_or(start, |(start, _)| start);
    let code = advice.rfind(" (").map_or("", |at| &advice[at..]);
    alloc::format!("{start}: its output reports an error{code}")
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    fn log(parts: &[(&str, usize)]) -> Vec<String> {
        parts.iter().flat_map(|(line, count)| core::iter::repeat_n(String::from(*line), *count)).collect()
    }

    #[test]
    fn first_error_is_shown_with_the_last_lines_before_the_stop() {
        let all =
            log(&[("  frame", 20), ("KeyError: 'A'", 1), ("retry", 30), (STOPPED_WHILE_STARTING, 1), ("bye", 12)]);
        let lines = log(&[("  frame", 6), ("KeyError: 'A'", 1), ("retry", 3), ("...", 1), ("retry", 10)]);
        assert_eq!(excerpt(&all), Excerpt { lines, has_error: true });
        let late = log(&[(STOPPED_WHILE_STARTING, 1), ("buffered", 2)]);
        assert_eq!(excerpt(&late), Excerpt { lines: log(&[("buffered", 2)]), has_error: false });
    }

    #[test]
    fn long_lines_do_not_displace_the_error() {
        let long = "é".repeat(5_000);
        let lines = excerpt(&log(&[("TypeError: x", 1), (&long, 30)])).lines;
        assert!(lines[0] == "TypeError: x" && lines.concat().len() <= BYTES_MAX);
    }

    #[test]
    fn conflict_is_told_from_a_broken_program() {
        for (line, is_conflict) in [
            ("BlockingIOError: [Errno 11] Resource temporarily unavailable", true),
            ("ERROR: Pidfile (celerybeat.pid) already exists.", true),
            ("409: Conflict: terminated by other getUpdates request", true),
            ("IndentationError: expected an indented block", false),
        ] {
            assert_eq!(suggests_conflict(&log(&[(line, 1)])), is_conflict, "{line}");
        }
        assert!(suggests_conflict(&[]));
    }

    #[test]
    fn errors_of_each_language_are_recognised() {
        for line in [
            "ImportError: cannot import name 'x' from 'flask'",
            "django.core.exceptions.ImproperlyConfigured: The SECRET_KEY setting must not be empty.",
            "Error: Cannot find module 'x'",
            "config.ru:1:in 'fetch': key not found: \"A\" (KeyError)",
            "PHP Parse error:  syntax error, unexpected end of file",
            "Caused by: java.lang.IllegalStateException: no",
        ] {
            assert!(is_error(line), "{line}");
        }
        for line in ["    except KeyError:", "GET /error 200", "0 errors"] {
            assert!(!is_error(line), "{line}");
        }
    }

    #[test]
    fn port_is_not_blamed() {
        let message = format!(
            "web did not start: late: connect: Connection refused{NO_PORT}: listen on 80 (health_check_failed)"
        );
        assert_eq!(
            without_port_advice(&message),
            "web did not start: late: its output reports an error (health_check_failed)"
        );
    }
}
