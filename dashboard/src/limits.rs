//! Every maximum of the dashboard, with its reason.

use std::time::Duration;

/// Open connections, each with a thread. More wait in the kernel's backlog.
pub(crate) const CONNECTIONS_MAX: usize = 1_024;

/// Open event streams. Each holds one of the controller's 1,024 connections.
pub(crate) const STREAMS_MAX: usize = 256;

/// The event streams of one user. Hidden tabs have none.
pub(crate) const STREAMS_PER_USER_MAX: usize = 32;

/// A form. The variables of a release have at most 256 KiB, which encoding can triple.
pub(crate) const FORM_BYTES_MAX: u64 = 1 << 20;

/// The failed sign-ins of one address within [`SIGN_IN_WINDOW`].
pub(crate) const SIGN_IN_FAILURES_MAX: u32 = 10;
pub(crate) const SIGN_IN_WINDOW: Duration = Duration::from_secs(60);

/// The addresses whose failures are counted separately. All further ones share one count.
pub(crate) const SIGN_IN_CLIENTS_MAX: usize = 4_096;

/// The rows of one page of a list.
pub(crate) const PAGE_ROWS: usize = 25;

/// The jobs that a page lists. Those that are not up come first.
pub(crate) const JOB_ROWS_MAX: usize = 100;

/// The end of a build's output that its page has. The page is sent again with each change.
pub(crate) const BUILD_LOG_BYTES_MAX: usize = 64 << 10;

/// The output of a one-off command that is shown.
pub(crate) const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// The lines of a log that are shown at first, and in each later batch. Nobody reads more than 1,000 lines a second.
pub(crate) const LOG_LINES_FIRST: usize = 200;
pub(crate) const LOG_LINES_PER_BATCH: usize = 100;

/// The characters of one log line.
pub(crate) const LOG_LINE_CHARS_MAX: usize = 2_000;

/// The size of a terminal. Its screen is kept in memory, at 32 bytes a cell.
pub(crate) const TERMINAL_ROWS_MAX: u16 = 100;
pub(crate) const TERMINAL_COLUMNS_MAX: u16 = 250;

/// The lines that a terminal keeps above its screen.
pub(crate) const TERMINAL_HISTORY_LINES: usize = 200;

/// Open terminals. Each can take 3 MB.
pub(crate) const TERMINALS_MAX: usize = 32;

/// One message of a browser to its terminal, such as a paste.
pub(crate) const TERMINAL_INPUT_BYTES_MAX: usize = 64 << 10;
