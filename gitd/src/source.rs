//! A commit of an app's repository as the source of a build.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use api::controller::{BuildResult, Repository};
use api::phases::Phases;
use builder::{BuildLock, BuildOption, BuildState, Goal, Input, Outcome, Output, Revision, ServiceBuild, Source};
use types::ApiError;
use types::app::{Map, Release};

use crate::core::refs::{self, Update};
use crate::core::source::Tree;
use crate::limits::SUBJECT_CHARS_MAX;
use crate::repository::Workspace;
use crate::session::Session;

pub(crate) struct Commit<'a> {
    pub(crate) workspace: Workspace<'a>,
    pub(crate) id: String,
    pub(crate) tree: Tree,
    /// The repository's refs once this commit is deployed.
    pub(crate) refs: Map,
}

impl<'a> Commit<'a> {
    /// Checks the commit that a received pack is for, and stores the pack.
    pub(crate) fn keep(
        mut workspace: Workspace<'a>,
        pack: PathBuf,
        (updates, id): (&[Update], &str),
        refs: Map,
    ) -> Result<Commit<'a>, ApiError> {
        let tree = workspace.tree(id)?;
        workspace.keep(pack, updates, id)?;
        Ok(Commit { workspace, id: id.to_owned(), tree, refs })
    }

    /// Stores an archive as a commit of the app's repository. Returns it with the app's current release.
    pub(crate) fn import(
        session: &'a Session<'a>,
        archive: File,
        subject: &str,
    ) -> Result<(Commit<'a>, Option<Release>), ApiError> {
        let (record, current) = session.repository()?;
        let mut workspace = Workspace::open(session, record)?;
        let (pack, id) = workspace.import(archive, subject)?;
        let tree = workspace.tree(&id)?;
        let refs = refs::with_branch(&workspace.record.refs, None, &id);
        if let Some(pack) = pack {
            workspace.keep(pack, &[], &id)?;
        }
        workspace.git.disable_conversions()?;
        Ok((Commit { workspace, id, tree, refs }, current))
    }

    pub(crate) fn revision(&self, branch: Option<&str>) -> Result<Revision, ApiError> {
        let line = self.workspace.git.head(&["log", "-1", "--format=%T %s", &self.id])?;
        let (tree, subject) = line.split_once(' ').unwrap_or_default();
        Ok(Revision {
            commit: self.id.clone(),
            tree: tree.to_owned(),
            subject: subject.to_owned(),
            branch: branch.map(str::to_owned),
            submodules: self.tree.submodules.clone(),
        })
    }

    pub(crate) fn state(&self) -> BuildState {
        let Repository { pins, layers, cache, steps, built, notes, .. } = self.workspace.record.clone();
        BuildState { pins, layers, cache, steps, built, notes }
    }
}

impl Source for Commit<'_> {
    fn file(&self, path: &str) -> Result<Option<Vec<u8>>, ApiError> {
        let read = |path| self.workspace.git.head_bytes(&["cat-file", "blob", &format!("{}:{path}", self.id)]);
        self.tree.manifests.iter().find(|other| *other == path).map(read).transpose()
    }

    fn names(&self, directory: &str) -> Vec<String> {
        let list = self.workspace.git.head(&["ls-tree", "-z", "--name-only", &format!("{}:{directory}", self.id)]);
        list.unwrap_or_default().split_terminator('\0').map(str::to_owned).collect()
    }

    fn archive(&self) -> Result<Box<dyn Read + Send>, ApiError> {
        let git = &self.workspace.git;
        Ok(Box::new(git.start(git.command(&["archive", "--format=tar", &self.id]))?))
    }

    /// The branch follows the current release on every read, so a deployment stands even if this fails.
    fn save(&mut self, state: &BuildState, outcome: Outcome) -> Result<(), ApiError> {
        let BuildState { pins, layers, cache, steps, built, notes } = state.clone();
        let record = &mut self.workspace.record;
        *record = Repository { pins, layers, cache, steps, built, notes, ..std::mem::take(record) };
        match outcome {
            Outcome::Deployed => record.refs = std::mem::take(&mut self.refs),
            Outcome::NotDeployed if self.workspace.is_pruned => return Ok(()),
            Outcome::NotDeployed => {}
        }
        self.workspace.save()
    }

    fn build_service(&self, build: ServiceBuild<'_>, output: &Output<'_>) -> Result<BuildResult, ApiError> {
        let ServiceBuild { app, controller, archive, subject, release, options } = build;
        let session = &self.workspace.session.switch_to(app, controller)?;
        let (lock, phases) = (session.lock(output)?, Phases::begin(os::clock::now(), "Receiving"));
        let (commit, current) = Commit::import(session, archive, &os::text::printable(subject, SUBJECT_CHARS_MAX))?;
        Started { session, output, lock, options, goal: Goal::Image(release.to_owned()), current, phases }
            .run(commit, None)
    }
}

/// A request that holds its app's build lock.
pub(crate) struct Started<'a> {
    pub(crate) session: &'a Session<'a>,
    pub(crate) output: &'a Output<'a>,
    pub(crate) lock: BuildLock<'a>,
    pub(crate) options: BTreeSet<BuildOption>,
    pub(crate) goal: Goal,
    pub(crate) current: Option<Release>,
    pub(crate) phases: Phases,
}

impl Started<'_> {
    pub(crate) fn run(self, mut commit: Commit<'_>, branch: Option<&str>) -> Result<BuildResult, ApiError> {
        let Started { session, output, lock, options, goal, current, phases } = self;
        // The branch can follow only a remembered commit, and a merge of packs keeps only those.
        refs::remember(&mut commit.workspace.record, &commit.id);
        let input =
            Input { lock, revision: commit.revision(branch)?, state: commit.state(), options, goal, current, phases };
        Ok(builder::run(&session.context, output, &mut commit, input))
    }
}
