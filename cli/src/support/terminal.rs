//! Terminal modes and signals, on Unix and on Windows.

use std::sync::{Mutex, MutexGuard, PoisonError};

#[cfg(unix)]
pub(crate) use unix::{Mode, events};
#[cfg(windows)]
pub(crate) use windows::{Mode, events};

/// Returns the last line of an interrupted command.
type LastLine = Box<dyn Fn() -> String + Send>;

/// Those of the [`Farewell`]s that exist, the outermost first.
fn last_lines() -> MutexGuard<'static, Vec<LastLine>> {
    static ALL: Mutex<Vec<LastLine>> = Mutex::new(Vec::new());
    ALL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// While it exists, SIGINT and SIGTERM print a line before they end the process. Not on Windows.
pub(crate) struct Farewell(());

/// The line of the outermost one is printed, since the others follow only parts of its work.
pub(crate) fn on_interrupt(line: LastLine) -> Farewell {
    last_lines().push(line);
    #[cfg(unix)]
    unix::watch_interrupts();
    Farewell(())
}

impl Drop for Farewell {
    fn drop(&mut self) {
        last_lines().pop();
    }
}

/// An event to forward to an attached job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The terminal has another size.
    Resize,
    /// SIGINT or SIGTERM, by number.
    Signal(u32),
}

#[cfg(unix)]
mod unix {
    use std::io::{self, stdin};
    use std::sync::Once;
    use std::sync::atomic::{AtomicBool, Ordering};

    use nix::sys::termios::{self, LocalFlags, SetArg, Termios};
    use signal_hook::consts::{SIGINT, SIGTERM, SIGWINCH};

    use super::Event;
    use crate::support::term;

    /// Whether the signals go to an attached job.
    static IS_FORWARDING: AtomicBool = AtomicBool::new(false);

    /// A handler cannot be removed again, so one thread ends the process for these signals from now on.
    pub(super) fn watch_interrupts() {
        static STARTED: Once = Once::new();
        STARTED.call_once(|| {
            let (started, is_ready) = std::sync::mpsc::sync_channel::<()>(0);
            // Without the thread, the signals keep their default action.
            let _ = os::thread::spawn("interrupts", move || {
                let Ok(mut signals) = signal_hook::iterator::Signals::new([SIGINT, SIGTERM]) else { return };
                drop(started);
                for signal in signals.forever().filter(|_| !IS_FORWARDING.load(Ordering::SeqCst)) {
                    // The lock is held to the end, so that the command does not go on to report a result.
                    let all = super::last_lines();
                    if let Some(line) = all.first() {
                        term::passing_ends();
                        term::note(&line());
                    }
                    let _ = signal_hook::low_level::emulate_default_handler(signal);
                }
            });
            let _ = is_ready.recv();
        });
    }

    /// A changed terminal mode. Dropping it restores the previous one.
    pub(crate) struct Mode(Termios);

    impl Mode {
        /// Pass every key on.
        pub(crate) fn raw() -> io::Result<Mode> {
            Mode::enter(SetArg::TCSANOW, termios::cfmakeraw)
        }

        /// Hide typed characters.
        pub(crate) fn no_echo() -> io::Result<Mode> {
            Mode::enter(SetArg::TCSAFLUSH, |settings| settings.local_flags.remove(LocalFlags::ECHO))
        }

        fn enter(when: SetArg, change: fn(&mut Termios)) -> io::Result<Mode> {
            let before = termios::tcgetattr(stdin())?;
            let mut after = before.clone();
            change(&mut after);
            termios::tcsetattr(stdin(), when, &after)?;
            Ok(Mode(before))
        }
    }

    impl Drop for Mode {
        fn drop(&mut self) {
            // The terminal may be gone.
            let _ = termios::tcsetattr(stdin(), SetArg::TCSADRAIN, &self.0);
        }
    }

    /// Changes of size in a raw terminal, where Ctrl-C is input; otherwise signals.
    pub(crate) fn events(is_raw: bool) -> io::Result<impl Iterator<Item = Event> + Send> {
        let wanted: &[i32] = if is_raw { &[SIGWINCH] } else { &[SIGINT, SIGTERM] };
        let mut signals = signal_hook::iterator::Signals::new(wanted)?;
        IS_FORWARDING.fetch_or(!is_raw, Ordering::SeqCst);
        let event = |signal: i32| if signal == SIGWINCH { Event::Resize } else { Event::Signal(signal.unsigned_abs()) };
        Ok(std::iter::from_fn(move || signals.forever().next().map(event)))
    }
}

#[cfg(windows)]
mod windows {
    use std::io;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use crossterm_winapi::{ConsoleMode, Handle};
    use signal_hook::consts::SIGINT;

    use super::Event;

    // The flags of `SetConsoleMode`.
    const PROCESSED_INPUT: u32 = 0x1;
    const LINE_INPUT: u32 = 0x2;
    const ECHO_INPUT: u32 = 0x4;
    const VIRTUAL_TERMINAL_INPUT: u32 = 0x200;

    /// Time between checks for events, which a console does not announce to a program that reads it as a stream.
    const POLL_INTERVAL: Duration = Duration::from_millis(100);

    /// A changed console mode. Dropping it restores the previous one.
    pub(crate) struct Mode(ConsoleMode, u32);

    impl Mode {
        /// Pass every key on.
        pub(crate) fn raw() -> io::Result<Mode> {
            Mode::enter(PROCESSED_INPUT | LINE_INPUT | ECHO_INPUT, VIRTUAL_TERMINAL_INPUT)
        }

        /// Hide typed characters.
        pub(crate) fn no_echo() -> io::Result<Mode> {
            Mode::enter(ECHO_INPUT, 0)
        }

        fn enter(off: u32, on: u32) -> io::Result<Mode> {
            let console = ConsoleMode::from(Handle::current_in_handle()?);
            let before = console.mode()?;
            console.set_mode(before & !off | on)?;
            Ok(Mode(console, before))
        }
    }

    impl Drop for Mode {
        fn drop(&mut self) {
            // The console may be gone.
            let _ = self.0.set_mode(self.1);
        }
    }

    /// Changes of size in a raw console, where Ctrl-C is input; otherwise Ctrl-C.
    pub(crate) fn events(is_raw: bool) -> io::Result<impl Iterator<Item = Event> + Send> {
        let interrupted = Arc::new(AtomicBool::new(false));
        signal_hook::flag::register(SIGINT, Arc::clone(&interrupted))?;
        let mut size = terminal_size::terminal_size();
        Ok(std::iter::from_fn(move || {
            loop {
                os::clock::pause(POLL_INTERVAL);
                let now = terminal_size::terminal_size();
                if is_raw && std::mem::replace(&mut size, now) != now {
                    return Some(Event::Resize);
                }
                if interrupted.swap(false, Ordering::Relaxed) {
                    return Some(Event::Signal(SIGINT.unsigned_abs()));
                }
            }
        }))
    }
}

/// Let a Windows console interpret escape sequences, as other terminals do.
pub(crate) fn enable_escapes() {
    #[cfg(windows)]
    if let Ok(console) = crossterm_winapi::Handle::current_out_handle().map(crossterm_winapi::ConsoleMode::from) {
        const VIRTUAL_TERMINAL_PROCESSING: u32 = 0x4;
        let _ = console.mode().and_then(|mode| console.set_mode(mode | VIRTUAL_TERMINAL_PROCESSING));
    }
}
