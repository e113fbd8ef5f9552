//! Clients and backend in one loop on one core. A request that fails, is cut or hangs ends the measurement.

use std::io;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::socket::{Backlog, listen};
use nix::unistd::Pid;
use stdx::Instant;

use super::proxies::Proxy;
use super::wire::{Message, Wire};
use crate::quantile;

/// Before anything is counted.
const WARM_UP: Duration = Duration::from_millis(300);

/// A request that is older at the end has hung.
const HUNG: Duration = Duration::from_secs(10);

const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\n";

/// Which port of a proxy is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http,
    Https,
    Tcp,
}

/// What clients ask for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) protocol: Protocol,
    pub(crate) connections: usize,
    /// Requests on each before it is made anew.
    pub(crate) lasts: usize,
    /// Bytes of an answer.
    pub(crate) answer: usize,
    /// Bytes of a request's content.
    pub(crate) upload: usize,
    /// Whether requests and answers are frames of a web socket.
    pub(crate) is_socket: bool,
    /// So many host names are asked for in turn.
    pub(crate) hosts: usize,
    /// The `Host` field and any others, in the place of those names.
    pub(crate) fields: Option<&'static str>,
    /// With HTTP/2, the number of requests that a client sends together, as for the parts of a page. Otherwise 0.
    pub(crate) h2_streams: usize,
}

impl Row {
    pub(crate) const KEPT: Row = Row {
        name: "",
        protocol: Protocol::Http,
        connections: 64,
        lasts: usize::MAX,
        answer: 1 << 10,
        upload: 0,
        is_socket: false,
        hosts: 1,
        fields: None,
        h2_streams: 0,
    };
    pub(crate) const SOCKET: Row = Row { is_socket: true, answer: 100, ..Row::KEPT };

    fn send(&self, wire: &mut Wire, serial: usize) -> io::Result<()> {
        if self.h2_streams > 0 {
            wire.send_streams(self.h2_streams, self.answer)
        } else {
            wire.send(self.request(serial).as_bytes(), self.upload)
        }
    }

    fn request(&self, serial: usize) -> String {
        let (method, more) = match self.upload {
            _ if self.is_socket => (
                "GET",
                format!("{UPGRADE}Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"),
            ),
            0 => ("GET", String::from(if self.lasts == 1 { "Connection: close\r\n" } else { "" })),
            bytes => ("POST", format!("Content-Length: {bytes}\r\n")),
        };
        let fields = self.fields.map_or_else(|| format!("Host: r{}.example\r\n", serial % self.hosts), str::to_owned);
        format!("{method} /{} HTTP/1.1\r\n{fields}{more}\r\n", self.answer)
    }
}

/// What came of a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    pub(crate) requests: u32,
    pub(crate) cpu_micros: f64,
    pub(crate) rate: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
}

/// Have this thread, and what it starts, run on one core alone.
pub(crate) fn pin(core: usize) -> Result<()> {
    let mut cores = CpuSet::new();
    cores.set(core)?;
    sched_setaffinity(Pid::from_raw(0), &cores).context("this needs two cores")
}

const LISTENER: u64 = u64::MAX;
/// Tokens of clients are odd, those of the backend's connections even.
const CLIENT: u64 = 1;
const EDGES: EpollFlags =
    EpollFlags::EPOLLIN.union(EpollFlags::EPOLLOUT).union(EpollFlags::EPOLLRDHUP).union(EpollFlags::EPOLLET);

struct Client {
    wire: Wire,
    row: Row,
    since: Instant,
    /// Answers that it still waits for.
    left: usize,
}

pub(crate) struct Bench {
    epoll: Epoll,
    backend: TcpListener,
    served: Vec<Option<Wire>>,
    clients: Vec<Client>,
    space: Vec<u8>,
    /// How long each request took, in milliseconds, while it is counted.
    times: Vec<f64>,
    /// Whether clients keep their connections after an answer, and ask no more.
    rests: bool,
    /// Web sockets that were closed with 1012.
    pub(crate) restarts: usize,
}

impl Bench {
    pub(crate) fn new() -> Result<Bench> {
        let (epoll, backend) = (Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?, TcpListener::bind("127.0.0.1:0")?);
        backend.set_nonblocking(true)?;
        listen(&backend, Backlog::new(4096)?)?;
        epoll.add(&backend, EpollEvent::new(EpollFlags::EPOLLIN, LISTENER))?;
        let (served, clients, times) = (Vec::new(), Vec::new(), Vec::new());
        Ok(Bench { epoll, backend, served, clients, space: vec![0; 1 << 20], times, rests: false, restarts: 0 })
    }

    /// Where the backend listens.
    pub(crate) fn port(&self) -> u16 {
        self.backend.local_addr().unwrap().port()
    }

    /// Load a proxy with all these rows at once, for some time.
    pub(crate) fn run(&mut self, rows: &[Row], proxy: &Proxy, time: Duration) -> Result<Outcome> {
        (self.rests, self.clients) = (false, Vec::new());
        for row in rows.iter().flat_map(|row| std::iter::repeat_n(row, row.connections)) {
            self.clients.push(self.connect(self.clients.len(), row, proxy)?);
        }
        self.turn_for(WARM_UP, proxy)?;
        self.times.clear();
        let (begin, cpu) = (os::clock::now(), proxy.cpu_micros());
        self.turn_for(time, proxy)?;
        let (end, cpu, requests) = (os::clock::now(), proxy.cpu_micros() - cpu, u32::try_from(self.times.len())?);
        ensure!(requests > 0 && self.clients.drain(..).all(|client| end.since(client.since) < HUNG), "a request hangs");
        Ok(Outcome {
            requests,
            cpu_micros: cpu / f64::from(requests),
            rate: f64::from(requests) / end.since(begin).as_secs_f64(),
            p50_ms: quantile(&self.times, 0.5),
            p99_ms: quantile(&self.times, 0.99),
        })
    }

