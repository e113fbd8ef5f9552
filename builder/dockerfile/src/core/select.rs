//! Selects the files that a `COPY` or an `ADD` reads, in the build context or in the root of another stage.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::path::{Component, Path, PathBuf};

use super::pattern::{Ignore, PathPattern, has_wildcards};
use crate::limits::{LINKS_MAX, PATH_COST_BYTES, PATTERN_BYTES_MAX, SELECTED_BYTES_MAX, VISITED_BYTES_MAX};
use crate::request::Sources;

mod mistakes;

pub use mistakes::{in_other_case, leaves_root};

/// Files by their relative paths. No path that is passed leads through a link.
pub trait Tree {
    /// The file at a path, if there is one. The empty path is the root.
    fn node(&self, path: &Path) -> Option<Node>;

    /// The names in a directory, in order.
    ///
    /// # Errors
    /// If it cannot be read.
    fn children(&self, directory: &Path) -> Result<Vec<OsString>, String>;
}

/// The kind of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link, with its target.
    Symlink(PathBuf),
}

/// The way in which a selected file is placed at the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A file that is a source itself. It becomes the destination, unless that is a directory.
    File,
    /// A directory that is a source itself. Only its contents are copied into a destination that exists.
    Root,
    /// An entry of such a directory.
    Inside,
}

impl Role {
    /// The name of an entry with this role in the tar that a job receives.
    #[must_use]
    pub fn entry_name(self, name: &Path) -> PathBuf {
        match self {
            Role::File => Path::new("file").join(name),
            Role::Root => PathBuf::from("tree"),
            Role::Inside => Path::new("tree").join(name),
        }
    }

    /// The reverse of [`Role::entry_name`].
    pub(crate) fn of_entry(entry: &Path) -> Option<(Role, &Path)> {
        match (entry.strip_prefix("file"), entry.strip_prefix("tree")) {
            (Ok(name), _) => Some((Role::File, name)),
            (_, Ok(name)) => Some((if name.as_os_str().is_empty() { Role::Root } else { Role::Inside }, name)),
            _ => None,
        }
    }
}

/// A file to copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selected {
    /// Its path in the tree.
    pub path: PathBuf,
    /// Its role.
    pub role: Role,
    /// Its path below the destination.
    pub name: PathBuf,
}

/// The reason that sources cannot be selected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SelectError {
    /// The tree lacks this source.
    Missing(String),
    /// Any other reason.
    Invalid(String),
}

impl From<String> for SelectError {
    fn from(cause: String) -> SelectError {
        SelectError::Invalid(cause)
    }
}

/// Follows the links in a path as a process with the tree as its root would. Returns `None` if it leads nowhere.
#[must_use]
pub fn resolve(tree: &dyn Tree, path: &Path) -> Option<(PathBuf, Node)> {
    let parts = |path: &Path| Vec::from_iter(path.components().rev().map(|part| part.as_os_str().to_owned()));
    let mut pending = parts(path);
    let mut found = PathBuf::new();
    let mut links = 0;
    while let Some(part) = pending.pop() {
        match Path::new(&part).components().next()? {
            Component::RootDir => found.clear(),
            Component::ParentDir => drop(found.pop()),
            Component::Normal(name) => match tree.node(&found.join(name))? {
                Node::Symlink(target) if links < LINKS_MAX => {
                    links += 1;
                    pending.extend(parts(&target));
                }
                Node::Symlink(_) => return None,
                Node::File if !pending.is_empty() => return None,
                _ => found.push(name),
            },
            _ => {}
        }
    }
    tree.node(&found).map(|node| (found, node))
}

/// The files to copy, each after its parents. A pattern that matches nothing selects nothing, as in Docker.
///
/// # Errors
/// If a source is missing, a pattern is invalid, or there are too many files.
pub fn select(tree: &dyn Tree, sources: &Sources) -> Result<Vec<Selected>, SelectError> {
    let tree = Metered { tree, bytes: Cell::new(0) };
    let selected = select_in(&tree, sources);
    if tree.bytes.get() > VISITED_BYTES_MAX { Err(too_many().into()) } else { selected }
}

/// A tree that is empty once too much of it was looked at.
struct Metered<'a> {
    tree: &'a dyn Tree,
    bytes: Cell<usize>,
}

impl Metered<'_> {
    fn charge(&self, bytes: usize) -> bool {
        self.bytes.set(self.bytes.get() + bytes);
        self.bytes.get() <= VISITED_BYTES_MAX
    }
}

impl Tree for Metered<'_> {
    fn node(&self, path: &Path) -> Option<Node> {
        let node = self.tree.node(path);
        let target = if let Some(Node::Symlink(target)) = &node { cost(target) * 8 } else { 0 };
        node.filter(|_| self.charge(cost(path) + target))
    }

    fn children(&self, directory: &Path) -> Result<Vec<OsString>, String> {
        let names = self.tree.children(directory)?;
        let bytes = names.iter().map(|name| cost(directory) + name.len()).sum();
        if self.charge(bytes) { Ok(names) } else { Err(too_many()) }
    }
}

fn cost(path: &Path) -> usize {
    path.as_os_str().len() + PATH_COST_BYTES
}

