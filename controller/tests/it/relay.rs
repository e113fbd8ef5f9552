//! A relay in front of the store, which stops a controller's process at a chosen write, and counts what it reads.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use api::releases::{CONTROLLER_FORMATS, RELEASE_FORMAT};
use serde_json::Value;

use crate::world::World;

/// A request that changes rows.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) path: String,
    pub(crate) body: Vec<u8>,
    pub(crate) keys: Vec<String>,
    /// Whether it depends on the row of the election.
    pub(crate) is_fenced: bool,
}

#[derive(Default)]
pub(crate) struct State {
    /// Writes pass uncounted up to the first one below this prefix.
    pub(crate) until: Option<&'static str>,
    /// The number of writes that pass before one is caught.
    pub(crate) passing: Option<usize>,
    pub(crate) caught: Option<Write>,
    /// The keys of the writes without a fence.
    pub(crate) unfenced: Vec<String>,
    /// The size of the responses that controllers got, other than those of watches.
    pub(crate) read_bytes: usize,
    /// The process whose write was caught. The store hears nothing more from it.
    stopped: Option<i32>,
    is_closed: bool,
}

pub(crate) struct Relay {
    state: Arc<Mutex<State>>,
    front: PathBuf,
}

fn key(text: &Value) -> Option<String> {
    String::from_utf8(data_encoding::BASE64.decode(text.as_str()?.as_bytes()).ok()?).ok()
}

impl Write {
    /// The election's own writes do not count.
    fn parse(path: &str, body: &[u8]) -> Option<Write> {
        let json: Value = serde_json::from_slice(body).ok()?;
        let list = |name: &str| json[name].as_array().into_iter().flatten();
        let keys = match path {
            "/v3/kv/put" | "/v3/kv/deleterange" => Vec::from_iter(key(&json["key"])),
            "/v3/kv/txn" => {
                let written = |op: &Value| key(&op["request_put"]["key"]).or(key(&op["request_delete_range"]["key"]));
                list("success").filter_map(written).collect()
            }
            _ => return None,
        };
        let election = api::cell::LEADERS.key(&["deployer"]);
        // The migration's writes belong to no operation, and the mark alone is only a barrier for reads.
        let is_aside = |key: &String| {
            [RELEASE_FORMAT.prefix(), CONTROLLER_FORMATS.prefix(), api::cell::MARK.prefix()]
                .iter()
                .any(|table| key.starts_with(table))
        };
        let is_fenced = list("compare").any(|guard| key(&guard["key"]).as_ref() == Some(&election));
        (!keys.is_empty() && !keys.contains(&election) && !keys.iter().all(is_aside)).then(|| Write {
            path: path.into(),
            body: body.into(),
            keys,
            is_fenced,
        })
    }
}

impl State {
    /// Returns whether a request reaches the store.
    fn admit(&mut self, pid: i32, write: Option<Write>) -> bool {
        let Some(write) = write.filter(|_| self.stopped != Some(pid)) else { return self.stopped != Some(pid) };
        self.unfenced.extend(write.keys.iter().filter(|_| !write.is_fenced).cloned());
        self.until.take_if(|prefix| write.keys.iter().any(|key| key.starts_with(*prefix)));
        let Some(passing) = self.passing.filter(|_| self.until.is_none()) else { return true };
        self.passing = passing.checked_sub(1);
        if passing == 0 {
            (self.caught, self.stopped) = (Some(write), Some(pid));
        }
        passing > 0
    }
}

impl Relay {
    /// Take the place of the world's store. Requests of this process pass unread.
    pub(crate) fn start(world: &World) -> Relay {
        let front = api::paths::store_socket(world.dir.path());
        let (back, new) = (world.dir.path().join("direct.sock"), world.dir.path().join("relay.sock"));
        let listener = UnixListener::bind(&new).unwrap();
        std::fs::hard_link(&front, &back).unwrap();
        std::fs::rename(new, &front).unwrap();
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let accept = move || {
            for client in listener.incoming().flatten().take_while(|_| !shared.lock().unwrap().is_closed) {
                let (store, state) = (UnixStream::connect(&back).unwrap(), Arc::clone(&shared));
                let (responses, out) = (store.try_clone().unwrap(), client.try_clone().unwrap());
                let is_counted = Arc::new(AtomicBool::new(false));
                let (counts, counter) = (Arc::clone(&is_counted), Arc::clone(&shared));
                let respond = move || respond(&responses, &out, &counts, &counter).and(out.shutdown(Shutdown::Both));
                os::thread::spawn("responses", respond).unwrap();
                os::thread::spawn("requests", move || {
                    pass(&client, &store, &state, &is_counted).and(store.shutdown(Shutdown::Both))
                })
                .unwrap();
            }
        };
        os::thread::spawn("relay", accept).unwrap();
        Relay { state, front }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state().is_closed = true;
        drop(UnixStream::connect(&self.front));
    }
}

fn respond(
    mut store: &UnixStream,
    mut client: &UnixStream,
    is_counted: &AtomicBool,
    state: &Mutex<State>,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    while let bytes @ 1.. = store.read(&mut buffer)? {
        state.lock().unwrap().read_bytes += if is_counted.load(Ordering::SeqCst) { bytes } else { 0 };
        client.write_all(&buffer[..bytes])?;
    }
    Ok(())
}

fn pass(client: &UnixStream, mut store: &UnixStream, state: &Mutex<State>, is_counted: &AtomicBool) -> io::Result<()> {
    let pid = os::socket::peer_pid(client).unwrap();
    let mut input = BufReader::new(client);
    if pid.cast_unsigned() == std::process::id() {
        return io::copy(&mut input, &mut store).map(drop);
    }
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if input.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.to_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        input.read_exact(&mut body)?;
        let path = head.split(' ').nth(1).unwrap();
        is_counted.store(path.starts_with("/v3/kv/"), Ordering::SeqCst);
        let write = Write::parse(path, &body);
        if state.lock().unwrap().admit(pid, write) {
            store.write_all(&[head.as_bytes(), &body].concat())?;
        }
    }
}
