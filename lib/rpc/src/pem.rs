//! Normalizes pasted or concatenated PEM. The PEM parser recognizes a boundary only on a line of its own, and skips everything else.

const BOUNDARIES: [&str; 2] = ["-----BEGIN ", "-----END "];
const DASHES: &str = "-----";

/// Reformat PEM so that each boundary is on its own line, and remove indentation and byte order marks.
#[must_use]
pub fn normalize(pem: &[u8]) -> String {
    // Text between the blocks may be in any encoding.
    let text = host_types::text::decode(pem).unwrap_or_else(|_| String::from_utf8_lossy(pem).into_owned());
    // Values of variables often have their line endings escaped.
    let text = text.replace("\\n", "\n").replace('\u{feff}', "\n");
    let mut clean = String::with_capacity(text.len());
    for mut line in text.lines() {
        while !line.is_empty() {
            let (piece, rest) = line.split_at(piece_length(line));
            if !piece.trim().is_empty() {
                clean.extend([piece.trim(), "\n"]);
            }
            line = rest;
        }
    }
    clean
}

/// The length of the boundary that `line` begins with, or of the text before its first boundary.
fn piece_length(line: &str) -> usize {
    if BOUNDARIES.iter().any(|boundary| line.starts_with(boundary)) {
        return line[DASHES.len()..].find(DASHES).map_or(line.len(), |at| at + 2 * DASHES.len());
    }
    line.match_indices('-')
        .map(|(at, _)| at)
        .find(|at| BOUNDARIES.iter().any(|one| line[*at..].starts_with(one)))
        .unwrap_or(line.len())
}

/// The number of certificates that `pem` appears to hold, including those with a damaged boundary.
#[must_use]
pub fn certificate_count(pem: &str) -> usize {
    let count = |word: &str| {
        let is_boundary = |line: &&str| {
            let label = line.trim_matches(|c: char| !c.is_ascii_alphanumeric());
            label.starts_with(word) && (label.ends_with(" CERTIFICATE") || label.ends_with(" PKCS7"))
        };
        pem.lines().filter(is_boundary).count()
    };
    count("BEGIN ").max(count("END "))
}

#[cfg(test)]
mod tests {
    use crate::tls::{TlsError, certified};

    #[test]
    fn chain_is_whole_however_it_was_joined_or_else_refused() {
        let issue = || rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let own = issue();
        let leaf = own.cert.pem();
        let key = own.signing_key.serialize_pem();
        let issuer = issue().cert.pem();
        let length =
            |chain: &[u8]| certified(chain, format!("\u{feff}{key}").as_bytes()).map(|(all, _)| all.cert.len());
        let clean = format!("{leaf}{issuer}");
        for chain in [
            format!("{}{issuer}", leaf.trim_end()),
            format!("\u{feff}{leaf}\u{feff}{issuer}"),
            format!("{}{}{issuer}", key.trim_end(), leaf.trim_end()),
            format!("subject=CN = a.test\n{leaf}\nBag Attributes\n{issuer}"),
            clean.replace('\n', "\r\n    "),
            clean.replace('\n', " "),
            clean.replace('\n', "\\n"),
        ] {
            assert_eq!(length(chain.as_bytes()).ok(), Some(2), "{chain}");
        }
        assert_eq!(length(&Vec::from_iter(clean.encode_utf16().flat_map(u16::to_le_bytes))).ok(), Some(2));
        for damaged in [issuer[1..].to_owned(), issuer.replace("CERTIFICATE", "TRUSTED CERTIFICATE")] {
            let refused = length(format!("{leaf}{damaged}").as_bytes());
            assert!(matches!(refused, Err(TlsError::Skipped { read: 1, seen: 2 })), "{refused:?}");
        }
    }
}
