//! The client's side of an SMTP submission (RFC 5321), with STARTTLS (RFC 3207) and AUTH PLAIN or LOGIN (RFC 4954).
//!
//! The connection is a parameter, so tests replace it with a script.

use api::alerts::{DestinationRecord, MailSecurity};
use data_encoding::BASE64;

use super::message::line;
use super::outbox::Outcome;

/// The size of a reply with all its lines. Real ones have a few hundred bytes.
const REPLY_BYTES_MAX: usize = 16 << 10;
/// The part of a reply that an error repeats.
const QUOTE_BYTES_MAX: usize = 200;
/// A longer command is not allowed, so longer credentials follow `AUTH PLAIN` on a line of their own (RFC 4954, 4).
const COMMAND_BYTES_MAX: usize = 510;

/// A connection to the server. Errors are messages for the user.
pub(crate) trait Wire {
    fn send(&mut self, bytes: &[u8]) -> Result<(), String>;
    /// Receive some bytes; 0 at the end of the stream.
    fn receive(&mut self, into: &mut [u8]) -> Result<usize, String>;
    fn start_tls(&mut self) -> Result<(), String>;
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reply {
    pub(super) code: u16,
    pub(super) lines: Vec<String>,
}

/// The first reply in `input` and its length; `None` if it is incomplete.
pub(super) fn parse(input: &[u8]) -> Result<Option<(Reply, usize)>, &'static str> {
    let mut lines = Vec::new();
    let mut length = 0;
    for raw in input.split_inclusive(|byte| *byte == b'\n').filter(|raw| raw.ends_with(b"\n")) {
        length += raw.len();
        let (code, is_last, text) = match raw.trim_ascii_end() {
            [a @ b'2'..=b'5', b @ b'0'..=b'9', c @ b'0'..=b'9', rest @ ..]
                if matches!(rest, [] | [b' ' | b'-', ..]) =>
            {
                let code = [a, b, c].into_iter().fold(0, |code, digit| code * 10 + u16::from(digit - b'0'));
                (code, !rest.starts_with(b"-"), rest.get(1..).unwrap_or_default())
            }
            _ => return Err("the server's reply is not SMTP"),
        };
        lines.push(String::from_utf8_lossy(text).into_owned());
        if is_last {
            return Ok(Some((Reply { code, lines }, length)));
        }
    }
    if input.len() > REPLY_BYTES_MAX { Err("the server's reply is too long") } else { Ok(None) }
}

impl Reply {
    /// The parameters of an extension in a reply to EHLO, in upper case.
    fn extension(&self, name: &str) -> Option<Vec<String>> {
        self.lines.iter().skip(1).find_map(|line| {
            let mut words = line.split([' ', '=']).map(str::to_ascii_uppercase);
            (words.next()? == name).then(|| words.collect())
        })
    }
}

struct Session<'a> {
    wire: &'a mut dyn Wire,
    destination: &'a DestinationRecord,
    input: Vec<u8>,
    /// The password in every form that was sent. A server may repeat it in a reply.
    secrets: Vec<String>,
}

/// Submit a message over a new connection, for a destination whose secrets are open. `client` is the name for EHLO.
pub(crate) fn submit(
    wire: &mut dyn Wire,
    destination: &DestinationRecord,
    security: MailSecurity,
    client: &str,
    message: &str,
) -> Outcome {
    let mut session = Session { wire, destination, input: Vec::new(), secrets: Vec::new() };
    let outcome = session.open(security, client).and_then(|()| session.transfer(message));
    let _ = session.wire.send(b"QUIT\r\n");
    outcome.unwrap_or_else(|error| Outcome::failed(format!("{}: {error}", destination.address)))
}

