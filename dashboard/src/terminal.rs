//! Connects a browser to a shell in a job, over a WebSocket.
//!
//! The browser sends [`Input`] as JSON. It gets `{count, rows}` for each change of the screen, and `{end}` with a sentence.

use std::io::{ErrorKind, Read as _};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use api::controller as endpoints;
use os::signal::Shutdown;
use os::stream::{LocalStream, PollFd, PollFlags, poll};
use rpc::attach::{Frame, PROTOCOL, Stream, take_frame, write_bytes, write_frame};
use rpc_server::serve::Exchange;
use serde::Deserialize;
use serde_json::{Value, json};
use tungstenite::protocol::{Role, WebSocketConfig};
use tungstenite::{Message, WebSocket};
use types::{ApiError, Code};

use crate::core::screen::Screen;
use crate::core::security::{self, SESSION_COOKIE};
use crate::limits::{TERMINAL_INPUT_BYTES_MAX, TERMINALS_MAX};
use crate::live::TICK;
use crate::request::{Request, cookie};

/// The path of the page, and of its WebSocket.
pub(crate) const PATH: &str = "/apps/:app/jobs/:job/terminal";

/// The constant of the handshake (RFC 6455 4.2.2).
const HANDSHAKE_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Without a locale, bash takes the bytes of a letter such as é for keys with Alt.
const SHELL: &str = "export LANG=\"${LANG:-C.UTF-8}\"; command -v bash >/dev/null && exec bash; exec sh";

/// The shortest time between two updates of the screen.
const FRAME_INTERVAL: Duration = Duration::from_millis(25);

/// The wait for the first message, and for a peer that does not read.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

static OPEN: AtomicUsize = AtomicUsize::new(0);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Input {
    /// The first message.
    Start {
        csrf: String,
        rows: u16,
        columns: u16,
    },
    Resize {
        rows: u16,
        columns: u16,
    },
    Keys(String),
    Paste(String),
    Scroll(isize),
}

struct Browser(WebSocket<LocalStream>);

fn lost<E>(_: E) -> ApiError {
    ApiError::new(Code::Unavailable, "the connection to the job has ended")
}

impl Browser {
    fn send(&mut self, message: &Value) -> Result<(), ApiError> {
        self.0.send(Message::text(message.to_string())).map_err(lost)
    }

