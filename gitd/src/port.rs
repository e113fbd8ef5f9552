//! The receiver's TCP port. A connection that starts with `G` or `P` is HTTP from a router, and any other is passed to sshd.

use std::io::{self, ErrorKind, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use builder::error::failed;
use os::signal::Shutdown;
use rpc_server::accept::{Connections, Limit};
use types::{ApiError, Code};

use crate::gate::Gate;
use crate::receiver::Receiver;
use crate::{http, limits, sshd, takeover};

/// Timeout for the first byte. Some SSH clients wait for the server's banner.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(1);

/// Attempts to bind the port, of two seconds each, while a receiver that cannot share it is stopping.
const BIND_TRIES_MAX: usize = 30;

/// Listens beside the previous receiver, or beside the host's relay.
fn listen(port: u16) -> Result<TcpListener, ApiError> {
    os::socket::when_free(|| os::socket::share_on_all(port)).map_err(|why| {
        ApiError::new(Code::Unavailable, format!("the git receiver cannot listen on port {port}: {why}")).hint(
            "stop the process that uses the port (ss -ltnp shows it), or change ssh_port in the host's configuration",
        )
    })
}

/// Accepts connections until shutdown, and then waits for the open ones.
pub(crate) fn serve(receiver: &Arc<Receiver>, shutdown: &Shutdown) -> Result<(), ApiError> {
    let mut listener = listen(receiver.options.ssh_port);
    for _ in 0..BIND_TRIES_MAX {
        if listener.is_ok() || shutdown.asked() || !takeover::stop_local_predecessors(receiver)? {
            break;
        }
        listener = listen(receiver.options.ssh_port);
    }
    let listener = listener.or_else(|_| listen(receiver.options.ssh_port))?;
    listener.set_nonblocking(true).map_err(failed("listen"))?;
    let (all, ssh, http) =
        (Gate::new(limits::CONNECTIONS), Gate::new(limits::SSH_CONNECTIONS), Arc::new(http::service(receiver)));
    log::info!(port = receiver.options.ssh_port; "git receiver started");
    Connections::new("connection", Limit::None).accept(&listener, shutdown, |(stream, peer)| {
        let ticket = all.admit(os::socket::client_prefix(peer.ip()).to_string())?;
        let (receiver, ssh, http, shutdown) = (Arc::clone(receiver), ssh.clone(), Arc::clone(&http), shutdown.clone());
        let serve = move || match first_byte(&stream) {
            // A health check.
            Err(_) => {}
            Ok(Some(b'G' | b'P')) => http.serve_connection(stream, &shutdown),
            Ok(_) => match ssh.admit(ticket.who.clone()) {
                Some(_ticket) => sshd::serve(&receiver, stream),
                None => drop((&stream).write_all(b"too many connections from your address; try again in a minute\r\n")),
            },
        };
        Some(move || {
            serve();
            Ok(())
        })
    });
    // The kernel passes the backlog to the other listeners of the port.
    drop(listener);
    finish(receiver, &all);
    Ok(())
}

/// Waits until the last connection has ended. A client that keeps an idle connection open does not delay the exit for long.
fn finish(receiver: &Receiver, connections: &Gate) {
    let mut busy_at = os::clock::now();
    let _ = os::clock::wait_for(limits::FINISH_TIMEOUT, || {
        if !receiver.sessions.is_idle() {
            busy_at = os::clock::now();
        }
        (connections.is_idle() || os::clock::now().since(busy_at) >= limits::FINISH_IDLE_TIMEOUT).then_some(())
    });
}

/// Peeks at the first byte. Returns `None` if the client sends nothing.
fn first_byte(stream: &TcpStream) -> io::Result<Option<u8>> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(FIRST_BYTE_TIMEOUT))?;
    let mut byte = [0];
    let first = match stream.peek(&mut byte) {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        peeked => peeked.and(Ok(Some(byte[0]))),
    };
    stream.set_read_timeout(None).and(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_shared_with_a_receiver_and_reported_if_another_program_has_it() {
        let previous = listen(0).unwrap();
        listen(previous.local_addr().unwrap().port()).unwrap();
        let taken = os::socket::listen_on_all(0).unwrap();
        let port = taken.local_addr().unwrap().port();
        let error = listen(port).unwrap_err();
        assert!(error.message.contains(&format!("port {port}")) && error.hint.is_some(), "{error}");
    }
}
