//! Password authentication to a store: the credentials are exchanged for a token, which is added to each request.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown as Side;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http1::{BodyReader, Limits, Method, RequestHead};
use os::stream::LocalStream;

use crate::wire::{BODY_BYTES_MAX, Wire};

/// Login timeout. Password hashing is deliberately slow.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The start of a response that rejects the token.
const UNAUTHORIZED: &[u8] = b"HTTP/1.1 401";

/// The start and a part of the response to a JWT from before a change of etcd's users or roles.
const OUTDATED: [&[u8]; 2] = [b"HTTP/1.1 400", b"revision of auth store is old"];

/// See the module.
#[derive(Debug)]
pub(super) struct Login {
    name: String,
    password: String,
    state: Mutex<State>,
    /// Signals the end of a login.
    ended: Condvar,
}

#[derive(Debug, Default)]
struct State {
    token: Option<String>,
    /// The addresses at which a login is under way. One at a frozen member must not hold up those at the others.
    busy: BTreeSet<String>,
}

/// An unusable login file.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The file cannot be read.
    #[error("read {}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The file does not contain a user name and password.
    #[error("{} must begin with a line that has a user name and a password", path.display())]
    Form {
        /// The file's path.
        path: PathBuf,
    },
}

fn invalid(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error.to_string())
}

impl Login {
    /// Read the first line of a file: a name and a password.
    pub(super) fn read(path: &Path) -> Result<Login, LoginError> {
        let failed = |source| LoginError::File { path: path.to_path_buf(), source };
        let text = std::fs::read_to_string(path).map_err(failed)?;
        let pair = text.lines().next().and_then(|line| line.trim().split_once(char::is_whitespace));
        let (name, password) = pair.ok_or_else(|| LoginError::Form { path: path.to_path_buf() })?;
        Ok(Login::new(name, password.trim()))
    }