impl Session<'_> {
    fn reply(&mut self) -> Result<Reply, String> {
        loop {
            if let Some((reply, length)) = parse(&self.input)? {
                self.input.drain(..length);
                return Ok(reply);
            }
            let mut buffer = [0; 1024];
            match self.wire.receive(&mut buffer)? {
                0 => return Err("the server closed the connection".to_owned()),
                count => self.input.extend_from_slice(&buffer[..count]),
            }
        }
    }

    fn exchange(&mut self, command: &str) -> Result<Reply, String> {
        self.wire.send(format!("{command}\r\n").as_bytes())?;
        self.reply()
    }

    fn refusal(&self, subject: &str, reply: &Reply) -> String {
        let text = self.secrets.iter().fold(reply.lines.join(" "), |text, secret| text.replace(secret, "[hidden]"));
        format!("the server refused {subject}: {} {}", reply.code, line(&text, QUOTE_BYTES_MAX))
    }

    /// Send a command whose reply must have the first digit `class`.
    fn expect(&mut self, command: &str, class: u16, subject: &str) -> Result<Reply, String> {
        let reply = self.exchange(command)?;
        if reply.code / 100 == class { Ok(reply) } else { Err(self.refusal(subject, &reply)) }
    }

    fn open(&mut self, security: MailSecurity, client: &str) -> Result<(), String> {
        if security == MailSecurity::Tls {
            self.wire.start_tls()?;
        }
        let greeting =
            self.reply().map_err(|error| format!("no greeting ({error}); a port with TLS needs smtps://"))?;
        if greeting.code != 220 {
            return Err(self.refusal("the connection", &greeting));
        }
        let hello = format!("EHLO {client}");
        let mut extensions = self.expect(&hello, 2, "EHLO")?;
        if security == MailSecurity::StartTls {
            if extensions.extension("STARTTLS").is_none() {
                return Err("the server does not offer STARTTLS; smtp+plain:// sends without encryption".to_owned());
            }
            self.expect("STARTTLS", 2, "STARTTLS")?;
            // These bytes were not encrypted, and would be taken for replies that were.
            if !self.input.is_empty() {
                return Err("the server sent data before the TLS handshake".to_owned());
            }
            self.wire.start_tls()?;
            extensions = self.expect(&hello, 2, "EHLO")?;
        }
        if security == MailSecurity::Plain || self.destination.password.0.is_empty() {
            return Ok(());
        }
        self.log_in(&extensions.extension("AUTH").unwrap_or_default())
    }

    fn log_in(&mut self, mechanisms: &[String]) -> Result<(), String> {
        const LOGIN: &str = "the login";
        let name = self.destination.settings.username.clone();
        let password = self.destination.password.0.clone();
        let both = BASE64.encode(format!("\0{name}\0{password}").as_bytes());
        let alone = BASE64.encode(password.as_bytes());
        self.secrets = vec![both.clone(), alone.clone(), password];
        if mechanisms.iter().any(|one| one == "PLAIN") {
            let mut command = format!("AUTH PLAIN {both}");
            if command.len() > COMMAND_BYTES_MAX {
                self.expect("AUTH PLAIN", 3, LOGIN)?;
                command = both;
            }
            self.expect(&command, 2, LOGIN)?;
        } else if mechanisms.iter().any(|one| one == "LOGIN") {
            self.expect("AUTH LOGIN", 3, LOGIN)?;
            self.expect(&BASE64.encode(name.as_bytes()), 3, LOGIN)?;
            self.expect(&alone, 2, LOGIN)?;
        } else {
            return Err("the server offers neither AUTH PLAIN nor AUTH LOGIN".to_owned());
        }
        Ok(())
    }

    /// A recipient that is refused permanently does not keep the message from the others. A temporary refusal delays it for all, since
    /// a retry could not leave out those who have it.
    fn transfer(&mut self, message: &str) -> Result<Outcome, String> {
        let destination = self.destination;
        self.expect(&format!("MAIL FROM:<{}>", destination.settings.from), 2, "the sender")?;
        let mut refusals = Vec::new();
        for recipient in &destination.settings.to {
            let reply = self.exchange(&format!("RCPT TO:<{recipient}>"))?;
            match reply.code / 100 {
                2 => {}
                5 => refusals.push(self.refusal(recipient, &reply)),
                _ => return Err(self.refusal(recipient, &reply)),
            }
        }
        if refusals.len() == destination.settings.to.len() {
            return Err(refusals.into_iter().next().unwrap_or_default());
        }
        self.expect("DATA", 3, "the message")?;
        let reply = self.exchange(&stuffed(message))?;
        let with_address = |error: &str| format!("{}: {error}", destination.address);
        match (reply.code / 100, refusals.first()) {
            (2, None) => Ok(Outcome::Delivered),
            (2, Some(refusal)) => Ok(Outcome::Partial { error: with_address(refusal) }),
            (5, _) => Ok(Outcome::Rejected { error: with_address(&self.refusal("the message", &reply)) }),
            _ => Err(self.refusal("the message", &reply)),
        }
    }
}

/// The message with its leading dots doubled, and the final dot (RFC 5321, 4.5.2).
fn stuffed(message: &str) -> String {
    let mut out = String::with_capacity(message.len() + 8);
    for line in message.lines() {
        out.extend([if line.starts_with('.') { "." } else { "" }, line, "\r\n"]);
    }
    out + "."
}
