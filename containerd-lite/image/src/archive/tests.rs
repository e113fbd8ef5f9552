use super::*;

/// A header with fields that the `tar` crate's own checks would refuse.
fn header(name: &str, kind: EntryType, size: u64, link: &str) -> tar::Header {
    let mut header = tar::Header::new_ustar();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
    header.set_entry_type(kind);
    header.set_mode(0o644);
    header.set_size(size);
    header.set_cksum();
    header
}

struct Tar(tar::Builder<Vec<u8>>);

impl Tar {
    fn new() -> Tar {
        Tar(tar::Builder::new(Vec::new()))
    }

    fn add(mut self, name: &str, kind: EntryType, content: &[u8], link: &str) -> Tar {
        self.0.append(&header(name, kind, content.len() as u64, link), content).unwrap();
        self
    }

    fn file(self, name: &str, content: &str) -> Tar {
        self.add(name, EntryType::Regular, content.as_bytes(), "")
    }

    fn extended(mut self, records: &[(&str, &str)]) -> Tar {
        self.0.append_pax_extensions(records.iter().map(|(key, value)| (*key, value.as_bytes()))).unwrap();
        self
    }

    /// The entries as `NAME KIND SIZE`, or why not.
    fn read(self) -> Result<String, String> {
        read_all(&self.0.into_inner().unwrap(), TarLimits { entries: 100, bytes: 10_000 })
    }
}

fn read_all(bytes: &[u8], limits: TarLimits) -> Result<String, String> {
    let mut seen = Vec::new();
    let outcome = read::<ArchiveError>(&mut &*bytes, limits, |entry| {
        seen.push(format!("{} {:?} {}", entry.name.text(), entry.kind, entry.size));
        Ok(())
    });
    outcome.map(|()| seen.join(", ")).map_err(|error| os::text::chain(&error))
}

#[test]
fn entries_are_shown_with_their_kinds() {
    let tar = Tar::new()
        .add("./a/", EntryType::Directory, b"", "")
        .file("a/b", "content")
        .add("old/", EntryType::Regular, b"", "")
        .add("c", EntryType::Symlink, b"", "/etc")
        .add("d", EntryType::Link, b"", "./a/b")
        .add("e", EntryType::Char, b"", "");
    let all = "a Directory 0, a/b File 7, old Directory 0, c Symlink([47, 101, 116, 99]) 0, \
               d HardLink(Name { parts: [[97], [98]] }) 0, e Device 0";
    assert_eq!(tar.read().unwrap(), all);
}

#[test]
fn names_that_lie_in_extended_headers_are_refused() {
    let refused = |tar: Tar, words: &str| {
        let error = tar.read().unwrap_err();
        assert!(error.ends_with(words), "{error}");
    };
    refused(Tar::new().extended(&[("path", "../../etc/passwd")]).file("harmless", "x"), "contains `..`");
    refused(Tar::new().extended(&[("path", "/etc/passwd")]).file("harmless", "x"), "is absolute");
    refused(Tar::new().extended(&[("path", "a"), ("path", "b")]).file("a", "x"), "contradict one another");
    // Content that another reader takes for headers.
    refused(Tar::new().extended(&[("size", "0")]).file("a", "hidden"), "contradict one another");
    refused(Tar::new().extended(&[("size", "1024")]).file("a", "x"), "contradict one another");
    refused(Tar::new().extended(&[("GNU.sparse.major", "1")]).file("a", "x"), "unsupported sparse format");
    refused(Tar::new().add("a", EntryType::Symlink, b"content", "b"), "has content but is not a regular file");
    refused(Tar::new().add("a/", EntryType::Regular, b"content", ""), "has content but is not a regular file");
    refused(Tar::new().add("a", EntryType::Symlink, b"", ""), "has an invalid link target");
    refused(Tar::new().add("a", EntryType::Link, b"", "../b"), "contains `..`");
    let long = "n".repeat(200);
    let named = Tar::new().add("././@LongLink", EntryType::GNULongName, long.as_bytes(), "");
    refused(named.extended(&[("path", "other")]).file("a", "x"), "contradict one another");
}

