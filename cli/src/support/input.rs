//! Reads the files and the standard input that a command is given, within a size limit.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, Result, bail};
use types::text::{self, LineError};
use types::{ApiError, Fault};

use crate::support::term;

/// More than any setting, key or list of variables has. A wrong path such as `/dev/zero` must not fill the memory.
const INPUT_BYTES_MAX: u64 = 4 << 20;

/// The path that stands for standard input.
pub const STDIN: &str = "-";

/// The name of a path in messages.
pub fn name(path: &Path) -> String {
    if path == STDIN { "standard input".to_owned() } else { path.display().to_string() }
}

/// All bytes of a file, or of standard input for [`STDIN`].
pub fn bytes(path: &Path) -> Result<Vec<u8>> {
    let read = if path == STDIN { bounded(io::stdin().lock()) } else { File::open(path).and_then(bounded) };
    let bytes = read.map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => Fault::TooLarge.error(error.to_string()).hint("is it the right file?").into(),
        _ => anyhow::Error::from(error),
    });
    bytes.with_context(|| format!("read {}", name(path)))
}

/// All bytes of a reader, unless they are too many.
pub fn bounded(reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if reader.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > INPUT_BYTES_MAX {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it is larger than {} MiB", INPUT_BYTES_MAX >> 20),
        ));
    }
    Ok(bytes)
}

/// A text file in its clean form.
pub fn text(path: &Path) -> Result<String> {
    Ok(text::decode(&bytes(path)?).map_err(|error| at_line(path, &error))?)
}

/// The same for a file that holds a setting of a route or of ACME: failing to read it makes that setting invalid.
pub fn setting(path: &Path) -> Result<String, ApiError> {
    text(path).map_err(invalid_setting)
}

pub fn invalid_setting(error: anyhow::Error) -> ApiError {
    Fault::Validation.error(format!("{error:#}"))
}

/// One value, such as a password, from standard input.
pub fn value() -> Result<String> {
    Ok(text::decode_value(&bytes(STDIN.as_ref())?).map_err(|error| at_line(STDIN.as_ref(), &error))?)
}

/// The error for a line of a file.
pub fn at_line(path: &Path, error: &LineError) -> ApiError {
    Fault::Validation.error(format!("{}, {error}", name(path)))
}

/// Require the user to type a name before an irreversible action.
pub fn confirm(doing: &str, name: &str) -> Result<()> {
    if !std::io::stdin().is_terminal() {
        bail!(Fault::Validation.error(format!("{doing} requires --yes without a terminal")).hint("add --yes"));
    }
    expect(doing, name, io::stdin().lock())
}

/// Put a question whose default is yes. Without a terminal, the answer is no.
pub(crate) fn offer(question: &str) -> Result<bool> {
    if !io::stdin().is_terminal() {
        return Ok(false);
    }
    term::note(&format!("{question} [Y/n]"));
    let mut typed = String::new();
    Ok(io::stdin().read_line(&mut typed)? > 0 && matches!(typed.trim().to_ascii_lowercase().as_str(), "" | "y" | "yes"))
}

/// Put a question whose default is no.
pub(crate) fn agrees(question: &str) -> Result<bool> {
    term::note(&format!("{question} [y/N]"));
    let mut typed = String::new();
    io::stdin().read_line(&mut typed)?;
    Ok(matches!(typed.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

/// The flag of a command that discards something, and that scripts have always run without a confirmation.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Consent {
    /// Skip the confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

impl Consent {
    /// On a terminal, require the user to type a name.
    ///
    /// # Errors
    /// If the user types anything else.
    pub fn confirm(self, doing: &str, name: &str) -> Result<()> {
        if self.yes || !io::stdin().is_terminal() { Ok(()) } else { confirm(doing, name) }
    }

    /// The same for a command whose standard input is its data.
    pub(crate) fn confirm_beside_input(self, doing: &str, name: &str) -> Result<()> {
        let device = if cfg!(windows) { "CONIN$" } else { "/dev/tty" };
        match (!self.yes && io::stderr().is_terminal()).then(|| File::open(device)) {
            Some(Ok(terminal)) => expect(doing, name, io::BufReader::new(terminal)),
            _ => Ok(()),
        }
    }
}

/// The questions that the user has answered. A command that is repeated after a confirmation in the browser asks only others.
static ANSWERED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Set once the user has typed the name of something that the command destroys.
static HAS_CONFIRMED: AtomicBool = AtomicBool::new(false);

pub(crate) fn has_confirmed() -> bool {
    HAS_CONFIRMED.load(Ordering::Relaxed)
}

fn expect(doing: &str, name: &str, terminal: impl io::BufRead) -> Result<()> {
    let mut answered = ANSWERED.lock().unwrap_or_else(PoisonError::into_inner);
    if !answered.iter().any(|known| known == doing) {
        read_answer(&format!("You are {doing}. "), name, terminal)?;
        answered.push(doing.to_owned());
    }
    HAS_CONFIRMED.store(true, Ordering::Relaxed);
    Ok(())
}

/// Require a yes to those of these actions that have had none.
pub(crate) fn accept(actions: &[&str]) -> Result<(), ApiError> {
    let mut answered = ANSWERED.lock().unwrap_or_else(PoisonError::into_inner);
    let new =
        Vec::from_iter(actions.iter().map(|action| term::field(action)).filter(|action| !answered.contains(action)));
    if !new.is_empty() {
        read_answer(&format!("This will:\n  {}\n", new.join("\n  ")), "yes", io::stdin().lock())?;
        answered.extend(new);
    }
    Ok(())
}

fn read_answer(question: &str, word: &str, mut terminal: impl io::BufRead) -> Result<(), ApiError> {
    term::note(&format!("{question}Type {word} to continue:"));
    let mut typed = String::new();
    if terminal.read_line(&mut typed).is_err() || typed.trim() != word {
        return Err(Fault::Validation
            .error("nothing was done")
            .hint(format!("to continue, run it again and type {word}")));
    }
    Ok(())
}

/// Read a secret from standard input, or prompt without echo, so that it stays out of shell history and process lists.
pub fn asked(name: &str) -> Result<String> {
    let stdin = std::io::stdin();
    if stdin.is_terminal() {
        return typed(name);
    }
    value()
}

fn typed(name: &str) -> Result<String> {
    let _hidden = crate::support::terminal::Mode::no_echo().context("turn off the terminal's echo")?;
    term::note(&format!("type the value of {name}; it is not shown"));
    let mut line = String::new();
    io::stdin().read_line(&mut line).context("read the value")?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// The files of settings that a command has read. It may need one again, and a pipe can be read only once.
#[derive(Default)]
pub(crate) struct Files(std::collections::BTreeMap<std::path::PathBuf, String>);

impl Files {
    /// As [`setting`].
    pub(crate) fn setting(&mut self, path: &Path) -> Result<String, ApiError> {
        if !self.0.contains_key(path) {
            self.0.insert(path.to_owned(), setting(path)?);
        }
        Ok(self.0[path].clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_file_is_refused() {
        assert_eq!(setting("/dev/zero".as_ref()).unwrap_err().message, "read /dev/zero: it is larger than 4 MiB");
    }
}