    /// The next message, if one comes within `wait`.
    fn receive(&mut self, wait: Duration) -> Result<Option<Input>, ApiError> {
        self.0.get_ref().set_read_timeout(Some(wait)).map_err(lost)?;
        loop {
            match self.0.read() {
                Ok(Message::Text(text)) => return serde_json::from_str(&text).map(Some).map_err(lost),
                Ok(_) => {}
                Err(tungstenite::Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(lost(error)),
            }
        }
    }
}

/// `origin` is the dashboard's own.
pub(crate) fn serve(
    request: &Request<'_>,
    origin: &str,
    exchange: &mut Exchange<'_>,
    shutdown: &Shutdown,
) -> Result<(), ApiError> {
    let key =
        request.call.header("sec-websocket-key").ok_or_else(|| ApiError::invalid("Sec-WebSocket-Key", "is missing"))?;
    let digest =
        ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{HANDSHAKE_GUID}").as_bytes());
    exchange.add_header("Sec-WebSocket-Accept", &data_encoding::BASE64.encode(digest.as_ref()));
    let (stream, early) = exchange.upgrade("websocket")?;
    stream.set_write_timeout(Some(STALL_TIMEOUT)).map_err(lost)?;
    let size = Some(TERMINAL_INPUT_BYTES_MAX);
    let config = WebSocketConfig::default().read_buffer_size(4_096).max_message_size(size).max_frame_size(size);
    let mut browser = Browser(WebSocket::from_partially_read(stream, early, Role::Server, Some(config)));
    let end = match OPEN.fetch_add(1, Ordering::Relaxed) < TERMINALS_MAX {
        true => start(request, origin, &mut browser).and_then(|mut shell| shell.relay(&mut browser, shutdown)),
        false => Err(ApiError::new(Code::RateLimited, "too many terminals are open")),
    };
    OPEN.fetch_sub(1, Ordering::Relaxed);
    // A browser that has gone needs no reason.
    let _ = browser.send(&json!({ "end": end.unwrap_or_else(|error| error.told()) }));
    let _ = browser.0.close(None);
    Ok(())
}

struct Shell {
    job: LocalStream,
    /// The bytes of frames that are not complete.
    received: Vec<u8>,
    screen: Screen,
}

fn start(request: &Request<'_>, origin: &str, browser: &mut Browser) -> Result<Shell, ApiError> {
    let Some(Input::Start { csrf, rows, columns }) = browser.receive(STALL_TIMEOUT)? else {
        return Err(ApiError::new(Code::Validation, "the terminal was not started"));
    };
    security::check_change(origin, request.call.header("origin"), cookie(request.call, SESSION_COOKIE), &csrf)?;
    let screen = Screen::new(rows, columns);
    let (rows, columns) = screen.size();
    let args = ["sh", "-c", SHELL].map(str::to_owned).into();
    let exec = api::host::Exec {
        args,
        env: [("TERM".to_owned(), "xterm-256color".to_owned())].into(),
        tty: true,
        rows,
        columns,
    };
    let (job, received) =
        request.api.upgrade(&endpoints::JOB_EXEC, &[request.param(0), request.param(1)], &[], PROTOCOL, &exec)?;
    job.set_write_timeout(Some(STALL_TIMEOUT)).map_err(lost)?;
    Ok(Shell { job, received, screen })
}

impl Shell {
    /// Returns the sentence for the end. The controller closes the connection of a user who has lost the role.
    fn relay(&mut self, browser: &mut Browser, shutdown: &Shutdown) -> Result<String, ApiError> {
        let mut due = os::clock::now();
        let mut sent_at = due;
        loop {
            let end = self.take_output()?;
            let now = os::clock::now();
            // An update without changes keeps the connection from the router's idle timeout.
            if end.is_some() || now >= due {
                browser.send(&self.screen.changes())?;
                (sent_at, due) = (now, now.after(TICK));
            }
            if let Some(end) = end.or_else(|| shutdown.asked().then(|| "the dashboard is being replaced".to_owned())) {
                return Ok(end);
            }
            let mut fds = [PollFd::new(browser.0.get_ref(), PollFlags::IN), PollFd::new(&self.job, PollFlags::IN)];
            poll(&mut fds, Some(due.since(now))).map_err(lost)?;
            let [has_input, has_output] = [0, 1].map(|index| !fds[index].revents().is_empty());
            if has_output {
                let mut buffer = [0; 16 << 10];
                let count = self.job.read(&mut buffer).ok().filter(|count| *count > 0);
                self.received.extend(&buffer[..count.ok_or_else(|| lost(()))?]);
            }
            // One read can bring several messages.
            while has_input && let Some(input) = browser.receive(Duration::from_micros(1))? {
                self.pass(input).map_err(lost)?;
            }
            if has_input || has_output {
                due = due.min(sent_at.after(FRAME_INTERVAL));
            }
        }
    }

    fn take_output(&mut self) -> Result<Option<String>, ApiError> {
        while let Some(frame) = take_frame(&mut self.received).map_err(lost)? {
            match frame {
                Frame::Bytes(_, bytes) => {
                    let replies = self.screen.write(&bytes);
                    self.type_in(replies.as_bytes()).map_err(lost)?;
                }
                Frame::Exit(status) => return Ok(Some(format!("the shell ended with status {status}"))),
                Frame::Error(reason) => return Ok(Some(reason)),
                _ => {}
            }
        }
        Ok(None)
    }

    fn pass(&mut self, input: Input) -> std::io::Result<()> {
        let bytes = match input {
            Input::Keys(keys) => self.screen.keys(&keys),
            Input::Paste(text) => self.screen.paste(&text),
            Input::Scroll(lines) => {
                self.screen.scroll(lines);
                return Ok(());
            }
            Input::Start { rows, columns, .. } | Input::Resize { rows, columns } => {
                self.screen.resize(rows, columns);
                let (rows, columns) = self.screen.size();
                return write_frame(&mut self.job, &Frame::Resize { rows, columns });
            }
        };
        self.type_in(&bytes)
    }

    fn type_in(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        // No bytes would mean the end of the input.
        if bytes.is_empty() { Ok(()) } else { write_bytes(&mut self.job, Stream::Stdin, bytes) }
    }
}
