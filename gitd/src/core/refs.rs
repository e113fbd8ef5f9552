//! Selects the update of a push that is deployed. A repository's refs are its tags, and one branch at the running commit.

use api::controller::{PreviewBranch, Repository};
pub use forge::messages::is_commit as is_id;
use stdx::IntoTree as _;
use types::app::Map;
use types::{ApiError, Fault};

/// The object ID of a ref that does not exist.
pub const NONE: &str = "0000000000000000000000000000000000000000";

/// The prefix of full branch names.
pub const HEADS: &str = "refs/heads/";
const TAGS: &str = "refs/tags/";

/// Refs of a repository. All refs are stored in one row.
pub const REFS_MAX: usize = 2_000;

/// Recent commits that are retained. The branch follows a rollback to any of them.
const TIPS_MAX: usize = 100;

/// A ref update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// The value that was advertised to the client.
    pub old: String,
    /// The new value.
    pub new: String,
    /// The ref's full name.
    pub name: String,
}

fn is_name(name: &str) -> bool {
    name.starts_with("refs/") && forge::messages::is_branch(name)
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

    /// The ref's name without its prefix.
    #[must_use]
    pub fn short(&self) -> &str {
        [HEADS, TAGS].iter().find_map(|start| self.name.strip_prefix(start)).unwrap_or(&self.name)
    }
}

fn refusal(message: String, command: &str) -> ApiError {
    Fault::GitBranchNotDeployed.error(message).hint(format!("to deploy: {command}"))
}

/// Selects the update to deploy: that of the app's `chosen` branch, or else of `main` or `master`.
///
/// # Errors
/// If there is no such update. The hint has the command that deploys.
pub fn choose<'a>(updates: &'a [Update], chosen: Option<&str>) -> Result<&'a Update, ApiError> {
    let main = chosen.unwrap_or("main");
    // Tags come along with a branch when `push.followTags` is set, and are kept.
    let branches: Vec<&Update> = updates.iter().filter(|update| !update.name.starts_with(TAGS)).collect();
    let update = match (branches.as_slice(), updates) {
        ([branch], _) => *branch,
        ([], [tag]) => tag,
        _ => {
            let message = format!("{} branches or tags were pushed, but only one can be deployed", updates.len());
            return Err(refusal(message, &format!("git push slipway {main}")));
        }
    };
    let name = update.short();
    if !update.name.starts_with(HEADS) {
        Err(refusal(
            format!("{name} is not a branch, and only {main} deploys"),
            &format!("git push slipway '{name}^{{}}:{HEADS}{main}'"),
        ))
    } else if !deploys(name, chosen) {
        Err(refusal(
            format!(
                "the branch {name} does not deploy; {main} does, and others get previews after `slipway previews on`"
            ),
            &format!("git push slipway {name}:{main}"),
        ))
    } else if update.new == NONE {
        let error = Fault::GitBranchNotDeployed.error(format!("{name} is the deploy branch and cannot be deleted"));
        Err(error.hint("slipway scale web=0, or slipway delete"))
    } else {
        Ok(update)
    }
}

/// The updates of a push that is for previews: one branch other than the app's own, or the deletion of several. Empty for any other.
#[must_use]
pub fn for_previews<'a>(updates: &'a [Update], chosen: Option<&str>) -> Vec<&'a Update> {
    let branches: Vec<&Update> = updates.iter().filter(|update| !update.name.starts_with(TAGS)).collect();
    let is_other = |update: &&Update| update.name.starts_with(HEADS) && !deploys(update.short(), chosen);
    let is_whole = branches.len() == 1 || branches.iter().all(|update| update.new == NONE);
    if is_whole && branches.iter().all(is_other) { branches } else { Vec::new() }
}

/// Whether a branch deploys the app itself.
#[must_use]
pub fn deploys(branch: &str, chosen: Option<&str>) -> bool {
    chosen.map_or(matches!(branch, "main" | "master"), |chosen| chosen == branch)
}

/// The ref of a branch, if its name is valid.
#[must_use]
pub fn head(branch: &str, commit: &str) -> Option<(String, String)> {
    Some((format!("{HEADS}{branch}"), commit.to_owned())).filter(|(name, _)| is_name(name))
}

