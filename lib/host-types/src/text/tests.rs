use alloc::format;

use super::*;

fn utf16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn every_encoding_and_line_ending_gives_the_same_text() {
    let clean = "root: über\n\n# 🚢\nlast\n";
    for ending in ["\n", "\r\n", "\r\r\n", "\r"] {
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}{}", clean.replace('\n', ending));
            for bytes in
                [text.clone().into_bytes(), utf16_of(&text, u16::to_le_bytes), utf16_of(&text, u16::to_be_bytes)]
            {
                assert_eq!(decode(&bytes).as_deref(), Ok(clean), "{bytes:?}");
            }
        }
    }
    assert_eq!(decode("a\n\u{feff}b".as_bytes()).as_deref(), Ok("a\nb"));
    assert_eq!(decode(b"").as_deref(), Ok(""));
}

#[test]
fn bytes_that_are_not_text_are_refused_with_their_line() {
    let line = |bytes: &[u8]| decode(bytes).unwrap_err().line;
    assert_eq!(line(b"a\n\xfcber\n"), 2);
    assert_eq!(line(b"ab\n\nc\0d"), 3);
    assert_eq!(line(b"\xff\xfea\0\n\0\x00\xd8a\0"), 2);
    assert_eq!(line(b"\xff\xfea\0b"), 1);
    // UTF-32, and PowerShell's `>>` on a file in UTF-8.
    assert_eq!(line(b"\xff\xfe\0\0a\0\0\0"), 1);
    assert_eq!(line(b"one\nt\0w\0o\0"), 2);
    assert_eq!(decode(b" # \xfcber\na").as_deref(), Ok(" # \u{fffd}ber\na"));
}

#[test]
fn value_loses_only_its_mark_and_final_line_endings() {
    assert_eq!(decode_value("\u{feff} a\r\nb \r\n\n".as_bytes()).as_deref(), Ok(" a\r\nb "));
    assert_eq!(decode_value(&utf16_of("\u{feff}token\r\n", u16::to_le_bytes)).as_deref(), Ok("token"));
    assert!(decode_value(b"#\xfc").is_err());
}

#[test]
fn comments_and_quotes_are_taken_off() {
    assert_eq!(["a # b", "a#b", "# a", "a\t#"].map(uncommented), ["a", "a#b", "", "a"]);
    assert_eq!(["'a'", "\"a\"", "'a\"", "'"].map(unquote), ["a", "a", "'a\"", "'"]);
    assert!(content_lines("\n # c\n a \nb").eq([(3, "a"), (4, "b")]));
}