    fn new(name: &str, password: &str) -> Login {
        Login { name: name.to_owned(), password: password.to_owned(), state: Mutex::default(), ended: Condvar::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A connection whose requests carry the token to `far`.
    pub(super) fn wrap(self: &Arc<Login>, address: &str, far: LocalStream) -> io::Result<LocalStream> {
        let token = self.token(address, || self.log_in(&far))?;
        let (ours, theirs) = os::stream::pair()?;
        let (requests, answers) = (theirs.try_clone()?, far.try_clone()?);
        let sent = token.clone();
        os::thread::spawn("store-login", move || {
            // Both sides end together; the caller reads an end and says what it lost.
            let _ = add_token(requests, &far, &sent);
            let _ = far.shutdown(Side::Both);
        })?;
        let login = Arc::clone(self);
        os::thread::spawn("store-login", move || {
            let _ = login.carry_answers(&answers, &theirs, &token);
            let _ = theirs.shutdown(Side::Both);
        })?;
        Ok(ours)
    }

    /// The known token, or a new one. Connections share a login: after a restart of the store, one for each would keep it hashing
    /// passwords until all of them have timed out and begun again.
    fn token(&self, address: &str, log_in: impl FnOnce() -> io::Result<String>) -> io::Result<String> {
        let must_wait = |state: &mut State| state.token.is_none() && state.busy.contains(address);
        let waited = self.ended.wait_timeout_while(self.state(), LOGIN_TIMEOUT, must_wait);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner).0;
        if let Some(token) = &state.token {
            return Ok(token.clone());
        }
        if !state.busy.insert(address.to_owned()) {
            return Err(io::Error::new(ErrorKind::TimedOut, format!("log in as {}: no answer in time", self.name)));
        }
        drop(state);
        let outcome = log_in();
        let mut state = self.state();
        state.busy.remove(address);
        if let Ok(token) = &outcome {
            state.token = Some(token.clone());
        }
        self.ended.notify_all();
        outcome
    }

    fn log_in(&self, stream: &LocalStream) -> io::Result<String> {
        stream.set_read_timeout(Some(LOGIN_TIMEOUT))?;
        let token = self.ask_for_token(stream)?;
        stream.set_read_timeout(None)?;
        Ok(token)
    }

    fn ask_for_token(&self, stream: &LocalStream) -> io::Result<String> {
        #[derive(serde::Deserialize)]
        struct Given {
            token: String,
        }
        let json = serde_json::to_vec(&serde_json::json!({ "name": self.name, "password": self.password }))?;
        let mut head = RequestHead::new(Method::Post, "/v3/auth/authenticate").map_err(invalid)?;
        head.headers.set("Content-Type", "application/json").map_err(invalid)?;
        let mut wire = Wire::new(stream.try_clone()?);
        send(&mut wire.stream, head, &json)?;
        let answer = wire.response()?;
        let length = http1::response_body(&answer, &Method::Post).map_err(invalid)?;
        let text = read_body(&mut wire, BodyReader::new(length, &Limits::STANDARD))?;
        if answer.status != 200 {
            let said = String::from_utf8_lossy(&text).trim().to_owned();
            return Err(io::Error::new(ErrorKind::PermissionDenied, format!("log in as {}: {said}", self.name)));
        }
        let Given { token } = serde_json::from_slice(&text)?;
        Ok(token)
    }

    /// Responses pass unchanged. One that rejects the token closes the connection, and the next connection logs in again.
    ///
    /// All connections with that token are rejected in turn, and only the first must cause a login.
    fn carry_answers(&self, mut from: &LocalStream, mut to: &LocalStream, token: &str) -> io::Result<()> {
        let mut bytes = vec![0; 16 * 1024];
        loop {
            let got = from.read(&mut bytes)?;
            let part = &bytes[..got];
            let is_outdated =
                part.starts_with(OUTDATED[0]) && part.windows(OUTDATED[1].len()).any(|text| text == OUTDATED[1]);
            let is_rejected = is_outdated || part.starts_with(UNAUTHORIZED);
            // First, because the client connects again as soon as it has the response.
            if is_rejected {
                self.state().token.take_if(|known| known == token);
            }
            to.write_all(part)?;
            if is_rejected || got == 0 {
                return Ok(());
            }
        }
    }
}

fn add_token(from: LocalStream, mut to: &LocalStream, token: &str) -> io::Result<()> {
    let mut wire = Wire::new(from);
    while let Some(head) = wire.request()? {
        let mut head = head.map_err(invalid)?;
        let length = http1::request_body(&head).map_err(invalid)?;
        let content = read_body(&mut wire, BodyReader::new(length, &Limits::STANDARD))?;
        head.headers.set("Authorization", token).map_err(invalid)?;
        send(&mut to, head, &content)?;
    }
    Ok(())
}

/// Requests to a store are small: each is read whole.
fn read_body(wire: &mut Wire<LocalStream>, mut body: BodyReader) -> io::Result<Vec<u8>> {
    let (mut content, mut piece) = (Vec::new(), vec![0; 16 * 1024]);
    loop {
        let got = wire.body(&mut body, &mut piece)?;
        if got == 0 {
            return Ok(content);
        }
        content.extend_from_slice(&piece[..got]);
        if content.len() as u64 > BODY_BYTES_MAX {
            return Err(invalid("the request is too large for the store"));
        }
    }
}

fn send(to: &mut impl Write, mut head: RequestHead, body: &[u8]) -> io::Result<()> {
    head.headers.remove("transfer-encoding");
    head.headers.set("Content-Length", body.len().to_string()).map_err(invalid)?;
    if head.headers.get("host").is_none() {
        head.headers.set("Host", "store").map_err(invalid)?;
    }
    let mut bytes = Vec::new();
    http1::encode_request(&head, &mut bytes);
    bytes.extend_from_slice(body);
    to.write_all(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_of_an_old_token_keeps_the_new_one() {
        for (rejected, kept) in [("old", Some("new")), ("new", None)] {
            let login = Login::new("", "");
            login.state().token = Some("new".to_owned());
            let ((mut server, from), (to, _client)) = (os::stream::pair().unwrap(), os::stream::pair().unwrap());
            server.write_all(b"HTTP/1.1 401 Unauthorized\r\n\r\n").unwrap();
            login.carry_answers(&from, &to, rejected).unwrap();
            assert_eq!(login.state().token.as_deref(), kept);
        }
    }

    #[test]
    fn connections_share_a_login_but_do_not_wait_for_another_member() {
        let login = Login::new("", "");
        let frozen = login.token("frozen", || {
            std::thread::scope(|scope| {
                let second = scope.spawn(|| login.token("frozen", || panic!("a second login at one member")));
                assert_eq!(login.token("healthy", || Ok("new".to_owned())).unwrap(), "new");
                assert_eq!(second.join().unwrap().unwrap(), "new");
            });
            Err(ErrorKind::TimedOut.into())
        });
        assert!(frozen.is_err() && login.state().busy.is_empty());
        assert_eq!(login.state().token.as_deref(), Some("new"));
    }
}
