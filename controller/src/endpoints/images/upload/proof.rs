//! Checks that an upload has the content of its digest, which proves that the caller has it.

use std::io::{self, Read};

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use types::{ApiError, Code, Digest};

/// A reader that computes the digest of its content. The blob store cannot, since it skips blobs that it already has.
pub(super) struct Hashed<R> {
    content: R,
    hash: Sha256,
}

impl<R: Read> Hashed<R> {
    pub(super) fn new(content: R) -> Hashed<R> {
        Hashed { content, hash: Sha256::new() }
    }

    /// Read the rest, and refuse content that has another digest.
    pub(super) fn check(mut self, layer: &Digest) -> Result<(), ApiError> {
        io::copy(&mut self, &mut io::sink())
            .map_err(|error| ApiError::new(Code::Syntax, format!("read layer {}: {error}", layer.short())))?;
        match HEXLOWER.encode(&self.hash.finalize()) == layer.as_str() {
            true => Ok(()),
            false => Err(other_content()),
        }
    }
}

pub(super) fn other_content() -> ApiError {
    ApiError::invalid("layer", "is not the SHA-256 of the content that was sent")
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(out)?;
        self.hash.update(&out[..count]);
        Ok(count)
    }
}
