//! The store's socket in front of an external etcd cluster. Its clients see the API and the permissions of the built-in store.
//!
//! ```text
//! client -> connection -> request: permissions, prefix -> members: the one that answers -> etcd
//! ```
//!
//! Each connection has a thread. A request of a restricted client is parsed, checked and serialised again, so etcd never reads
//! that client's own bytes. A request is sent again only if it has had no effect, or can have none. `monitor` chooses the member
//! and compacts the history, and [`Etcd::check`] tests a cluster's limits before it is used.

mod check;
mod connection;
mod keys;
mod members;
mod monitor;
mod request;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use os::signal::Shutdown;
use os::socket::SocketName;
use rpc::remote::{Remote, RemoteError};
use rpc_server::accept::{Connections, Limit};

pub use self::check::{CheckError, Findings, Limitation};
use self::keys::Prefix;
use self::members::Members;
use crate::ClientAuthorizer;
use crate::limits::CLIENTS_MAX;

/// The start of the URL of an external store.
const SCHEME: &str = "etcd+";

/// Every key of a request grows by the prefix, and the request must still fit etcd's limit.
const PREFIX_BYTES_MAX: usize = 64;

/// The parameters of the URL that name files.
const FILES: [&str; 4] = ["ca", "cert", "key", "login"];

/// An external etcd cluster.
#[derive(Clone, Debug)]
pub struct Etcd {
    url: String,
    remote: Remote,
    prefix: Prefix,
    compacts: bool,
}

/// An invalid URL of an external store.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    /// It names no etcd.
    #[error("store {0:?} is not valid: write it as {SCHEME}http://HOST:PORT,HOST:PORT")]
    Scheme(String),
    /// The prefix is not valid.
    #[error(
        "prefix {0:?} is not valid: write it as /NAME, with at most {PREFIX_BYTES_MAX} letters, digits, -, _ and ."
    )]
    Prefix(String),
    /// The setting for compaction is not valid.
    #[error("compact must be true or false, not {0:?}")]
    Compact(String),
    /// The addresses or the files are not valid.
    #[error(transparent)]
    Remote(#[from] RemoteError),
}

/// A URL without its query, and the parameters.
fn split(url: &str) -> (&str, Vec<(&str, &str)>) {
    let (base, query) = url.split_once('?').unwrap_or((url, ""));
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    (base, pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect())
}

fn join<'a>(base: &str, parameters: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let query = Vec::from_iter(parameters.into_iter().map(|(name, value)| format!("{name}={value}"))).join("&");
    if query.is_empty() { base.to_owned() } else { format!("{base}?{query}") }
}

/// The key prefix of a URL, with its final slash; empty if it has none.
///
/// # Errors
/// If it is not valid.
pub fn prefix_of(url: &str) -> Result<String, UrlError> {
    let Some((_, text)) = split(url).1.into_iter().rfind(|(name, _)| *name == "prefix") else {
        return Ok(String::new());
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let name = text.trim_end_matches('/');
    // No key of a cluster without a prefix begins with a slash. With a second one, a prefix could lie within another.
    if !name.starts_with('/') || name.len() >= PREFIX_BYTES_MAX || !name.bytes().skip(1).all(is_allowed) {
        return Err(UrlError::Prefix(text.to_owned()));
    }
    Ok(format!("{name}/"))
}

/// The same URL with its files in `dir`, each under the name of its parameter.
#[must_use]
pub fn with_files_in(url: &str, dir: &Path) -> String {
    let (base, parameters) = split(url);
    let value =
        |name, old: &str| if FILES.contains(&name) { dir.join(name).display().to_string() } else { old.to_owned() };
    join(base, parameters.into_iter().map(|(name, old)| (name, value(name, old))))
}

impl Etcd {
    /// Parse `etcd+http://HOST:PORT,...?prefix=/NAME&compact=false`, with the other parameters of a [`Remote`].
    ///
    /// # Errors
    /// See [`UrlError`].
    pub fn parse(url: &str) -> Result<Etcd, UrlError> {
        let (base, parameters) = split(url.strip_prefix(SCHEME).ok_or_else(|| UrlError::Scheme(url.to_owned()))?);
        let (mut compacts, mut others) = (true, Vec::new());
        for (name, value) in parameters {
            match name {
                "compact" => compacts = value.parse().map_err(|_| UrlError::Compact(value.to_owned()))?,
                "prefix" => {}
                _ => others.push((name, value.to_owned())),
            }
        }
        let (prefix, remote) = (Prefix::new(prefix_of(url)?), Remote::parse(&join(base, others))?);
        Ok(Etcd { url: url.to_owned(), remote, prefix, compacts })
    }

    /// Its members, with the credentials for them.
    #[must_use]
    pub fn remote(&self) -> &Remote {
        &self.remote
    }

    /// The prefix of all keys; empty if there is none.
    #[must_use]
    pub fn prefix(&self) -> &str {
        self.prefix.as_str()
    }

    /// Whether hosts discard old revisions, which they can only do for all users of the cluster.
    #[must_use]
    pub fn compacts(&self) -> bool {
        self.compacts
    }

    /// The files that the URL names, by their parameters.
    #[must_use]
    pub fn files(&self) -> Vec<(&str, PathBuf)> {
        let named = split(&self.url).1.into_iter().filter(|(name, _)| FILES.contains(name));
        named.map(|(name, path)| (name, PathBuf::from(path))).collect()
    }

    /// Whether hosts prove who they are, with a password or a certificate.
    #[must_use]
    pub fn has_credentials(&self) -> bool {
        self.files().iter().any(|(name, _)| ["login", "cert"].contains(name))
    }

    /// Serve clients on `socket` until `shutdown`. Returns the socket's name.
    ///
    /// # Errors
    /// If the socket or a thread cannot be created.
    pub fn serve(&self, socket: &Path, authorizer: ClientAuthorizer, shutdown: &Shutdown) -> io::Result<SocketName> {
        let (listener, name) = os::socket::listen(socket)?;
        listener.set_nonblocking(true)?;
        let members = Arc::new(Members::new(&self.remote));
        monitor::start(&members, self.compacts, shutdown)?;
        let (prefix, shutdown) = (self.prefix.clone(), shutdown.clone());
        os::thread::spawn("store-proxy", move || {
            Connections::new("store-conn", Limit::Close(CLIENTS_MAX)).accept(&listener, &shutdown, |client| {
                let permissions = authorizer.permissions(os::socket::peer_pid(&client));
                let (members, prefix) = (Arc::clone(&members), prefix.clone());
                Some(move || connection::serve(&client, permissions, &prefix, &members))
            });
        })?;
        Ok(name)
    }
}

#[cfg(test)]
mod tests;
