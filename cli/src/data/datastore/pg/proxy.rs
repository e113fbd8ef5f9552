//! `pg proxy`: forwards a local port to the primary, with one tunnel through the API for each connection.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};

use anyhow::{Context as _, Result};
use api::controller::DATASTORE_CONNECT;
use api::host::BYTES;
use os::stream::LocalStream;
use rpc::Client;
use types::ApiError;

use super::{Chosen, path};
use crate::support::term::{self, Format};

fn tunnel(controller: &Client, resource: &[&str]) -> Result<(LocalStream, Vec<u8>)> {
    Ok(controller.upgrade(&DATASTORE_CONNECT, resource, &[], BYTES, &())?)
}

/// The URL with another host and port.
fn local_url(url: &str, address: SocketAddr) -> Option<String> {
    let (login, rest) = url.rsplit_once('@')?;
    Some(format!("{login}@{address}/{}", rest.split_once('/')?.1))
}

fn forward(controller: &Client, resource: &[&str], client: &TcpStream) -> Result<()> {
    let (server, early) = tunnel(controller, resource)?;
    client.set_nodelay(true)?;
    (&*client).write_all(&early)?;
    std::thread::scope(|scope| {
        // Either side may close without notice, and the other finds out from its own connection.
        os::thread::scoped(scope, "proxy-in", || {
            let _ = io::copy(&mut &*client, &mut &server);
            let _ = server.shutdown(Shutdown::Both);
        })?;
        let _ = io::copy(&mut &server, &mut &*client);
        let _ = client.shutdown(Shutdown::Both);
        Ok(())
    })
}

/// Run until the process is interrupted.
pub(super) fn run(chosen: &Chosen<'_>, port: u16) -> Result<()> {
    let resource = path(&chosen.resource);
    // A missing permission or primary is reported here, not as a closed connection in another program.
    drop(tunnel(&chosen.controller, &resource)?);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|error| {
        ApiError::invalid("--port", &format!("{port} cannot be used: {error}"))
            .hint("choose another; 0 picks a free one")
    })?;
    let address = listener.local_addr().context("read the local address")?;
    let urls = chosen.resource.env.iter().filter(|(name, _)| name.ends_with("_URL"));
    let url = urls.min_by_key(|(name, _)| name.len()).and_then(|(_, url)| local_url(url, address));
    match chosen.context.format {
        Format::Json => term::json(&serde_json::json!({ "address": address, "url": url }))?,
        _ => term::out(&url.unwrap_or_else(|| address.to_string())),
    }
    term::note(&format!("forwarding {address} to the primary; press Ctrl-C to stop"));
    let controller = &chosen.controller;
    std::thread::scope(|scope| {
        loop {
            let (client, _) = listener.accept().context("accept a connection")?;
            os::thread::scoped(scope, "proxy", move || {
                if let Err(error) = forward(controller, &resource, &client) {
                    term::note(&format!("a connection was not forwarded: {error:#}"));
                }
            })?;
        }
    })
}
