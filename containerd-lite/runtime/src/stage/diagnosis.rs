//! Finds the reason that the kernel refused to execute a file. The controller chooses its advice by these words.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use nix::errno::Errno;

/// The start of a file, which has the shebang line or the name of an ELF program's loader.
const HEAD_BYTES: u64 = 4_096;

const ELF: &[u8] = b"\x7fELF";
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The ELF header's number for this machine's architecture.
const MACHINE: u16 = if cfg!(target_arch = "aarch64") { libc::EM_AARCH64 } else { libc::EM_X86_64 };

/// The defect of a file whose execution failed with `errno`.
pub(super) fn cause(path: &Path, errno: Errno) -> Option<String> {
    let meta = fs::metadata(path).ok()?;
    if !meta.is_file() {
        return meta.is_dir().then(|| "it is a directory".to_owned());
    }
    if errno == Errno::EACCES {
        return match meta.permissions().mode() & 0o111 {
            0 => Some("it has no execute bit".to_owned()),
            0o111 => None,
            _ => Some("it has no execute bit for some users".to_owned()),
        };
    }
    let mut head = Vec::new();
    File::open(path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    match errno {
        Errno::ENOENT => missing_interpreter(&head),
        Errno::ENOEXEC => bad_format(&head).map(str::to_owned),
        _ => None,
    }
}

fn missing_interpreter(head: &[u8]) -> Option<String> {
    let Some(script) = head.strip_prefix(b"#!") else {
        return loader(head).map(|loader| format!("its dynamic loader {loader} does not exist"));
    };
    let script = String::from_utf8_lossy(script);
    let name = script.split('\n').next()?.split([' ', '\t']).find(|word| !word.is_empty())?;
    Some(match name.strip_suffix('\r') {
        Some(name) => format!("its first line, `#!{name}`, ends with a carriage return"),
        None => format!("its interpreter {name} does not exist"),
    })
}

/// The loader that a 64-bit little-endian ELF program names.
fn loader(head: &[u8]) -> Option<String> {
    let number = |at: usize, bytes: usize| {
        let digits = head.get(at..)?.get(..bytes)?;
        Some(digits.iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
    };
    head.strip_prefix(ELF)?.strip_prefix(&[2, 1])?;
    let table = number(32, 8).filter(|table| *table < head.len())?;
    let mut headers = (table..head.len()).step_by(size_of::<libc::Elf64_Phdr>()).take(number(56, 2)?);
    let header = headers.find(|at| number(*at, 4) == Some(libc::PT_INTERP as usize))?;
    let name = std::ffi::CStr::from_bytes_until_nul(head.get(number(header + 8, 8)?..)?).ok()?;
    Some(name.to_string_lossy().into_owned())
}

fn bad_format(head: &[u8]) -> Option<&'static str> {
    if head.starts_with(ELF) {
        (head.get(18..20)? != MACHINE.to_le_bytes()).then_some("it is built for another CPU architecture")
    } else if head.starts_with(BYTE_ORDER_MARK) {
        Some("it starts with a byte order mark instead of a shebang line")
    } else if head.is_empty() {
        Some("it is empty")
    } else if head.contains(&0) {
        Some("it is not built for Linux")
    } else {
        (!head.starts_with(b"#!")).then_some("it has no shebang line")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elf_programs_are_read_at_any_length() {
        let mut program = [ELF, &[2, 1], &[0; 170], b"/lib/ld.so\0"].concat();
        for (at, byte) in [(32, 64), (56, 2), (64, 6), (120, 3), (128, 176)] {
            program[at] = byte;
        }
        assert_eq!(missing_interpreter(&program).unwrap(), "its dynamic loader /lib/ld.so does not exist");
        assert_eq!(bad_format(&program), Some("it is built for another CPU architecture"));
        for at in 0..program.len() {
            assert_eq!(loader(&program[..at]), None);
        }
        for offset in [32, 128] {
            let mut damaged = program.clone();
            damaged[offset..offset + 8].fill(0xff);
            assert_eq!(loader(&damaged), None);
        }
    }
}