#[test]
fn long_names_are_read_in_both_forms() {
    let long = "n".repeat(200);
    let extended = Tar::new().extended(&[("path", &long), ("mtime", "1.5")]).file("short", "x");
    let mut gnu = Tar::new();
    gnu.0.append_data(&mut header("short", EntryType::Regular, 1, ""), &long, &b"x"[..]).unwrap();
    for tar in [extended, gnu] {
        assert_eq!(tar.read().unwrap(), format!("{long} File 1"));
    }
}

#[test]
fn global_headers_say_nothing_of_entries() {
    let global =
        |record: &str| Tar::new().add("g", EntryType::XGlobalHeader, record.as_bytes(), "").file("a", "x").read();
    assert_eq!(global("19 comment=1a2b3c4\n").unwrap(), "a File 1");
    assert!(global("12 path=../b\n").unwrap_err().contains("global header"));
}

#[test]
fn headers_are_no_bomb() {
    let huge = vec![b'n'; 4 << 20];
    let tar = Tar::new().add("././@LongLink", EntryType::GNULongName, &huge, "").file("a", "x");
    let bytes = tar.0.into_inner().unwrap();
    let error = read_all(&bytes, TarLimits::STANDARD).unwrap_err();
    assert!(error.contains("headers are too large"), "{error}");
    // Small ones, without end.
    let note = "n".repeat(60_000);
    let many = (0..40).fold(Tar::new(), |tar, _| tar.extended(&[("comment", &note)]).file("a", "x"));
    let bytes = many.0.into_inner().unwrap();
    let error = read_all(&bytes, TarLimits { entries: 50, bytes: 1_000 }).unwrap_err();
    assert!(error.contains("headers are too large"), "{error}");
}

#[test]
fn whiteouts_name_a_file_beside_them() {
    let said = |name: &str| match Name::parse(name.as_bytes()).unwrap().whiteout() {
        Ok(Some(Whiteout::Hides(hidden))) => format!("hides {}", String::from_utf8_lossy(hidden)),
        Ok(other) => format!("{other:?}"),
        Err(error) => error.to_string(),
    };
    for (name, wanted) in [
        ("a/.wh.b", "hides b"),
        (".wh..b", "hides .b"),
        (".wh....", "hides ..."),
        ("a/.wh..wh..opq", "Some(Opaque)"),
        (".wh..wh..opq", "Some(Opaque)"),
        (".wh..wh.plnk/1.2", "Some(Note)"),
        ("a/.wh..wh.aufs", "Some(Note)"),
        ("a/b.wh.c", "None"),
        ("a", "None"),
    ] {
        assert_eq!(said(name), wanted, "{name}");
    }
    for name in [".wh.", "a/.wh..", "a/.wh..."] {
        assert!(said(name).ends_with("is a whiteout without a valid target"), "{name}: {}", said(name));
    }
    assert!(said("a/.wh.b/c").ends_with("is below a whiteout"));
}

#[test]
fn names_of_a_layer_may_start_at_its_root_but_never_leave_it() {
    let layer = |tar: Tar| {
        let mut seen = Vec::new();
        let outcome = read_layer::<ArchiveError>(&mut &*tar.0.into_inner().unwrap(), TarLimits::STANDARD, |entry| {
            let target = if let Kind::HardLink(target) = &entry.kind { target.text() } else { String::new() };
            seen.push(format!("{}>{target}", entry.name.text()));
            Ok(())
        });
        outcome.map(|()| seen.join(" ")).map_err(|error| error.to_string())
    };
    let tar = Tar::new().add("/", EntryType::Directory, b"", "").file("/ko-app/app", "x").file("//./b", "x");
    assert_eq!(layer(tar.add("/c", EntryType::Link, b"", "/ko-app/app")).unwrap(), "> ko-app/app> b> c>ko-app/app");
    for tar in [
        Tar::new().file("/../x", "x"),
        Tar::new().file("//a/../../x", "x"),
        Tar::new().add("a", EntryType::Link, b"", "/../etc/shadow"),
        Tar::new().extended(&[("path", "/../x")]).file("harmless", "x"),
    ] {
        assert!(layer(tar).unwrap_err().ends_with("contains `..`"));
    }
    assert!(Tar::new().add("a", EntryType::Link, b"", "/b").read().unwrap_err().ends_with("is absolute"));
}
