use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use stdx::Rng;

use super::*;

/// A source and a target directory, and a directory beside them that no transfer may touch.
struct Pair {
    dir: testkit::TempDir,
    target: Option<JoinHandle<Result<(), TransferError>>>,
}

impl Pair {
    fn new() -> Pair {
        let dir = testkit::TempDir::new("transfer");
        for name in ["from/data", "to", "outside"] {
            fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        fs::write(dir.path().join("outside/a"), "secret").unwrap();
        Pair { dir, target: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Start a target, once the previous one has ended.
    fn wire(&mut self) -> Wire {
        self.wait();
        let (near, far) = UnixStream::pair().unwrap();
        let to = self.path("to");
        let body = move || receive(Wire::new(far, Vec::new())?, &to, &"h2".parse().unwrap());
        self.target = Some(os::thread::spawn("target", body).unwrap());
        Wire::new(near, Vec::new()).unwrap()
    }

    fn wait(&mut self) {
        let _ = self.target.take().map(|target| target.join().unwrap());
    }

    fn connect(&mut self) -> Sender {
        Sender::open(self.wire(), 0, &mut |_| true).unwrap()
    }

    fn try_pass(
        &self,
        sender: Sender,
        settled: i64,
        progress: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Sender, TransferError> {
        let roots = Roots::from([(c"data".to_owned(), c"data".to_owned())]);
        sender.pass((&self.path("from"), &roots), settled, progress)
    }

    /// Run a pass that must make the trees equal. Returns the bytes sent.
    fn pass(&self, sender: Sender, settled: i64) -> (Sender, u64) {
        let mut sent = 0;
        let mut count = |bytes| {
            sent += bytes;
            true
        };
        let sender = self.try_pass(sender, settled, &mut count).unwrap();
        assert_eq!(listing(&self.path("from/data")), listing(&self.path("to/data")));
        assert_eq!(fs::read_dir(self.path("outside")).unwrap().count(), 1);
        assert_eq!(fs::read(self.path("outside/a")).unwrap(), b"secret");
        (sender, sent)
    }
}

/// The attributes and content of each entry, and the first name of its inode.
pub(super) fn listing(top: &Path) -> BTreeMap<PathBuf, String> {
    let mut lines = BTreeMap::new();
    let mut first_names = BTreeMap::new();
    for path in entries(top) {
        let meta = fs::symlink_metadata(&path).unwrap();
        let name = path.strip_prefix(top).unwrap().to_path_buf();
        let content = match meta.len() {
            _ if !meta.is_file() => format!("{:?}", fs::read_link(&path).ok()),
            len @ 0x100_0000.. => format!("{len}"),
            _ => {
                let first = first_names.entry(meta.ino()).or_insert_with(|| name.clone());
                format!("{:?} {first:?}", blocks::hash(&fs::read(&path).unwrap()))
            }
        };
        lines
            .insert(name, format!("{:o} {} {}.{} {content}", meta.mode(), meta.uid(), meta.mtime(), meta.mtime_nsec()));
    }
    lines
}

fn entries(top: &Path) -> Vec<PathBuf> {
    let mut found = vec![top.to_path_buf()];
    let mut at = 0;
    while let Some(path) = found.get(at).cloned() {
        if fs::symlink_metadata(&path).unwrap().is_dir() {
            found.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        at += 1;
    }
    found.sort();
    found
}

#[test]
fn transfer_sends_only_changed_blocks_also_after_an_interruption() {
    let mut pair = Pair::new();
    let big = File::create(pair.path("from/data/big")).unwrap();
    big.write_all_at(&vec![7; 8 << 20], 0).unwrap();
    let sparse = File::create(pair.path("from/data/sparse")).unwrap();
    sparse.write_all_at(b"end", 1 << 40).unwrap();
    let has_xattrs = rustix::fs::fsetxattr(&big, "user.note", b"kept", rustix::fs::XattrFlags::empty()).is_ok();
    nix::unistd::mkfifo(&pair.path("from/data/pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();

    let sender = pair.connect();
    let mut sent = 0;
    let mut until_half = |bytes| {
        sent += bytes;
        sent < 4 << 20
    };
    assert!(matches!(pair.try_pass(sender, 0, &mut until_half), Err(TransferError::Cancelled)));
    let sender = pair.connect();
    let (sender, sent) = pair.pass(sender, 0);
    assert!(sent < 5 << 20, "{sent}");
    let copy = File::open(pair.path("to/data/sparse")).unwrap();
    let mut value = [0; 3];
    copy.read_exact_at(&mut value, 1 << 40).unwrap();
    assert!(value == *b"end" && copy.metadata().unwrap().blocks() < 100);
    let note = rustix::fs::getxattr(pair.path("to/data/big"), "user.note", &mut [0_u8; 9][..]);
    assert_eq!(note.ok(), has_xattrs.then_some(4));

    big.write_all_at(b"x", 5 << 20).unwrap();
    let (sender, sent) = pair.pass(sender, i64::MAX);
    assert_eq!(sent, *crate::limits::MOVE_BLOCK_BYTES.start());
    // An unchanged file is not opened on either side.
    let changed = || fs::metadata(pair.path("to/data/big")).map(|meta| (meta.ctime(), meta.ctime_nsec())).unwrap();
    let before = changed();
    let (mut sender, sent) = pair.pass(sender, i64::MAX);
    assert_eq!((sent, changed()), (0, before));

    sender.memory_bytes = 1_000;
    assert!(matches!(pair.try_pass(sender, 0, &mut |_| true), Err(TransferError::TooManyFiles(_))));
    let refused = ApiError::from(Sender::open(pair.wire(), u64::MAX / 2, &mut |_| true).unwrap_err());
    assert!(refused.code == Code::DiskFull && refused.retryable && refused.message.starts_with("h2: "), "{refused}");
    pair.wait();
}

/// Make one random change below `top`. Changes that the file system refuses are skipped.
pub(super) fn change(top: &Path, outside: &Path, rng: &mut Rng) {
    let all = entries(top);
    let dirs: Vec<&PathBuf> = all.iter().filter(|path| fs::symlink_metadata(path).unwrap().is_dir()).collect();
    let new = dirs[rng.index(dirs.len())].join(["a", "b", "c", "é\n"][rng.index(4)]);
    let old = &all[rng.index(all.len())];
    let kind = |path: &Path| fs::symlink_metadata(path).map(|meta| meta.file_type());
    let file = |path: &Path| match kind(path) {
        Ok(kind) if !kind.is_file() => Err(io::Error::other("not a file")),
        _ => File::options().create(true).write(true).truncate(false).open(path),
    };
    let _ = match rng.below(10) {
        0 => fs::create_dir(&new),
        1 => symlink(if rng.chance(1, 2) { outside.to_path_buf() } else { outside.join("a") }, &new),
        2 if kind(old).unwrap().is_file() => fs::hard_link(old, &new),
        3 if old != top => fs::rename(old, &new),
        4 if old != top => data_dir::disk::remove_tree(old),
        5 => file(old).and_then(|file| file.set_len(rng.below(200_000))),
        6 => file(old).and_then(|file| file.set_permissions(fs::Permissions::from_mode(0o640))),
        _ => {
            let data = vec![[0, 1, 2, 3][rng.index(4)]; rng.index(70_000)];
            file(if rng.chance(1, 2) { old } else { &new })
                .and_then(|file| file.write_all_at(&data, rng.below(150_000)))
        }
    };
}

#[test]
fn fuzz_transfer_makes_the_trees_equal_whatever_changes_during_a_pass() {
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        let mut pair = Pair::new();
        let top = pair.path("from/data");
        let outside = pair.path("outside");
        let mut sender = pair.connect();
        for _ in 0..4 {
            (0..25).for_each(|_| change(&top, &outside, &mut rng));
            let mut disturb = |_| {
                if rng.chance(1, 3) {
                    change(&top, &outside, &mut rng);
                }
                !rng.chance(1, 60)
            };
            sender = match pair.try_pass(sender, 0, &mut disturb) {
                Ok(sender) => sender,
                Err(TransferError::Cancelled) => pair.connect(),
                Err(error) => panic!("seed {seed}: {}", os::text::chain(&error)),
            };
            sender = pair.pass(sender, 0).0;
        }
        drop(sender);
        pair.wait();
    }
}

#[test]
fn target_refuses_names_that_lead_out_of_its_directory() {
    let mut pair = Pair::new();
    symlink(pair.path("outside"), pair.path("to/dir")).unwrap();
    symlink(pair.path("outside/a"), pair.path("to/file")).unwrap();
    let link = |path: &[&CStr]| Op::Link(c"new".into(), path.iter().map(|part| CString::from(*part)).collect());
    let ops = [
        Op::Enter(c"..".into()),
        Op::Enter(c"dir".into()),
        Op::Remove(c"../outside".into()),
        Op::Open(c"file".into(), 0),
        Op::Open(c"dir/a".into(), 0),
        Op::Zero { at: 0, len: 1 },
        link(&[c"dir", c"a"]),
        link(&[c"..", c"outside", c"a"]),
    ];
    for op in ops {
        let mut wire = pair.wire();
        wire.request(&Hello { block_bytes: 1 << 20, total_bytes: 0 }).unwrap();
        mirror::Mirror::read(&mut wire, &mut || true).unwrap();
        wire.write(&op).unwrap();
        assert!(matches!(wire.request(&Op::Check), Err(TransferError::Refused(_))), "{op:?}");
    }
    pair.wait();
    assert_eq!(fs::read(pair.path("outside/a")).unwrap(), b"secret");
}