/// Checks the type of the object that is pushed to a ref. `kind` is its git type, or `None` if it is missing.
///
/// # Errors
/// If the object is missing, or a branch would point to something other than a commit, such as an annotated tag.
pub fn check_kind(kind: Option<&str>, update: &Update) -> Result<(), ApiError> {
    match kind {
        None if update.new != NONE => Err(Fault::PushInvalid.error(format!("{} was not sent", update.new))),
        Some(kind) if kind != "commit" && update.name.starts_with(HEADS) => Err(refusal(
            format!("a {kind} was pushed to {}, but a branch must point to a commit", update.short()),
            &format!("git push slipway 'TAG^{{}}:{}', with the tag's name", update.name),
        )),
        _ => Ok(()),
    }
}

/// The refs after a push. `main` and `master` never coexist: otherwise a push of one could be "up to date" while the other is deployed.
///
/// # Errors
/// If a ref has changed since it was advertised, or the refs are too many or conflict.
pub fn apply(refs: &Map, updates: &[Update]) -> Result<Map, ApiError> {
    let mut after = refs.clone();
    after.retain(|name, _| !name.starts_with(HEADS));
    for update in updates {
        if refs.get(&update.name).map_or(NONE, String::as_str) != update.old {
            let error = Fault::Conflict.error(format!("{} has moved since this push began", update.short()));
            return Err(error.hint("`git pull slipway` fetches the newer commits"));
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

/// Checks that a branch can exist beside these refs. git stores a ref as a file, so none can be below another.
///
/// # Errors
/// Names the other branch.
pub fn check_nesting(refs: &Map, update: &Update) -> Result<(), ApiError> {
    let is_below = |one: &str, other: &str| one.strip_prefix(other).is_some_and(|rest| rest.starts_with('/'));
    let Some(other) = refs.keys().find(|name| is_below(name, &update.name) || is_below(&update.name, name)) else {
        return Ok(());
    };
    let other = other.strip_prefix(HEADS).unwrap_or(other);
    let error = Fault::Conflict.error(format!("git cannot have the branches {} and {other} together", update.short()));
    Err(error.hint(format!("rename the branch, or end the other's preview with `git push slipway --delete {other}`")))
}

/// Points the branch at the running commit, given with its branch. This repairs it after a rollback or a crash.
/// A running upload leaves no branch, so that the next push of any commit deploys. It is kept as the newest tip instead.
pub fn follow(repository: &mut Repository, running: Option<(&str, Option<&str>)>) {
    let branches = || repository.refs.iter().filter(|(name, _)| name.starts_with(HEADS)).map(|(_, id)| id);
    let running = running.filter(|(commit, _)| branches().chain(&repository.tips).any(|id| id == commit));
    repository.refs.retain(|name, _| !name.starts_with(HEADS));
    match running {
        Some((commit, Some(branch))) => repository.refs.extend(head(branch, commit)),
        Some((commit, None)) => remember(repository, commit),
        None => {}
    }
}

/// Adds the branches of previews to a repository, as clients see it. Their packs follow its own.
pub fn add_branches(repository: &mut Repository, branches: &[PreviewBranch]) {
    for branch in branches {
        repository.refs.extend(head(&branch.branch, &branch.commit));
        repository.shallow.extend(branch.shallow.iter().cloned());
        for pack in &branch.packs {
            if !repository.packs.contains(pack) {
                repository.packs.push(pack.clone());
            }
        }
    }
}

/// The refs once a commit is deployed without a push: the tags, and the branch if the commit has one.
#[must_use]
pub fn with_branch(refs: &Map, branch: Option<&str>, commit: &str) -> Map {
    let tags = refs.clone().into_iter().filter(|(name, _)| !name.starts_with(HEADS));
    tags.chain(branch.and_then(|branch| head(branch, commit))).into_map()
}

/// The object that a user's name stands for: a tag, the branch, or a possibly abbreviated ID.
#[must_use]
pub fn resolve(refs: &Map, name: &str) -> Option<String> {
    let is_hex = (4..=NONE.len()).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let named = [TAGS, HEADS].iter().find_map(|prefix| refs.get(&format!("{prefix}{name}")));
    named.cloned().or_else(|| is_hex.then(|| name.to_ascii_lowercase()))
}

/// Records a complete commit as the newest tip, which protects it from garbage collection.
pub fn remember(repository: &mut Repository, commit: &str) {
    repository.tips.retain(|tip| tip != commit);
    repository.tips.insert(0, commit.to_owned());
    repository.tips.truncate(TIPS_MAX);
}

#[cfg(test)]
mod tests;
