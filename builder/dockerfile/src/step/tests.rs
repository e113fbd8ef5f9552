use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;

use nix::unistd::{getegid, geteuid};
use testkit::TempDir;

use super::install::Installer;
use super::{archive, copy, download, run};
use crate::request::Sources;

fn installer<'a>(root: &Path, destination: &str, mode: Option<&'a str>) -> Installer<'a> {
    Installer {
        destination: root.join(destination.trim_end_matches('/')),
        is_directory: destination.ends_with('/'),
        owner: Some((geteuid().as_raw(), getegid().as_raw())),
        mode,
        known: BTreeSet::new(),
    }
}

fn copy_from(from: &Path, source: &str, root: &Path, destination: &str) -> Result<(), String> {
    let sources = Sources { paths: vec![source.to_owned()], ..Sources::default() };
    copy::from_directory(from, &sources, &mut installer(root, destination, None))
}

#[test]
fn destination_decides_where_a_file_goes() {
    let from = TempDir::new("from");
    let root = TempDir::new("root");
    fs::create_dir_all(from.path().join("tree/lib")).unwrap();
    fs::write(from.path().join("tree/lib/a"), "a").unwrap();
    fs::hard_link(from.path().join("tree/lib/a"), from.path().join("tree/same")).unwrap();
    fs::create_dir_all(root.path().join("usr/lib")).unwrap();
    symlink("usr/lib", root.path().join("lib")).unwrap();
    symlink("usr/later", root.path().join("dangling")).unwrap();
    for (source, destination, expected) in [
        ("tree/same", "new", "new"),
        ("tree/same", "deep/er/", "deep/er/same"),
        ("tree/same", "lib", "usr/lib/same"),
        ("tree/same", "dangling/x", "usr/later/x"),
        ("tree", "./", "usr/lib/a"),
    ] {
        copy_from(from.path(), source, root.path(), destination).unwrap();
        assert_eq!(fs::read_to_string(root.path().join(expected)).unwrap(), "a", "{destination}");
    }
    assert!(root.path().join("lib").is_symlink());
    assert_eq!(fs::metadata(root.path().join("same")).unwrap().nlink(), 2);
    assert!(copy_from(from.path(), "tree", root.path(), "new/x").unwrap_err().contains("new"));
    assert!(copy_from(from.path(), "none", root.path(), "x").unwrap_err().starts_with("none does not exist"));
}

fn tar_of(name: &str) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.set_size(2);
    header.set_mode(0o640);
    header.set_cksum();
    let mut tar = tar::Builder::new(Vec::new());
    tar.append(&header, &b"hi"[..]).unwrap();
    tar.into_inner().unwrap()
}

#[test]
fn archives_are_known_by_their_content_and_stay_in_their_destination() {
    let root = TempDir::new("root");
    let file = |bytes: &[u8]| {
        fs::write(root.path().join("archive"), bytes).unwrap();
        fs::File::open(root.path().join("archive")).unwrap()
    };
    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };
    for other in [&b""[..], b"text", &[0; 2048], &gzip(b"text")] {
        assert!(!archive::is_archive(&file(other)));
    }
    let good = file(&gzip(&tar_of("/a/b")));
    assert!(archive::is_archive(&good));
    archive::unpack(&good, Path::new("good"), &mut installer(root.path(), "out", Some("go=u"))).unwrap();
    assert_eq!(fs::metadata(root.path().join("out/a/b")).unwrap().mode() & 0o777, 0o666);
    let error = archive::unpack(&file(&tar_of("../x")), Path::new("bad"), &mut installer(root.path(), "out", None));
    assert!(error.unwrap_err().contains("leads out") && !root.path().join("x").exists());
}

#[test]
fn downloads_are_named_after_their_path() {
    assert_eq!(download::file_name("https://h/a/b.tar?x=/y"), "b.tar");
    assert_eq!(download::file_name("https://h/.."), "__unnamed__");
}

#[test]
fn output_is_indented_and_ends_with_a_line() {
    let mut out = Vec::new();
    run::indent(&b"a\r\n\n1%\r2%"[..], &mut out).unwrap();
    assert_eq!(String::from_utf8(out).unwrap(), "       a\r\n\n       1%\r       2%\n");
}