    /// Make the row's connections one after the other, have one request answered on each, and keep them.
    pub(crate) fn hold(&mut self, row: &Row, proxy: &Proxy) -> Result<()> {
        self.rests = true;
        for _ in 0..row.connections {
            self.times.clear();
            self.clients.push(self.connect(self.clients.len(), row, proxy)?);
            let end = os::clock::now().after(HUNG * 6);
            while self.times.is_empty() {
                ensure!(os::clock::now() < end, "a request hangs");
                self.turn(proxy)?;
            }
        }
        Ok(())
    }

    fn connect(&self, index: usize, row: &Row, proxy: &Proxy) -> Result<Client> {
        let (since, tls) =
            (os::clock::now(), (row.protocol == Protocol::Https).then(|| proxy.tls(row.h2_streams > 0)).transpose()?);
        let mut wire = Wire::new(TcpStream::connect(proxy.addr(row.protocol))?, tls)?;
        self.epoll.add(&wire.stream, EpollEvent::new(EDGES, (index as u64) << 1 | CLIENT))?;
        row.send(&mut wire, index)?;
        Ok(Client { wire, row: *row, since, left: row.lasts })
    }

    fn turn_for(&mut self, time: Duration, proxy: &Proxy) -> Result<()> {
        let end = os::clock::now().after(time);
        while os::clock::now() < end {
            self.turn(proxy)?;
        }
        Ok(())
    }

    fn turn(&mut self, proxy: &Proxy) -> Result<()> {
        let mut events = [EpollEvent::empty(); 256];
        let count = self.epoll.wait(&mut events, EpollTimeout::from(50_u8))?;
        for event in &events[..count] {
            let index = usize::try_from(event.data() >> 1)?;
            // An end that comes with the last bytes takes one more read.
            for _ in 0..=u8::from(event.events().contains(EpollFlags::EPOLLRDHUP)) {
                match event.data() {
                    LISTENER => self.accept()?,
                    token if token & CLIENT == CLIENT => self.client(index, proxy).with_context(|| proxy.who.name())?,
                    // A proxy that goes away takes its connection along.
                    _ => drop(self.served[index].take_if(|wire| serve(wire, &mut self.space).is_err())),
                }
            }
        }
        Ok(())
    }

    fn accept(&mut self) -> Result<()> {
        while let Ok((stream, _)) = self.backend.accept() {
            let index = self.served.iter().position(Option::is_none).unwrap_or(self.served.len());
            self.served.resize_with(self.served.len().max(index + 1), || None);
            self.epoll.add(&stream, EpollEvent::new(EDGES, (index as u64) << 1))?;
            self.served[index] = Some(Wire::new(stream, None)?);
        }
        Ok(())
    }

    fn client(&mut self, index: usize, proxy: &Proxy) -> Result<()> {
        let Some(Client { wire, row, since, left }) = self.clients.get_mut(index) else { return Ok(()) };
        wire.is_drained = false;
        wire.flush()?;
        loop {
            match wire.read(&mut self.space)? {
                Message::Part => return Ok(()),
                Message::End if *left == 0 => break,
                Message::Restart => {
                    self.restarts += 1;
                    break;
                }
                Message::Upgrade => {}
                whole @ (Message::Answer(bytes) | Message::LastAnswer(bytes) | Message::Frame(bytes))
                    if bytes == row.answer * row.h2_streams.max(1) =>
                {
                    let took = os::clock::now().since(*since).as_secs_f64() * 1e3;
                    self.times.extend(std::iter::repeat_n(took, row.h2_streams.max(1)));
                    *left = if whole == Message::LastAnswer(bytes) { 0 } else { *left - 1 };
                    if self.rests || whole == Message::LastAnswer(bytes) {
                        continue;
                    }
                }
                other => bail!("{other:?} in place of an answer, for {row:?}"),
            }
            *since = os::clock::now();
            match *left {
                0 => break,
                _ if row.is_socket => wire.send(&[0x82, 0x80 | u8::try_from(row.answer)?, 0, 0, 0, 0], row.answer)?,
                _ => row.send(wire, self.times.len())?,
            }
        }
        let row = *row;
        self.clients[index] = self.connect(index, &row, proxy)?;
        Ok(())
    }
}

fn serve(wire: &mut Wire, space: &mut [u8]) -> io::Result<()> {
    wire.is_drained = false;
    wire.flush()?;
    loop {
        let (head, bytes) = match wire.read(space)? {
            Message::Part => return Ok(()),
            Message::Request(bytes) => {
                let fields = "Date: Sun, 06 Nov 1994 08:49:37 GMT\r\nContent-Type: text/plain";
                (format!("HTTP/1.1 200 OK\r\n{fields}\r\nContent-Length: {bytes}\r\n\r\n").into_bytes(), bytes)
            }
            Message::Upgrade => {
                let accept = "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
                (format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}{accept}\r\n\r\n").into_bytes(), 0)
            }
            Message::Frame(bytes) => (vec![0x82, bytes.to_le_bytes()[0]], bytes),
            _ => return Err(io::ErrorKind::UnexpectedEof.into()),
        };
        wire.send(&head, bytes)?;
    }
}
