//! Downloads the URL of an `ADD`.

use std::fs::{self, File};
use std::io::{Read, Write};

use data_encoding::HEXLOWER;
use outbound::{Client, Options, ProxySettings, Trust, redirect_target};
use sha2::{Digest as _, Sha256};
use types::app::Map;

use crate::limits::REDIRECTS_MAX;
use crate::request::HOST_CA_BUNDLE;

/// Writes the content of `url` to `file`, and returns its SHA-256 in hexadecimal.
pub(super) fn download(url: &str, host_env: &Map, mut file: &File) -> Result<String, String> {
    let failed = |cause: String| format!("download {}: {cause}", without_login(url));
    let trust = Trust::Only(fs::read(HOST_CA_BUNDLE).unwrap_or_default());
    let proxy = ProxySettings::read(|name| host_env.get(name).cloned());
    let client = Client::new(Options { trust, proxy, ..Options::default() });
    let client = client.map_err(|error| failed(os::text::chain(&error)))?;
    let mut next = url.to_owned();
    for _ in 0..REDIRECTS_MAX {
        let mut response = client.send("GET", &next, &[], &[]).map_err(|error| failed(os::text::chain(&error)))?;
        match (response.status, response.header("location")) {
            (301..=303 | 307 | 308, Some(location)) => {
                next = redirect_target(&next, location)
                    .ok_or_else(|| failed("the server redirects to an invalid URL".into()))?;
                continue;
            }
            (200..=299, _) => {}
            (status, _) => return Err(failed(format!("the server responded with status {status}"))),
        }
        let mut hash = Sha256::new();
        let mut buffer = vec![0; 128 << 10];
        loop {
            match response.read(&mut buffer).map_err(|error| failed(error.to_string()))? {
                0 => return Ok(HEXLOWER.encode(&hash.finalize())),
                count => {
                    hash.update(&buffer[..count]);
                    file.write_all(&buffer[..count]).map_err(|error| failed(error.to_string()))?;
                }
            }
        }
    }
    Err(failed(format!("there are more than {REDIRECTS_MAX} redirects")))
}

/// The name of a download in a directory: the last part of its URL's path.
pub(super) fn file_name(url: &str) -> String {
    let path = url.split(['?', '#']).next().unwrap_or(url);
    let name = path.split('/').skip(3).filter(|part| !matches!(*part, "" | "." | "..")).last();
    name.unwrap_or("__unnamed__").to_owned()
}

fn without_login(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    format!("{scheme}://{}{path}", authority.rsplit('@').next().unwrap_or(authority))
}