fn select_in(tree: &dyn Tree, sources: &Sources) -> Result<Vec<Selected>, SelectError> {
    let excluded = Ignore::parse(sources.excluded.iter().map(String::as_str)).map_err(|error| error.cause)?;
    let mut selection = Selection { tree, excluded, selected: Vec::new(), bytes: 0 };
    for source in &sources.paths {
        let (kept, pattern) = match source.split_once("/./").filter(|_| sources.keeps_parents) {
            Some((base, rest)) => (types::process::normal_path(base), format!("{base}/{rest}")),
            None => (String::from("/"), source.clone()),
        };
        let pattern = types::process::normal_path(&pattern);
        let pattern = &pattern[1..];
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(format!("a source is longer than {PATTERN_BYTES_MAX} bytes").into());
        }
        // `[id].js` is a file's name more often than a pattern.
        let is_literal = !has_wildcards(pattern) || resolve(tree, Path::new(pattern)).is_some();
        let paths =
            if is_literal { vec![PathBuf::from(pattern)] } else { expand(tree, pattern, sources.keeps_parents)? };
        for path in paths {
            let found = resolve(tree, &path);
            let (real, node) = match found.or_else(|| dangling(tree, &path).filter(|_| !is_literal)) {
                Some(found) => found,
                None => return Err(SelectError::Missing(source.clone())),
            };
            match sources.keeps_parents {
                true => selection.add_with_parents(&path, Path::new(&kept[1..]), (real, node))?,
                false => selection.add(path.file_name().unwrap_or_default(), (real, node))?,
            }
        }
    }
    Ok(selection.selected)
}

/// A link that leads nowhere.
fn dangling(tree: &dyn Tree, path: &Path) -> Option<(PathBuf, Node)> {
    let real = resolve(tree, path.parent()?)?.0.join(path.file_name()?);
    tree.node(&real).map(|node| (real, node))
}

/// The paths that a pattern matches. A `**` matches any number of directories only if `is_deep`.
fn expand(tree: &dyn Tree, pattern: &str, is_deep: bool) -> Result<Vec<PathBuf>, String> {
    let mut paths = vec![PathBuf::new()];
    let mut rest = pattern;
    while !rest.is_empty() {
        let (part, after) = rest.split_once('/').unwrap_or((rest, ""));
        let is_deep = is_deep && part.contains("**");
        let matcher = PathPattern::new(if is_deep { rest } else { part })?;
        let mut next = Vec::new();
        let mut bytes = 0;
        for path in paths {
            let Some((real, Node::Directory)) = resolve(tree, &path) else { continue };
            let mut pending = vec![PathBuf::new()];
            while let Some(below) = pending.pop() {
                for name in tree.children(&real.join(&below))?.into_iter().map(|name| below.join(name)) {
                    if matcher.matches(&name.to_string_lossy()) {
                        bytes += cost(&path) + cost(&name);
                        if bytes > SELECTED_BYTES_MAX / 2 {
                            return Err(too_many());
                        }
                        next.push(path.join(name));
                    } else if is_deep && tree.node(&real.join(&name)) == Some(Node::Directory) {
                        pending.push(name);
                    }
                }
            }
        }
        paths = next;
        rest = if is_deep { "" } else { after };
    }
    Ok(paths)
}

fn too_many() -> String {
    "the sources have too many files".to_owned()
}

struct Selection<'a> {
    tree: &'a dyn Tree,
    excluded: Ignore,
    selected: Vec<Selected>,
    bytes: usize,
}

impl Selection<'_> {
    fn push(&mut self, path: PathBuf, role: Role, name: PathBuf) -> Result<(), String> {
        self.bytes += cost(&path) + cost(&name);
        self.selected.push(Selected { path, role, name });
        if self.bytes > SELECTED_BYTES_MAX { Err(too_many()) } else { Ok(()) }
    }

    fn add(&mut self, name: &OsStr, (real, node): (PathBuf, Node)) -> Result<(), String> {
        if node == Node::Directory {
            self.push(real.clone(), Role::Root, PathBuf::new())?;
            self.add_contents(&real, Path::new(""))
        } else if self.excluded.excludes(&name.to_string_lossy()) {
            Ok(())
        } else {
            self.push(real, Role::File, name.into())
        }
    }

    /// Adds a path with the directories between `base` and it.
    fn add_with_parents(&mut self, path: &Path, base: &Path, (real, node): (PathBuf, Node)) -> Result<(), String> {
        let name = PathBuf::from_iter(path.components().skip(base.components().count()));
        if self.excluded.excludes(&name.to_string_lossy()) {
            return Ok(());
        }
        let parents = Vec::from_iter(name.ancestors().zip(path.ancestors()).skip(1));
        for (name, path) in parents.into_iter().rev().skip(1) {
            let (real, _) = resolve(self.tree, path).ok_or("a directory of the source has disappeared")?;
            self.push(real, Role::Inside, name.to_owned())?;
        }
        if !name.as_os_str().is_empty() {
            self.push(real.clone(), Role::Inside, name.clone())?;
        }
        if node == Node::Directory { self.add_contents(&real, &name) } else { Ok(()) }
    }

    /// Adds everything in the directory `top`, below the name `prefix`.
    fn add_contents(&mut self, top: &Path, prefix: &Path) -> Result<(), String> {
        let children = |tree: &dyn Tree, below: &Path| {
            Ok::<_, String>(Vec::from_iter(
                tree.children(&top.join(below))?.into_iter().rev().map(|name| below.join(name)),
            ))
        };
        let mut pending = children(self.tree, Path::new(""))?;
        while let Some(below) = pending.pop() {
            let path = top.join(&below);
            let name = prefix.join(&below);
            let Some(node) = self.tree.node(&path) else { continue };
            // An exception may include a file of an excluded directory.
            if node == Node::Directory {
                pending.extend(children(self.tree, &below)?);
            }
            if !self.excluded.excludes(&name.to_string_lossy()) {
                self.push(path, Role::Inside, name)?;
            }
        }
        Ok(())
    }
}
