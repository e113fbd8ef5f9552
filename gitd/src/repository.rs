//! An app's repository for one session, assembled from the controller's record and links to cached packs.
//!
//! A pack is in the blob store before the record refers to it, and the record is updated by compare-and-swap.
//! Every object's references are present, down to shallow commits: `index-pack --strict` rejects any other pack.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use api::controller::{self as endpoints, Content, PreviewBranch, Repository};
use builder::error::{disk_full, failed};
use builder::spool;
use stdx::IntoTree as _;
use types::{ApiError, Code, Digest, Fault};

use crate::core::receive::Request;
use crate::core::refs::{self, HEADS, NONE, REFS_MAX, Update, is_id};
use crate::core::source::{LINE_BYTES_MAX, Tree};
use crate::core::upload;
use crate::git::Git;
use crate::limits::PACKS_MAX;
use crate::options::GIT_UID;
use crate::session::Session;

/// Old histories have these harmless errors, and a shared history cannot be rewritten.
const STRICT: &str = "--strict=badTimezone=ignore,missingSpaceBeforeDate=ignore,missingSpaceBeforeEmail=ignore,missingEmail=ignore,\
                      zeroPaddedFilemode=ignore";

/// The size of a pack without objects: its header and its checksum.
const EMPTY_PACK_BYTES: u64 = 32;

pub(crate) struct Workspace<'a> {
    pub(crate) session: &'a Session<'a>,
    pub(crate) git: Git,
    pub(crate) record: Repository,
    /// Whether the running commit's history was dropped. The record may then be saved only once the new commit is deployed.
    pub(crate) is_pruned: bool,
}

/// Hard-links a pack and its index. The index is last, so its presence implies both.
fn link(from: &Path, to: &Path) -> io::Result<()> {
    ["pack", "idx"].iter().try_for_each(|kind| {
        match fs::hard_link(from.with_extension(kind), to.with_extension(kind)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            linked => linked,
        }
    })
}

