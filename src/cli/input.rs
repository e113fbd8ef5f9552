//! Reads the files and the standard input that a command is given, within a size limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use types::text::{self, LineError};
use types::{ApiError, Fault};

/// More than any setting, key or list of variables has. A wrong path such as `/dev/zero` must not fill the memory.
const INPUT_BYTES_MAX: u64 = 4 << 20;

/// The path that stands for standard input.
pub(super) const STDIN: &str = "-";

/// The name of a path in messages.
pub(super) fn name(path: &Path) -> String {
    if path == STDIN { "standard input".to_owned() } else { path.display().to_string() }
}

/// All bytes of a file, or of standard input for [`STDIN`].
pub(super) fn bytes(path: &Path) -> Result<Vec<u8>, ApiError> {
    let read = if path == STDIN { bounded(io::stdin().lock()) } else { File::open(path).and_then(bounded) };
    read.map_err(|error| Fault::Validation.error(format!("read {}: {error}", name(path))))
}

/// All bytes of a reader, unless they are too many.
pub(super) fn bounded(reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if reader.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > INPUT_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} MiB", INPUT_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

/// A text file in its clean form.
pub(super) fn text(path: &Path) -> Result<String, ApiError> {
    text::decode(&bytes(path)?).map_err(|error| at_line(path, &error))
}

/// One value, such as a password, from standard input.
pub(super) fn value() -> Result<String, ApiError> {
    text::decode_value(&bytes(STDIN.as_ref())?).map_err(|error| at_line(STDIN.as_ref(), &error))
}

/// The refusal of a line of a file.
pub(super) fn at_line(path: &Path, error: &LineError) -> ApiError {
    Fault::Validation.error(format!("{}, {error}", name(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_file_is_refused() {
        assert_eq!(text("/dev/zero".as_ref()).unwrap_err().message, "read /dev/zero: it is larger than 4 MiB");
    }
}
