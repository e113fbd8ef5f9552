//! Detects network failures and missing programs in the output of package managers.

use std::collections::VecDeque;

/// How far from the end of the output a line still counts. An earlier one may be a retry that then succeeded.
const RECENT_LINES: usize = 30;

/// In lower case. A name that does not exist and a refused connection are left out: a wrong URL in the app causes those.
const SIGNS: [&str; 15] = [
    "temporary failure in name resolution",
    "temporary failure resolving",
    "eai_again",
    "server misbehaving",
    "network is unreachable",
    "enetunreach",
    "no route to host",
    "ehostunreach",
    "connection timed out",
    "connect timed out",
    "connecttimeouterror",
    "etimedout",
    "i/o timeout",
    "net::opentimeout",
    "timeout was reached",
];

/// Followed by a name, in messages that do not tell a missing name from missing DNS.
const UNRESOLVED: [&str; 3] = ["could not resolve host: ", "could not reach host ", "unknown host "];

/// The last lines of a build step.
#[derive(Debug, Default)]
pub struct Tail(VecDeque<String>);

impl Tail {
    /// Add a line.
    pub fn push(&mut self, line: &[u8]) {
        if self.0.len() == RECENT_LINES {
            self.0.pop_front();
        }
        self.0.push_back(String::from_utf8_lossy(line).to_ascii_lowercase());
    }

    /// The phrase in a recent line that indicates a network failure.
    #[must_use]
    pub fn sign(&self) -> Option<&'static str> {
        SIGNS.into_iter().find(|sign| self.0.iter().any(|line| line.contains(sign)))
    }

    /// The programs that recent lines report as missing, the latest first.
    pub fn missing_programs(&self) -> impl Iterator<Item = &str> {
        self.0.iter().rev().filter_map(|line| types::stack::missing_program(line))
    }

    /// A name that a recent line failed to resolve, for an unknown reason.
    #[must_use]
    pub fn unresolved(&self) -> Option<&str> {
        let rest =
            self.0.iter().rev().find_map(|line| UNRESOLVED.iter().find_map(|words| Some(line.split_once(words)?.1)))?;
        rest.split(|c: char| !(c.is_ascii_alphanumeric() || c == '.' || c == '-'))
            .next()
            .filter(|name| !name.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(text: &str) -> Tail {
        let mut tail = Tail::default();
        text.lines().for_each(|line| tail.push(line.as_bytes()));
        tail
    }

    #[test]
    fn network_failures_are_told_from_mistakes_of_the_app() {
        for line in [
            "Failed to establish a new connection: [Errno -3] Temporary failure in name resolution')': /simple/flask/",
            "npm ERR! code EAI_AGAIN",
            "dial tcp 192.0.2.1:443: i/o timeout",
            "Failed to establish a new connection: [Errno 113] No route to host",
        ] {
            assert!(tail(line).sign().is_some(), "{line}");
            assert_eq!(tail(&format!("{line}\n{}", "compiling\n".repeat(RECENT_LINES))).sign(), None);
        }
        for line in ["[Errno -2] Name or service not known", "npm ERR! code ENOTFOUND", "No matching distribution"] {
            assert_eq!(tail(line).sign(), None, "{line}");
        }
        assert_eq!(tail("fatal: unable to access: Could not resolve host: git.test; x").unresolved(), Some("git.test"));
    }
}
