//! A session, through a `psql` that stays running. It brings TLS and every method of authentication.
//!
//! The first error ends the program, and so rolls its transaction back.

use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::path::PathBuf;
use std::process::{ChildStdin, ChildStdout, Command};

use api::move_in::DatabaseUrl;
use serde::de::DeserializeOwned;
use types::app::Map;

use crate::move_in::program::{Program, as_unreachable};
use crate::move_in::{Context, Result, TaskError};

/// Both servers write and read every value alike, whatever their defaults, and neither ends a long statement.
const SETTINGS: &str = include_str!("session.sql");

const BUFFER_BYTES: usize = 1 << 16;

/// The directory of the newest client programs.
pub(super) fn programs() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = versions.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()).max();
    format!("/usr/lib/postgresql/{}/bin", newest.unwrap_or_default()).into()
}

/// A client program that connects to a server.
pub(super) fn client(context: &Context, program: &str, url: &DatabaseUrl) -> Command {
    let mut command = Command::new(programs().join(program));
    let mode = url.options.get("sslmode").map_or("prefer", |mode| if mode == "no-verify" { "require" } else { mode });
    command.env("PGHOST", &url.host).env("PGPORT", url.port.to_string()).env("PGDATABASE", &url.database);
    command.env("PGUSER", &url.user).env("PGPASSWORD", &url.password).env("PGSSLMODE", mode);
    command.env("PGCLIENTENCODING", "UTF8").env("PGAPPNAME", types::move_in::slot_name(&context.order.operation));
    for (option, variable) in [("channel_binding", "PGCHANNELBINDING"), ("options", "PGOPTIONS")] {
        command.envs(url.options.get(option).map(|value| (variable, value)));
    }
    if mode.starts_with("verify") {
        command.env("PGSSLROOTCERT", "/etc/ssl/certs/ca-certificates.crt");
    }
    // A server that has vanished is noticed within about 20 seconds.
    let timeouts = "connect_timeout=10 keepalives_idle=5 keepalives_interval=3 keepalives_count=5 gssencmode=disable";
    command.args(["--no-password", "--dbname", timeouts]);
    command
}

pub(super) struct Psql {
    subject: &'static str,
    program: Program,
    input: BufWriter<ChildStdin>,
    output: BufReader<ChildStdout>,
    /// The line that ends a response.
    mark: String,
}

/// A field of the text format of `COPY`. Null is empty.
fn unescaped(field: &str) -> String {
    let (mut text, mut characters) = (String::with_capacity(field.len()), field.chars());
    while let Some(character) = characters.next() {
        if character != '\\' {
            text.push(character);
            continue;
        }
        match characters.next() {
            Some('b') => text.push('\u{8}'),
            Some('f') => text.push('\u{c}'),
            Some('n') => text.push('\n'),
            Some('r') => text.push('\r'),
            Some('t') => text.push('\t'),
            Some('v') => text.push('\u{b}'),
            Some('N') | None => {}
            Some(other) => text.push(other),
        }
    }
    text
}

impl Psql {
    fn open(context: &Context, subject: &'static str, url: &DatabaseUrl) -> Result<Psql> {
        let mut command = client(context, "psql", url);
        // The details of an error quote rows.
        command.args(["-XqAt", "--set=ON_ERROR_STOP=1", "--set=VERBOSITY=terse", "--file=-"]);
        let (program, input, output) = Program::start(subject, &mut command)?;
        let (input, output) =
            (BufWriter::with_capacity(BUFFER_BYTES, input), BufReader::with_capacity(BUFFER_BYTES, output));
        let mut session = Psql { subject, program, input, output, mark: format!("{}\n", os::entropy::uuid()) };
        session.run(SETTINGS).map_err(as_unreachable)?;
        Ok(session)
    }

    /// A session that fails instead of seeing only some rows.
    pub(super) fn source(context: &Context) -> Result<Psql> {
        let mut session = Psql::open(context, "the source", &context.source()?)?;
        let app_user = pg_appliance_core::move_in::literal(&context.order.app_user);
        session.run(&format!("set search_path = ''; set slipway.app_user = {app_user};"))?;
        Ok(session)
    }

    /// A session that fires no triggers and checks no foreign keys: the source has done both.
    pub(super) fn target(context: &Context) -> Result<Psql> {
        let mut session = Psql::open(context, "the new database", &context.target()?)?;
        // `pg info` warns of every SET of synchronous_commit, because the statistics do not have its value.
        session.run("set session_replication_role = replica;")?;
        session.value("select set_config('synchronous_commit', 'on', false)")?;
        Ok(session)
    }

    /// Send statements that return little, without waiting for them.
    pub(super) fn send(&mut self, sql: &str) -> Result<()> {
        self.write(sql.as_bytes())?;
        self.write(b"\n")
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.input.write_all(bytes).map_err(|_| self.program.failure())
    }

