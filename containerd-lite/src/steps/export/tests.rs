use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};

use super::*;

fn export(upper: &Path, start: &Start, limits: TarLimits) -> Result<(Vec<String>, Summary), ApiError> {
    let mut bytes = Vec::new();
    let summary = write(upper, start, limits, &mut bytes)?;
    let mut archive = tar::Archive::new(bytes.as_slice());
    let describe = |entry: io::Result<tar::Entry<'_, &[u8]>>| {
        let mut entry = entry.unwrap();
        let mut text = String::from_utf8(entry.link_name_bytes().unwrap_or_default().to_vec()).unwrap();
        entry.read_to_string(&mut text).unwrap();
        format!("{} {:?} {text}", entry.path().unwrap().display(), entry.header().entry_type()).trim().to_owned()
    };
    Ok((archive.entries().unwrap().map(describe).collect(), summary))
}

#[test]
fn layer_has_the_changes_and_no_mount_points() {
    let dir = testkit::TempDir::new("export");
    let at = |name: &str| dir.path().join(name);
    ["etc", "run/secrets"].iter().for_each(|name| fs::create_dir_all(at(name)).unwrap());
    ["etc/hosts", "run/secrets/key"].iter().for_each(|name| fs::write(at(name), "").unwrap());
    let mut start = Start::default();
    for name in ["etc", "etc/hosts", "run", "run/secrets", "run/secrets/key"] {
        let meta = fs::metadata(at(name)).unwrap();
        start.mount_points.insert(meta.ino(), (meta.mode(), meta.uid(), meta.gid()));
    }
    fs::write(at("etc/new"), "text").unwrap();
    fs::hard_link(at("etc/new"), at("same")).unwrap();
    symlink("/etc//shadow/", at("link")).unwrap();
    nix::unistd::mkfifo(&at("pipe"), Mode::S_IRWXU).unwrap();
    let (entries, summary) = export(dir.path(), &start, TarLimits::STANDARD).unwrap();
    let expected = [
        "etc Directory",
        "etc/new Regular text",
        "link Symlink /etc//shadow/",
        ".wh.pipe Regular",
        "same Link etc/new",
    ];
    assert_eq!(entries, expected);
    assert_eq!((summary.entries, summary.file_bytes), (5, 4));
}

#[test]
fn content_digest_ignores_only_times() {
    let digest = |name: &str, text: &str, seconds: i64| {
        let dir = testkit::TempDir::new("export");
        fs::write(dir.path().join(name), text).unwrap();
        let time = nix::sys::time::TimeVal::new(seconds, 0);
        nix::sys::stat::utimes(&dir.path().join(name), &time, &time).unwrap();
        export(dir.path(), &Start::default(), TarLimits::STANDARD).unwrap().1.content
    };
    assert_eq!(digest("a", "x", 1), digest("a", "x", 2));
    assert_ne!(digest("a", "x", 1), digest("a", "y", 1));
    assert_ne!(digest("a", "x", 1), digest("b", "x", 1));
}

#[test]
fn sparse_files_and_forged_whiteouts_are_refused() {
    let refusal = |name: &str, bytes: u64| {
        let dir = testkit::TempDir::new("export");
        File::create(dir.path().join(name)).unwrap().set_len(bytes).unwrap();
        export(dir.path(), &Start::default(), TarLimits { entries: 10, bytes: 1 << 20 }).unwrap_err()
    };
    assert_eq!(refusal("hole", 1 << 40).fault(), Fault::SlugTooLarge);
    assert!(refusal(".wh..wh..opq", 0).message.contains("/.wh..wh..opq"));
}
