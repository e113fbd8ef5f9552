//! Repairs the append-only file after a power cut.
//!
//! A file system may record a file's new length without its new content, which then reads as zeros. Redis drops an
//! incomplete last command by itself, but refuses to start on zeros. Every complete command ends with a newline, so
//! removing final zeros loses none.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Remove the zeros at the end of each incremental file in `dir`, if the directory exists.
pub(super) fn trim(dir: &Path) -> io::Result<()> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in paths.filter(|path| path.to_string_lossy().ends_with(".incr.aof")) {
        let file = File::options().read(true).write(true).open(&path)?;
        let length = file.metadata()?.len();
        let end = content_end(&file, length)?;
        if end < length {
            log::warn!(bytes = length - end; "removing unwritten space from the end of the append-only file");
            file.set_len(end)?;
            file.sync_all()?;
        }
    }
    Ok(())
}

/// The offset after the last byte that is not zero.
fn content_end(file: &File, mut end: u64) -> io::Result<u64> {
    let mut buffer = [0; 4_096];
    while end > 0 {
        let count = usize::try_from(end).unwrap_or(usize::MAX).min(buffer.len());
        let block = &mut buffer[..count];
        end -= count as u64;
        file.read_exact_at(block, end)?;
        if let Some(last) = block.iter().rposition(|byte| *byte != 0) {
            return Ok(end + last as u64 + 1);
        }
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_final_zeros_of_incremental_files_are_removed() {
        let dir = testkit::TempDir::new("torn");
        let log = dir.path().join("appendonly.aof.1.incr.aof");
        let base = dir.path().join("appendonly.aof.1.base.rdb");
        for content in [&b""[..], b"*1\r\n$2\r\n\0\0\r\n"] {
            for zeros in [0, 1, 4_096, 10_000] {
                let torn = [content, &vec![0; zeros]].concat();
                [&log, &base].iter().for_each(|path| fs::write(path, &torn).unwrap());
                trim(dir.path()).unwrap();
                assert_eq!(fs::read(&log).unwrap(), content);
                assert_eq!(fs::read(&base).unwrap(), torn);
            }
        }
    }
}
