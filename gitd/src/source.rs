//! A commit of an app's repository as the source of a build.

use std::io::Read;

use api::controller::Repository;
use builder::{BuildState, Outcome, Revision, Source};
use types::ApiError;
use types::app::Map;

use crate::core::source::Tree;
use crate::repository::Workspace;

pub(crate) struct Commit<'a> {
    pub(crate) workspace: Workspace<'a>,
    pub(crate) id: String,
    pub(crate) tree: Tree,
    /// The repository's refs once this commit is deployed.
    pub(crate) refs: Map,
}

impl Commit<'_> {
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
        let Repository { pins, layers, cache, steps, built, .. } = self.workspace.record.clone();
        BuildState { pins, layers, cache, steps, built }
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
        let BuildState { pins, layers, cache, steps, built } = state.clone();
        let record = &mut self.workspace.record;
        *record = Repository { pins, layers, cache, steps, built, ..std::mem::take(record) };
        match outcome {
            Outcome::Deployed => record.refs = std::mem::take(&mut self.refs),
            Outcome::NotDeployed if self.workspace.is_pruned => return Ok(()),
            Outcome::NotDeployed => {}
        }
        self.workspace.save()
    }
}