    /// Send the end of a request.
    fn flush(&mut self) -> Result<()> {
        self.write(format!("\\echo {}", self.mark).as_bytes())?;
        self.input.flush().map_err(|_| self.program.failure())
    }

    /// The next line of a response, unless it has ended.
    fn line(&mut self) -> Result<Option<String>> {
        let mut line = Vec::new();
        if self.output.read_until(b'\n', &mut line).is_err() || line.last() != Some(&b'\n') {
            return Err(self.program.failure());
        }
        if line == self.mark.as_bytes() {
            return Ok(None);
        }
        line.pop();
        let invalid = |_| TaskError::Refused(format!("{} has text that is not valid in its encoding", self.subject));
        String::from_utf8(line).map(Some).map_err(invalid)
    }

    /// Run statements, and wait for them and for all that were sent before.
    pub(super) fn run(&mut self, sql: &str) -> Result<()> {
        self.send(&format!("\\o /dev/null\n{sql}\n\\o"))?;
        self.flush()?;
        while self.line()?.is_some() {}
        Ok(())
    }

    /// Run one statement that may fail. Returns the code and the message of its error.
    pub(super) fn attempt(&mut self, sql: &str) -> Result<Option<(String, String)>> {
        self.run(&format!("\\set ON_ERROR_STOP 0\n{sql}\n\\set ON_ERROR_STOP 1\n\\set state :SQLSTATE"))?;
        self.send("\\echo :state :LAST_ERROR_MESSAGE")?;
        self.flush()?;
        let first = self.line()?.unwrap_or_default();
        while self.line()?.is_some() {}
        let (code, message) = first.split_once(' ').unwrap_or((&first, ""));
        Ok(if code == "00000" { None } else { Some((code.to_owned(), message.to_owned())) })
    }

    /// Start a query, whose rows [`Psql::row`] returns.
    pub(super) fn ask(&mut self, query: &str) -> Result<()> {
        self.send(&format!("copy ({query}) to stdout;"))?;
        self.flush()
    }

    pub(super) fn row(&mut self) -> Result<Option<Vec<String>>> {
        Ok(self.line()?.map(|line| line.split('\t').map(unescaped).collect()))
    }

    /// The remaining rows of the query that was started.
    pub(super) fn answer(&mut self) -> Result<Vec<Vec<String>>> {
        std::iter::from_fn(|| self.row().transpose()).collect()
    }

    pub(super) fn rows(&mut self, query: &str) -> Result<Vec<Vec<String>>> {
        self.ask(query)?;
        self.answer()
    }

    /// The second value of each row by its first. A later row replaces an earlier one.
    pub(super) fn pairs(&mut self, query: &str) -> Result<Map> {
        let mut pairs = Map::new();
        for row in self.rows(query)? {
            if let Ok([name, value]) = <[String; 2]>::try_from(row) {
                pairs.insert(name, value);
            }
        }
        Ok(pairs)
    }

    /// The first value of a query, or nothing.
    pub(super) fn value(&mut self, query: &str) -> Result<String> {
        Ok(self.rows(query)?.into_iter().flatten().next().unwrap_or_default())
    }

    pub(super) fn parsed<T>(&mut self, query: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T> {
        let text = self.value(query)?;
        parse(&text).ok_or_else(|| TaskError::Failed(format!("{} has returned an unexpected value", self.subject)))
    }

    pub(super) fn json<T: DeserializeOwned>(&mut self, query: &str) -> Result<T> {
        self.parsed(query, |text| serde_json::from_slice(text.as_bytes()).ok())
    }

    /// Copy the rows of `from` here into `into` at `target`, which is in a transaction. `count` gets the bytes so far.
    pub(super) fn pump(&mut self, from: &str, target: &mut Psql, into: &str, count: &mut dyn FnMut(u64)) -> Result<()> {
        target.send(&format!("copy {into} from stdin;"))?;
        self.send(&format!("copy {from} to stdout;"))?;
        self.flush()?;
        // The last bytes are held back, because they may be the mark.
        let (mut held, mut total) = (Vec::new(), 0);
        while !held.ends_with(self.mark.as_bytes()) {
            let passed = held.len().saturating_sub(self.mark.len());
            target.write(&held[..passed])?;
            held.drain(..passed);
            total += passed as u64;
            count(total);
            let read = match self.output.fill_buf() {
                Ok([]) | Err(_) => return Err(self.program.failure()),
                Ok(bytes) => {
                    held.extend_from_slice(bytes);
                    bytes.len()
                }
            };
            self.output.consume(read);
        }
        target.write(&held[..held.len() - self.mark.len()])?;
        target.send("\\.")
    }
}