impl<'a> Workspace<'a> {
    pub(crate) fn open(session: &'a Session<'a>, record: Repository) -> Result<Workspace<'a>, ApiError> {
        let workspace = Workspace {
            session,
            git: Git::new(&session.receiver.options.spool(), &session.context.cancel)?,
            record,
            is_pruned: false,
        };
        let Workspace { git, record, .. } = &workspace;
        let head = record.refs.keys().find(|name| name.starts_with(HEADS));
        git.write("HEAD", &format!("ref: {}\n", head.map_or("refs/heads/main", String::as_str)))?;
        workspace.load(&record.packs).and(Ok(workspace))
    }

    /// Opens a repository together with the branches of its previews. The result must not be saved.
    pub(crate) fn with_branches(
        session: &'a Session<'a>,
        record: Repository,
        branches: &[PreviewBranch],
    ) -> Result<Workspace<'a>, ApiError> {
        let mut workspace = Workspace::open(session, record)?;
        let known = workspace.record.packs.len();
        refs::add_branches(&mut workspace.record, branches);
        workspace.load(&workspace.record.packs[known..]).and(Ok(workspace))
    }

    fn load(&self, packs: &[Content]) -> Result<(), ApiError> {
        self.git.write(
            "packed-refs",
            &self.record.refs.iter().map(|(name, id)| format!("{id} {name}\n")).collect::<String>(),
        )?;
        self.cut_at(&self.record.shallow)?;
        packs.iter().try_for_each(|pack| self.fetch(pack))
    }

    fn cut_at(&self, shallow: &BTreeSet<String>) -> Result<(), ApiError> {
        self.git.write("shallow", &shallow.iter().flat_map(|id| [id, "\n"]).collect::<String>())
    }

    fn cached(&self, pack: &Digest) -> PathBuf {
        self.session.receiver.options.packs().join(pack.as_str())
    }

    fn fetch(&self, pack: &Content) -> Result<(), ApiError> {
        let (cached, here) = (self.cached(&pack.digest), self.git.packs().join(format!("{}.pack", pack.digest)));
        let failed = failed("fetch a pack");
        // Only one of several concurrent sessions fetches the pack.
        let _alone =
            File::create(cached.with_extension("lock")).and_then(|lock| lock.lock().and(Ok(lock))).map_err(failed)?;
        if link(&cached, &here).is_ok() {
            return Ok(());
        }
        if spool::free_bytes(&self.git.packs())? < pack.bytes {
            return Err(disk_full("repository"));
        }
        // The pack may have been linked without its index.
        let _ = fs::remove_file(&here);
        let mut file = File::create_new(&here).map_err(failed)?;
        io::copy(&mut self.session.receiver.builder.blobs.get(&pack.digest)?, &mut file).map_err(failed)?;
        if spool::measure(&mut file).map_err(failed)? != *pack {
            return Err(ApiError::retryable(
                Code::Unavailable,
                format!("pack {} does not match its digest", pack.digest.short()),
            ));
        }
        self.git.run(&["index-pack", &here.to_string_lossy()], Stdio::null())?;
        take_over(&here.with_extension("idx")).and_then(|_| link(&here, &cached)).map_err(failed)
    }

    /// The path of the pack that git wrote, from the first line of its output.
    fn written(&self, answer: &str) -> Result<PathBuf, ApiError> {
        let name = answer.lines().next().map(|line| line.trim_start_matches("pack\t")).filter(|name| is_id(name));
        let name = name.ok_or_else(|| ApiError::new(Code::Internal, "git did not name the pack that it wrote"))?;
        Ok(self.git.packs().join(format!("pack-{name}.pack")))
    }

    /// Reads and verifies the pack of a push.
    pub(crate) fn receive(&mut self, request: &Request, input: impl Into<Stdio>) -> Result<PathBuf, ApiError> {
        let options = &self.session.receiver.options;
        let free = spool::free_bytes(&options.data_dir)?;
        self.cut_at(&(&self.record.shallow | &request.shallow))?;
        let limit = format!("--max-input-size={}", options.repository_bytes.min(free));
        let answer = self.git.run(&["index-pack", "--stdin", "--fix-thin", STRICT, &limit], input).map_err(
            |error| match error.message.contains("exceeds maximum allowed size") {
                true if free < options.repository_bytes => disk_full("push"),
                true => self.too_large(),
                false if !self.record.shallow.is_empty() && error.message.contains("did not receive expected object") => {
 error.hint("a shallow clone has pushed here, so older history is missing: `git push -o reset`, and then try again")
}
false => error,
            },
        )?;
        self.cut_at(&self.record.shallow)?;
        let kinds = self.kinds(request.updates.iter().map(|update| &update.new).chain(&request.shallow))?;
        for update in &request.updates {
            refs::check_kind(kinds.get(&update.new).map(String::as_str), update)?;
        }
        // Our history may continue beyond the client's shallow commits.
        for id in request.shallow.iter().filter(|id| kinds.get(*id).is_some_and(|kind| kind == "commit")) {
            if self.git.run(&["rev-list", "--no-walk", id, &format!("{id}^@")], Stdio::null()).is_err() {
                self.session.context.cancel.check()?;
                self.record.shallow.insert(id.clone());
            }
        }
        self.cut_at(&self.record.shallow)?;
        self.written(&answer)
    }

    /// As [`Workspace::receive`], with a pack of the objects in `other` that these updates need and this repository lacks.
    pub(crate) fn receive_from(&mut self, other: &Workspace<'_>, updates: &[Update]) -> Result<PathBuf, ApiError> {
        // Below our shallow commits, objects that a tip leads to are missing here.
        let shallow = &other.record.shallow | &self.record.shallow;
        other.cut_at(&shallow)?;
        let present = other.kinds(&self.record.tips)?.into_keys().map(|id| format!("^{id}"));
        let wanted = updates.iter().map(|update| update.new.clone()).filter(|id| id != NONE);
        let args = ["pack-objects", "--quiet", "--revs", "--delta-base-offset", "objects/pack/pack"];
        let pack = other.written(&other.git.run_with_lines(&args, &Vec::from_iter(wanted.chain(present)))?)?;
        self.receive(&Request::new(updates.to_vec(), shallow), take_over(&pack).map_err(failed("copy a pack"))?)
    }

    /// Converts an uploaded archive to a commit. Returns the verified pack with the new objects, and the commit's ID.
    pub(crate) fn import(&self, archive: File, subject: &str) -> Result<(Option<PathBuf>, String), ApiError> {
        let (ours, theirs) = UnixStream::pair().map_err(failed("connect to git"))?;
        let seconds = os::clock::wall().unix_millis() / 1_000;
        let convert = move || upload::convert(BufReader::new(archive), subject, seconds, &mut BufWriter::new(ours));
        let commit = std::thread::scope(|scope| {
            let converter = os::thread::scoped(scope, "upload", convert).map_err(failed("start a thread"))?;
            let args = ["-c", "fastimport.unpackLimit=0", "fast-import", "--quiet", "--done"];
            let imported = self.git.run(&args, OwnedFd::from(theirs));
            match converter.join().expect("a panic aborts") {
                Err(upload::Error::Archive(error)) => Err(error),
                // A write fails when git has ended, and git's error has the reason.
                Err(upload::Error::Write(error)) => imported.and(Err(failed("write to git")(error))),
                Ok(()) => imported,
            }
        });
        let rejected = |error: ApiError| match error.fault() {
            Fault::PushInvalid => Fault::ArchiveInvalid.error(format!("the archive was rejected: {}", error.message)),
            _ => error,
        };
        let commit = Some(commit.map_err(rejected)?.trim().to_owned()).filter(|commit| is_id(commit));
        let commit = commit.ok_or_else(|| ApiError::new(Code::Internal, "git did not print the commit's ID"))?;
        // Packs from the blob store are named by their digest alone.
        let mut names =
            fs::read_dir(self.git.packs()).map_err(failed("list packs"))?.flatten().map(|entry| entry.file_name());
        let name = names.find_map(|name| Some(name.to_str()?.strip_prefix("pack-")?.strip_suffix(".pack")?.to_owned()));
        // An upload that is repeated within a second has no new object.
        let Some(pack) = name.map(|name| self.written(&name)).transpose()? else { return Ok((None, commit)) };
        self.git.run(&["index-pack", "--verify", STRICT, &pack.to_string_lossy()], Stdio::null()).map_err(rejected)?;
        Ok((Some(pack), commit))
    }

    /// The ID of the commit that a tag, the branch or an abbreviated ID refers to.
    pub(crate) fn find_commit(&self, name: &str) -> Result<Option<String>, ApiError> {
        let Some(object) = refs::resolve(&self.record.refs, name) else { return Ok(None) };
        Ok(self.kinds([&format!("{object}^{{commit}}")])?.into_keys().find(|id| is_id(id)))
    }

    /// The git object type of each of these objects that exists.
    fn kinds<'i>(&self, ids: impl IntoIterator<Item = &'i String>) -> Result<BTreeMap<String, String>, ApiError> {
        let answer = self.git.run_with_lines(&["cat-file", "--batch-check=%(objectname) %(objecttype)"], ids)?;
        let there = answer.lines().filter_map(|line| line.split_once(' ')).filter(|(_, kind)| *kind != "missing");
        Ok(there.map(|(id, kind)| (id.to_owned(), kind.to_owned())).into_map())
    }

    fn too_large(&self) -> ApiError {
        let limit = self.session.receiver.options.repository_bytes >> 20;
        ApiError::new(Code::OverLimit, format!("the repository would be over its limit of {limit} MiB"))
            .hint("remove large files; for a push, remove them from the history (git filter-repo) and use --force")
    }

    /// Adds a received pack to the repository before the build, so that it is not sent again after a failure.
    pub(crate) fn keep(&mut self, mut pack: PathBuf, updates: &[Update], commit: &str) -> Result<(), ApiError> {
        let sum = |packs: &[Content]| packs.iter().map(|pack| pack.bytes).sum::<u64>();
        let is_over = |record: &Repository, pack: &Path| {
            sum(&record.packs) + size(pack) > self.session.receiver.options.repository_bytes
                || record.shallow.len() > REFS_MAX
        };
        if is_over(&self.record, &pack) {
            // Keep only the objects that will be reachable from the refs.
            self.is_pruned = true;
            self.record.tips.clear();
            self.record
                .refs
                .retain(|name, _| !name.starts_with(HEADS) && updates.iter().all(|update| update.name != *name));
            pack = self.merge(0, updates, commit)?;
        } else if self.record.packs.len() >= PACKS_MAX {
            // A first pack that is larger than the rest is not rewritten at every merge.
            pack =
                self.merge(usize::from(self.record.packs[0].bytes > sum(&self.record.packs[1..])), updates, commit)?;
        }
        if is_over(&self.record, &pack) {
            return Err(self.too_large());
        }
        if size(&pack) > EMPTY_PACK_BYTES {
            let failed = failed("keep the pack");
            let mut file = take_over(&pack.with_extension("idx")).and_then(|_| take_over(&pack)).map_err(failed)?;
            let content = self.session.context.store(&mut file)?;
            link(&pack, &self.cached(&content.digest)).map_err(failed)?;
            if !self.record.packs.contains(&content) {
                self.record.packs.push(content);
            }
        }
        refs::remember(&mut self.record, commit);
        if self.is_pruned { Ok(()) } else { self.save() }
    }

    /// Merges all packs except the first `kept` into one, and drops unreachable objects.
    fn merge(&mut self, kept: usize, updates: &[Update], commit: &str) -> Result<PathBuf, ApiError> {
        self.record.packs.truncate(kept);
        let Repository { packs, refs, tips, .. } = &self.record;
        let names: Vec<String> = packs.iter().map(|pack| format!("{}.pack", pack.digest)).collect();
        let mut args = vec!["pack-objects", "--quiet", "--revs", "--delta-base-offset", "objects/pack/pack"];
        args.extend(names.iter().flat_map(|name| ["--keep-pack", name]));
        let commit = commit.to_owned();
        let pushed = updates.iter().map(|update| &update.new).filter(|id| *id != NONE).chain([&commit]);
        let merged = self.written(&self.git.run_with_lines(&args, refs.values().chain(tips).chain(pushed))?)?;
        for entry in fs::read_dir(self.git.packs()).map_err(failed("list packs"))?.flatten() {
            let pack = entry.path().with_extension("pack");
            if pack != merged && !names.iter().any(|name| pack.ends_with(name)) {
                fs::remove_file(entry.path()).map_err(failed("remove a pack"))?;
            }
        }
        self.record.shallow = self.kinds(&self.record.shallow)?.into_keys().into_set();
        Ok(merged)
    }

    pub(crate) fn save(&mut self) -> Result<(), ApiError> {
        let builder::Context { builder, app, .. } = &self.session.context;
        self.record = builder.controller.call(&endpoints::REPOSITORY_SET, &[app.id.as_str()], &self.record)?;
        Ok(())
    }

    pub(crate) fn tree(&self, commit: &str) -> Result<Tree, ApiError> {
        let mut run = self.git.start(self.git.command(&["ls-tree", "-r", "-t", "-l", "-z", commit]))?;
        let (mut lines, mut line, mut tree) = (BufReader::new(run.output()), Vec::new(), Tree::default());
        while lines.by_ref().take(LINE_BYTES_MAX).read_until(0, &mut line).map_err(failed("list the commit"))? > 0 {
            tree.add(&String::from_utf8_lossy(&line))?;
            line.clear();
        }
        run.finish().and(Ok(tree))
    }
}

pub(crate) fn size(file: &Path) -> u64 {
    fs::metadata(file).map_or(0, |meta| meta.len())
}

/// Opens a file that git wrote, and changes its owner so that git cannot modify it. Other sessions will rely on it.
fn take_over(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK).open(path)?;
    if !file.metadata().is_ok_and(|meta| meta.is_file() && meta.uid() == GIT_UID) {
        return Err(io::Error::other(Fault::PushInvalid.error("git did not write a pack")));
    }
    fchown(&file, Some(0), Some(0)).and(Ok(file))
}
