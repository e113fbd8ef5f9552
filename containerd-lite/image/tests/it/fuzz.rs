//! Seeded mutation: nothing panics, and what is accepted cannot do harm.

use std::io::Read;

use image::archive::{self, ArchiveError, Kind, TarLimits};
use image::document::{Document, MANIFESTS};
use image::registry::challenges;
use image::{Reference, decode};
use stdx::Rng;

const SEEDS: u64 = 4_000;

fn seeds() -> u64 {
    std::env::var("SIM_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(SEEDS)
}

fn mutate(rng: &mut Rng, text: &[u8], words: &[&str]) -> Vec<u8> {
    let mut bytes = text.to_vec();
    for _ in 0..1 + rng.index(4) {
        let at = rng.index(bytes.len() + 1);
        match rng.index(5) {
            0 => bytes.splice(at..at, words[rng.index(words.len())].bytes()).for_each(drop),
            1 => drop(bytes.drain(at..(at + rng.index(8)).min(bytes.len()))),
            2 if at < bytes.len() => bytes[at] = u8::try_from(rng.below(256)).unwrap(),
            3 => {
                let copy = bytes[at..(at + rng.index(40)).min(bytes.len())].to_vec();
                let to = rng.index(bytes.len() + 1);
                bytes.splice(to..to, copy).for_each(drop);
            }
            _ => bytes.truncate(at.max(1)),
        }
    }
    bytes
}

/// Overwrites instead of inserting: what follows stays where a tar has it.
fn damage(rng: &mut Rng, tar: &[u8], words: &[&str]) -> Vec<u8> {
    let mut bytes = tar.to_vec();
    for _ in 0..1 + rng.index(4) {
        let word = words[rng.index(words.len())].as_bytes();
        let at = rng.index(bytes.len() - word.len());
        bytes[at..at + word.len()].copy_from_slice(word);
    }
    // Most damage is to headers, and would only be found to be damage.
    for block in 0..bytes.len() / 512 {
        let header = &mut bytes[block * 512..(block + 1) * 512];
        if &header[257..262] == b"ustar" {
            header[148..156].copy_from_slice(b"        ");
            let sum: u32 = header.iter().map(|b| u32::from(*b)).sum();
            header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        }
    }
    bytes
}

#[test]
fn fuzz_reference_is_read_as_it_is_shown() {
    let corpus = ["nginx", "localhost:5000/a/b:1.2", "quay.io/a/b@sha256:", "[::1]:5000/a:b"];
    let words = ["@", ":", "/", "//", "..", "sha256:", "A", "\0", " ", "\n", "localhost", "@evil.org", "%2e", "\u{e9}"];
    let mut taken = 0;
    for seed in 0..seeds() {
        let mut rng = Rng::new(seed);
        let first = corpus[rng.index(corpus.len())];
        let text = mutate(&mut rng, first.as_bytes(), &words);
        let text = String::from_utf8_lossy(&text);
        let Ok(reference) = Reference::parse(&text) else { continue };
        taken += 1;
        assert_eq!(Reference::parse(&reference.to_string()).unwrap(), reference, "seed {seed}: {text:?}");
        // It becomes a part of an address.
        let plain = |c: char| c.is_ascii_alphanumeric() || "._-/".contains(c);
        assert!(reference.repository().chars().all(plain) && !reference.repository().contains(".."), "seed {seed}");
        assert!(!reference.registry().contains(['/', '@', '%', ' ']), "seed {seed}: {text:?}");
    }
    assert!(taken > 100, "the mutator leaves too little intact: {taken}");
}

#[test]
fn fuzz_challenges_and_documents_do_not_panic() {
    let challenge = r#"Bearer realm="https://a/b",service="c", Basic realm="x\"y""#;
    let manifest = format!(
        r#"{{"schemaVersion":2,"mediaType":"{}","config":{{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"sha256:aa","size":1}},"layers":[]}}"#,
        MANIFESTS[0]
    );
    for seed in 0..seeds() {
        let mut rng = Rng::new(seed);
        let text = mutate(&mut rng, challenge.as_bytes(), &["\"", "\\", "=", ",", " ", "Bearer", "\u{e9}"]);
        assert!(challenges(&String::from_utf8_lossy(&text)).len() <= 16);
        let text = mutate(&mut rng, manifest.as_bytes(), &["null", "[]", "{}", "-1", "\"manifests\":[],", "1e999"]);
        if let Ok(document) = Document::parse(&text, Some(MANIFESTS[0])) {
            assert!(matches!(document, Document::Manifest { .. }), "seed {seed}");
        }
    }
}

/// What a layer must never be able to say.
fn leads_out(name: &[u8]) -> bool {
    name.starts_with(b"/") || name.split(|b| *b == b'/').any(|part| part == b"..")
}

fn corpus() -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    let mut add = |kind, name: &str, content: &[u8]| {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        if kind == tar::EntryType::Link {
            tar.append_link(&mut header, name, "dir/file").unwrap();
        } else {
            tar.append_data(&mut header, name, content).unwrap();
        }
    };
    add(tar::EntryType::Directory, "dir/", b"");
    add(tar::EntryType::Regular, "dir/file", b"content");
    add(tar::EntryType::Link, "link", b"");
    tar.append_pax_extensions([("path", &b"dir/another"[..]), ("size", b"3")]).unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_size(3);
    tar.append_data(&mut header, "short", &b"abc"[..]).unwrap();
    tar.into_inner().unwrap()
}

const NAMES: [&str; 9] = ["../x", "/etc/x", "\0", "path=../x", "7", "0", "1", "x", ".wh."];

#[test]
fn fuzz_tar_gives_names_that_go_down_only() {
    let (tar, limits) = (corpus(), TarLimits { entries: 100, bytes: 1 << 20 });
    let mut taken = 0;
    for seed in 0..seeds() {
        let bytes = damage(&mut Rng::new(seed), &tar, &NAMES);
        let mut check = |entry: &mut archive::Entry<'_>| {
            taken += 1;
            let parts = |name: &archive::Name<'_>| name.parts().iter().any(|part| leads_out(part));
            assert!(!parts(&entry.name), "seed {seed}");
            assert!(!matches!(&entry.kind, Kind::HardLink(target) if parts(target)), "seed {seed}");
            entry.read_to_end(&mut Vec::new()).map(drop).map_err(|source| ArchiveError::Read { source })
        };
        let _ = archive::read(&mut &*bytes, limits, &mut check);
        let _ = archive::read_layer(&mut &*bytes, limits, &mut check);
        let mut text = Vec::new();
        let _ = decode::decoded(&mut &*bytes).unwrap().take(1 << 20).read_to_end(&mut text);
    }
    assert!(taken > 1_000, "the mutator leaves too little intact: {taken}");
}

/// The same damage must lead a reader astray that takes names as they come, else the test above proves nothing.
#[test]
fn fuzz_canary_trusting_reader_is_led_out() {
    let tar = corpus();
    let is_led_out = |seed| {
        let bytes = damage(&mut Rng::new(seed), &tar, &NAMES);
        let mut archive = tar::Archive::new(&*bytes);
        archive.entries().unwrap().flatten().any(|entry| leads_out(&entry.path_bytes()))
    };
    assert!((0..SEEDS).any(is_led_out));
}
