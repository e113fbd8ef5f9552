//! Which of a push's updates is deployed, and what the refs of a repository are: its tags, and one branch with the commit that runs.

use api::controller::Repository;
use types::app::Map;
use types::{ApiError, Fault};

/// The object id of a ref that is not there.
pub const NONE: &str = "0000000000000000000000000000000000000000";

/// What the full names of branches begin with.
pub const HEADS: &str = "refs/heads/";
const TAGS: &str = "refs/tags/";

/// Refs of a repository, and the bytes of one's name: all are one row of the store.
pub const REFS_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 200;

/// Pushed commits that are remembered: as far as this, a rollback takes the branch along.
const TIPS_MAX: usize = 100;

/// A ref that is to move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// What the client was told that it is.
    pub old: String,
    /// What it is to be.
    pub new: String,
    /// Its full name.
    pub name: String,
}

/// Whether this is an object id.
#[must_use]
pub fn is_id(text: &str) -> bool {
    text.len() == NONE.len() && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The rules of git-check-ref-format(1).
fn is_name(name: &str) -> bool {
    name.starts_with("refs/")
        && name.len() <= NAME_BYTES_MAX
        && name.split('/').all(|part| !part.is_empty() && !part.starts_with('.') && !part.ends_with(".lock"))
        && !name.contains(|c: char| c.is_control() || " ~^:?*[\\".contains(c))
        && !["..", "@{"].iter().any(|pair| name.contains(pair))
        && !name.ends_with('.')
}

impl Update {
    /// Parse `OLD NEW NAME`.
    #[must_use]
    pub fn parse(line: &str) -> Option<Update> {
        let (old, rest) = line.split_once(' ')?;
        let (new, name) = rest.split_once(' ')?;
        (is_id(old) && is_id(new) && is_name(name)).then(|| Update {
            old: old.to_owned(),
            new: new.to_owned(),
            name: name.to_owned(),
        })
    }

    /// Its name as people say it.
    #[must_use]
    pub fn short(&self) -> &str {
        [HEADS, TAGS].iter().find_map(|start| self.name.strip_prefix(start)).unwrap_or(&self.name)
    }
}

fn refusal(message: String, command: &str) -> ApiError {
    Fault::GitBranchNotDeployed.error(message).hint(format!("to deploy: {command}"))
}

/// The one update that is deployed: that of the app's `chosen` branch, else of `main` or `master`.
///
/// # Errors
/// Says which command deploys instead.
pub fn choose<'a>(updates: &'a [Update], chosen: Option<&str>) -> Result<&'a Update, ApiError> {
    let main = chosen.unwrap_or("main");
    // Tags come along with a branch when `push.followTags` is set, and are kept.
    let branches: Vec<&Update> = updates.iter().filter(|update| !update.name.starts_with(TAGS)).collect();
    let update = match (branches.as_slice(), updates) {
        ([branch], _) => *branch,
        ([], [tag]) => tag,
        _ => {
            let message = format!("{} branches or tags were pushed, and one is deployed at a time", updates.len());
            return Err(refusal(message, &format!("git push slipway {main}")));
        }
    };
    let name = update.short();
    if !update.name.starts_with(HEADS) {
        Err(refusal(
            format!("{name} is no branch, and only {main} deploys"),
            &format!("git push slipway '{name}^{{}}:{HEADS}{main}'"),
        ))
    } else if name != main && (chosen.is_some() || name != "master") {
        Err(refusal(
            format!("the branch {name} does not deploy; {main} does"),
            &format!("git push slipway {name}:{main}"),
        ))
    } else if update.new == NONE {
        let error = Fault::GitBranchNotDeployed.error(format!("{name} is what runs and cannot be deleted"));
        Err(error.hint("slipway scale web=0, or slipway delete"))
    } else {
        Ok(update)
    }
}

/// Whether a ref can hold what is pushed to it: `kind` is git's word for the object, if it is there.
///
/// # Errors
/// An annotated tag is an object of its own, and no branch holds one.
pub fn check_kind(kind: Option<&str>, update: &Update) -> Result<(), ApiError> {
    match kind {
        None if update.new != NONE => Err(Fault::PushInvalid.error(format!("{} was not sent", update.new))),
        Some(kind) if kind != "commit" && update.name.starts_with(HEADS) => Err(refusal(
            format!("a {kind} was pushed to {}, and a branch holds commits", update.short()),
            &format!("git push slipway 'TAG^{{}}:{}', with the tag's name", update.name),
        )),
        _ => Ok(()),
    }
}

/// The refs after a push. If `main` and `master` could both be there, pushing one would be "up to date" while the other runs.
///
/// # Errors
/// When one has moved since the client was told of it, or they would not be valid together.
pub fn apply(refs: &Map, updates: &[Update]) -> Result<Map, ApiError> {
    let mut after = refs.clone();
    after.retain(|name, _| !name.starts_with(HEADS));
    for update in updates {
        if refs.get(&update.name).map_or(NONE, String::as_str) != update.old {
            let error = Fault::Conflict.error(format!("{} has moved since this push began", update.short()));
            return Err(error.hint("`git pull slipway` brings what was pushed meanwhile"));
        }
        after.insert(update.name.clone(), update.new.clone());
    }
    after.retain(|_, id| id != NONE);
    if after.len() > REFS_MAX {
        return Err(Fault::OverLimit
            .error(format!("a repository has at most {REFS_MAX} refs"))
            .hint("push with --no-follow-tags"));
    }
    match after.keys().find(|name| name.match_indices('/').any(|(at, _)| after.contains_key(&name[..at]))) {
        Some(name) => Err(Fault::PushInvalid.error(format!("{name} is below another ref"))),
        None => Ok(after),
    }
}

/// Have the branch be what runs, as `(branch, commit)`: after a rollback, and when a receiver died before it moved it.
pub fn follow(repository: &mut Repository, running: Option<(&str, &str)>) {
    let branches = || repository.refs.iter().filter(|(name, _)| name.starts_with(HEADS)).map(|(_, id)| id);
    let running = running.filter(|(_, commit)| branches().chain(&repository.tips).any(|id| id == commit));
    let running = running.map(|(branch, commit)| (format!("{HEADS}{branch}"), commit.to_owned()));
    repository.refs.retain(|name, _| !name.starts_with(HEADS));
    repository.refs.extend(running.filter(|(name, _)| is_name(name)));
}

/// Note that all of a commit is there.
pub fn remember(repository: &mut Repository, commit: &str) {
    repository.tips.retain(|tip| tip != commit);
    repository.tips.insert(0, commit.to_owned());
    repository.tips.truncate(TIPS_MAX);
}

#[cfg(test)]
mod tests;
