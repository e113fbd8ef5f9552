//! The floor for TCP: one loop that does nothing but splice.

use std::collections::BTreeMap;
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;

use anyhow::Result;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, SpliceFFlags, fcntl, splice};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};

/// A socket, and the pipe with what has come from it.
struct Half {
    socket: TcpStream,
    pipe: (OwnedFd, OwnedFd),
    held: usize,
}

impl Half {
    fn pump(&mut self, to: &TcpStream) -> nix::Result<()> {
        let flags = SpliceFFlags::SPLICE_F_NONBLOCK | SpliceFFlags::SPLICE_F_MOVE;
        loop {
            if self.held == 0 {
                self.held = splice(&self.socket, None, &self.pipe.1, None, 1 << 20, flags)?;
            }
            match splice(&self.pipe.0, None, to, None, self.held, flags)? {
                0 => return Ok(()),
                n => self.held -= n,
            }
        }
    }
}

/// Until nothing has happened for a minute.
pub(crate) fn forward(from: &str, to: &str) -> Result<()> {
    let (listener, epoll) = (TcpListener::bind(from)?, Epoll::new(EpollCreateFlags::empty())?);
    epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, 0))?;
    let half = |socket: TcpStream, token| -> Result<Half> {
        socket.set_nonblocking(true).and_then(|()| socket.set_nodelay(true))?;
        epoll.add(&socket, EpollEvent::new(EpollFlags::EPOLLIN | EpollFlags::EPOLLOUT | EpollFlags::EPOLLET, token))?;
        let pipe = nix::unistd::pipe()?;
        fcntl(&pipe.1, FcntlArg::F_SETPIPE_SZ(512 << 10))?;
        Ok(Half { socket, pipe, held: 0 })
    };
    let (mut pairs, mut last, mut events) = (BTreeMap::new(), 0, [EpollEvent::empty(); 256]);
    while let count @ 1.. = epoll.wait(&mut events, EpollTimeout::from(60_000_u16))? {
        for token in events[..count].iter().map(EpollEvent::data) {
            if token == 0 {
                last += 1;
                pairs.insert(
                    last,
                    [half(listener.accept()?.0, last << 1)?, half(TcpStream::connect(to)?, last << 1 | 1)?],
                );
            } else if let Some([a, b]) = pairs.get_mut(&(token >> 1)) {
                let (own, other) = if token & 1 == 0 { (a, b) } else { (b, a) };
                if own.pump(&other.socket) != Err(Errno::EAGAIN)
                    || (other.held > 0 && other.pump(&own.socket) != Err(Errno::EAGAIN))
                {
                    pairs.remove(&(token >> 1));
                }
            }
        }
    }
    Ok(())
}
