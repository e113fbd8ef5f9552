use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use super::*;

fn copied(from: &Path, to: &Path, rounds: &mut Rounds, since: Option<i64>) -> Copied {
    fs::create_dir_all(to).unwrap();
    rounds.since = since;
    copy(tree::open(from).unwrap(), &tree::open(to).unwrap(), rounds, &mut |_| true).unwrap()
}

/// Everything that counts of a tree, one line for each name.
fn listing(dir: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let mut left = vec![dir.to_path_buf()];
    while let Some(path) = left.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let content = match fs::read_link(&path) {
            Ok(target) => format!("-> {}", target.display()),
            Err(_) if meta.is_file() => format!("{:?}", &fs::read(&path).unwrap()[..meta.len().min(9) as usize]),
            Err(_) => String::new(),
        };
        let name = path.strip_prefix(dir).unwrap().display();
        let links = if meta.is_file() { meta.nlink() } else { 0 };
        let mut tag = [0_u8; 4];
        let _ = rustix::fs::lgetxattr(&path, "user.tag", &mut tag[..]);
        lines.push(format!(
            "{name} {:o} {} {links} {} {content} {tag:?}",
            meta.mode(),
            meta.len() * u64::from(!meta.is_dir()),
            meta.mtime_nsec()
        ));
        if meta.is_dir() {
            left.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
    }
    lines.sort();
    lines
}

#[test]
fn copy_is_like_its_model_at_once_and_again() {
    let dir = testkit::TempDir::new("copy");
    let (from, to, mut rounds) = (dir.path().join("from"), dir.path().join("to"), Rounds::default());
    fs::create_dir_all(from.join("a/b")).unwrap();
    fs::write(from.join("a/file"), "content").unwrap();
    fs::set_permissions(from.join("a/file"), fs::Permissions::from_mode(0o640)).unwrap();
    fs::hard_link(from.join("a/file"), from.join("a/b/same")).unwrap();
    for path in ["", "a", "a/file"] {
        rustix::fs::setxattr(from.join(path), "user.tag", b"kept", rustix::fs::XattrFlags::empty()).unwrap();
    }
    nix::unistd::mkfifo(&from.join("a/fifo"), Mode::S_IRWXU).unwrap();
    symlink("/etc/passwd", from.join("out")).unwrap();
    symlink("/", from.join("a/root")).unwrap();
    let sparse = File::create(from.join("sparse")).unwrap();
    sparse.set_len(64 << 20).unwrap();
    sparse.write_all_at(b"end", (64 << 20) - 3).unwrap();
    fs::set_permissions(from.join("a/b"), fs::Permissions::from_mode(0o500)).unwrap();
    let first = copied(&from, &to, &mut rounds, None);
    assert_eq!(listing(&from), listing(&to));
    assert!(first.bytes < 1 << 20 && fs::metadata(to.join("sparse")).unwrap().blocks() < 1_000, "holes stay holes");

    // As somebody goes on writing, with names that change what they are.
    let since = fs::metadata(from.join("a/file")).unwrap().ctime();
    fs::remove_file(from.join("out")).unwrap();
    fs::create_dir(from.join("out")).unwrap();
    fs::write(from.join("out/new"), "new").unwrap();
    fs::rename(from.join("a/b"), from.join("moved")).unwrap();
    fs::write(from.join("moved/same"), "changed").unwrap();
    copied(&from, &to, &mut rounds, Some(since));
    assert_eq!(listing(&from), listing(&to));
    let again = copied(&from, &to, &mut rounds, Some(i64::MAX));
    assert_eq!((again.bytes, again.entries), (0, 9), "what has not changed is not copied");
    assert_eq!(listing(&from), listing(&to));
}

#[test]
fn directories_that_changed_places_are_copied_again() {
    let dir = testkit::TempDir::new("places");
    let (from, to, mut rounds) = (dir.path().join("from"), dir.path().join("to"), Rounds::default());
    for place in ["current", "next"] {
        fs::create_dir_all(from.join(place)).unwrap();
        fs::write(from.join(place).join("db"), place).unwrap();
        fs::write(from.join(place).join("size"), &place[..4]).unwrap();
    }
    copied(&from, &to, &mut rounds, None);
    fs::rename(from.join("current"), from.join("old")).unwrap();
    fs::rename(from.join("next"), from.join("current")).unwrap();
    copied(&from, &to, &mut rounds, Some(i64::MAX));
    assert_eq!(listing(&from), listing(&to));
}

#[test]
fn copy_ends_when_it_is_told_to() {
    let dir = testkit::TempDir::new("enough");
    let (from, to, mut rounds) = (dir.path().join("from"), dir.path().join("to"), Rounds::default());
    fs::create_dir_all(&from).unwrap();
    fs::create_dir_all(&to).unwrap();
    fs::write(from.join("file"), vec![1; 1 << 20]).unwrap();
    let enough = &mut |copied: Copied| copied.bytes == 0;
    let given_up = copy(tree::open(&from).unwrap(), &tree::open(&to).unwrap(), &mut rounds, enough);
    assert!(matches!(given_up, Err(CopyError::GivenUp)));
}

#[test]
fn deepest_tree_is_copied_on_a_small_stack() {
    let dir = testkit::TempDir::new("deep");
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    let below = "d/".repeat(data_dir::limits::TREE_DEPTH_MAX);
    fs::create_dir_all(from.join(&below)).unwrap();
    let bottom = to.join(below);
    os::thread::spawn("small", move || copied(&from, &to, &mut Rounds::default(), None)).unwrap().join().unwrap();
    assert!(bottom.is_dir());
}
