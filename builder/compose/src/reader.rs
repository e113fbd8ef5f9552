//! The state of one load: access to files and variables, the size limit, and the findings so far.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use crate::dotenv::{self, Assigned};
use crate::interpolate::{Failure, Interpolated, interpolate};
use crate::limits::{Budget, FILE_BYTES_MAX, NODE_BYTES, READS_MAX};
use crate::node::{Field, Node, Origin, Scope, Value, Variables, child_key};
use crate::yaml::{self, encoding};
use crate::{Error, FileKind, Finding, Location, Source};

/// The syntax of an env file.
#[derive(Clone, Copy)]
pub(crate) enum EnvFormat {
    Compose,
    Raw,
}

pub(crate) struct Reader<'a> {
    pub source: &'a dyn Source,
    pub working_directory: PathBuf,
    /// The project's name, once it is known.
    pub name: Option<String>,
    /// The variables of `x-slipway`, which the controller resolves.
    pub declared: BTreeSet<String>,
    pub budget: Budget,
    pub notes: Vec<Finding>,
    pub refusals: Vec<Finding>,
    reads: usize,
    /// The unset variables that have a note.
    unset: BTreeSet<String>,
    /// An unset variable of each line that has one.
    unset_by_line: BTreeMap<Location, String>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(source: &'a dyn Source, working_directory: &Path) -> Self {
        Self {
            source,
            working_directory: clean(working_directory),
            name: None,
            declared: BTreeSet::new(),
            budget: Budget::default(),
            notes: Vec::new(),
            refusals: Vec::new(),
            reads: 0,
            unset: BTreeSet::new(),
            unset_by_line: BTreeMap::new(),
        }
    }

    /// Looks a variable up in the environment, and then in the variables of env files.
    pub(crate) fn variable(&self, variables: &Variables, name: &str) -> Option<String> {
        if name == "COMPOSE_PROJECT_NAME" && self.name.is_some() {
            return self.name.clone();
        }
        if self.declared.contains(name) {
            return Some(types::compose::reference(name));
        }
        let value = self.source.variable(name).or_else(|| variables.get(name).cloned());
        // Shells on Windows do not export PWD.
        value.or_else(|| (name == "PWD").then(|| self.working_directory.display().to_string()))
    }

    /// Notes the variables that a document declares.
    pub(crate) fn declare(&mut self, document: &Node) {
        let names = Field::new(document, "").entries_of("x-slipway.variables").into_iter();
        self.declared.extend(names.filter(|(_, entry)| entry.is_map()).map(|(name, _)| name.to_owned()));
    }

    /// Returns a path as messages show it.
    pub(crate) fn display(&self, path: &Path) -> String {
        let relative = path.strip_prefix(&self.working_directory).ok().filter(|path| *path != Path::new(""));
        relative.unwrap_or(path).display().to_string()
    }

    /// Makes the local path `text` absolute, which is written at `node`.
    pub(crate) fn path(&self, node: &Node, text: &str) -> PathBuf {
        let home = || self.source.variable("HOME").or_else(|| self.source.variable("USERPROFILE"));
        clean(&match text.strip_prefix('~').and_then(|rest| Some((home()?, rest))) {
            Some((home, rest)) => Path::new(&home).join(rest.trim_start_matches(['/', '\\'])),
            None => node.origin.base.join(text),
        })
    }

    /// Reads a file. `cause` is the key that names it.
    fn read(&mut self, path: &Path, cause: Option<&Field>) -> Result<Vec<u8>, Error> {
        let finding = |message: String| cause.map_or_else(|| Finding::new(&message), |field| field.finding(&message));
        let name = self.display(path);
        self.reads += 1;
        if self.reads > READS_MAX {
            return Err(finding(format!("the project reads more than {READS_MAX} files")).into());
        }
        let bytes = self.source.read(path, FILE_BYTES_MAX as u64 + 1).map_err(|error| {
            Error::Missing(Box::new(match error.kind() {
                _ if self.source.kind(path) == Some(FileKind::Directory) => {
                    finding(format!("{name} is a directory, not a file"))
                }
                io::ErrorKind::NotFound => finding(format!("the file {name} does not exist"))
                    .with_hint("Create the file, or correct its path."),
                _ => finding(format!("cannot read {name}: {error}")),
            }))
        })?;
        yaml::check_size(&bytes, &name)?;
        self.budget.spend(bytes.len(), || Location { file: name, line: 0 })?;
        Ok(bytes)
    }

    /// Reads the documents of a Compose file, whose relative paths start at `base`.
    pub(crate) fn documents(
        &mut self,
        path: &Path,
        base: &Path,
        scope: &Rc<Scope>,
        cause: Option<&Field>,
    ) -> Result<Vec<Node>, Error> {
        let bytes = self.read(path, cause)?;
        let origin = Rc::new(Origin { name: self.display(path), base: base.to_owned(), scope: Rc::clone(scope) });
        yaml::parse(&bytes, &origin, &mut self.budget)
    }

    /// Adds the variables of an env file to `into`. In its values, the environment and `outer` take precedence over `into`.
    pub(crate) fn env_file(
        &mut self,
        path: &Path,
        format: EnvFormat,
        cause: Option<&Field>,
        outer: &[&Variables],
        into: &mut Variables,
    ) -> Result<(), Error> {
        let bytes = self.read(path, cause)?;
        let mut text = encoding::decode_lossy(&bytes);
        if !text.contains('\n') {
            // Lines that end with a carriage return alone would all be the value of the first variable.
            text = text.replace('\r', "\n");
        }
        let is_damaged = encoding::decode(&bytes).is_err();
        let file = self.display(path);
        let place = |line| Location { file: file.clone(), line };
        let assignments = match format {
            EnvFormat::Compose => dotenv::parse(&text),
            EnvFormat::Raw => dotenv::parse_raw(&text),
        };
        for assignment in assignments.map_err(|(line, message)| Finding::new(message).at(place(line)))? {
            let location = place(assignment.line);
            let inherit = |name: &str| {
                self.variable(&Variables::new(), name).or_else(|| outer.iter().find_map(|map| map.get(name).cloned()))
            };
            let value = match assignment.value {
                Assigned::Inherited => inherit(&assignment.name),
                Assigned::Literal(value) => Some(value),
                Assigned::Template(template) => {
                    let result = interpolate(&template, &|name| inherit(name).or_else(|| into.get(name).cloned()));
                    Some(self.accept(result, &location, &assignment.name)?)
                }
            };
            let Some(value) = value else { continue };
            if is_damaged && value.contains(char::REPLACEMENT_CHARACTER) {
                return Err(encoding::invalid(location));
            }
            self.budget.spend(NODE_BYTES + value.len(), || location)?;
            into.insert(assignment.name, value);
        }
        Ok(())
    }

    /// Returns `outer` with the additional variables of env files, among which the last file takes precedence.
    pub(crate) fn with_env_files(
        &mut self,
        mut outer: Variables,
        paths: &[PathBuf],
        cause: Option<&Field>,
    ) -> Result<Variables, Error> {
        let mut variables = Variables::new();
        for path in paths {
            self.env_file(path, EnvFormat::Compose, cause, &[&outer], &mut variables)?;
        }
        variables.append(&mut outer);
        Ok(variables)
    }

    /// Returns the `.env` of a directory, if it has one.
    pub(crate) fn default_env_files(&self, directory: &Path) -> Vec<PathBuf> {
        let path = directory.join(".env");
        self.source.kind(&path).filter(|kind| *kind != FileKind::Directory).map(|_| path).into_iter().collect()
    }

    /// Substitutes the variables in all strings of a tree, but not in its keys.
    pub(crate) fn interpolate(&mut self, node: &mut Node, key: &str) -> Result<(), Error> {
        self.budget.spend(key.len(), || node.location())?;
        match &mut node.value {
            Value::Text(text) if text.contains('$') => {
                let result = interpolate(text, &|name| self.variable(&node.origin.scope.variables, name));
                let text = self.accept(result, &node.location(), key)?;
                self.budget.spend(text.len(), || node.location())?;
                node.value = Value::Text(text);
            }
            Value::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.interpolate(item, &format!("{key}[{index}]"))?;
                }
            }
            Value::Map(entries) => {
                for (name, entry) in entries {
                    self.interpolate(entry, &child_key(key, name))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds the likely cause to a finding about a line with an unset variable.
    pub(crate) fn explain(&self, finding: &mut Finding) {
        if let Some(name) = finding.location.as_ref().and_then(|location| self.unset_by_line.get(location)) {
            finding.message.push_str(&format!(" (the variable {name} on this line is not set)"));
            finding.hint = Some(format!("Set {name} in the environment or in the file .env."));
        }
    }

    /// Returns an interpolated text, and adds a note at the first use of each unset variable.
    fn accept(
        &mut self,
        result: Result<Interpolated, Failure>,
        location: &Location,
        key: &str,
    ) -> Result<String, Error> {
        let finding = |message, hint| Finding { location: Some(location.clone()), key: key.to_owned(), message, hint };
        let interpolated = result.map_err(|failure| finding(failure.message, Some(failure.hint)))?;
        for name in interpolated.unset {
            self.unset_by_line.entry(location.clone()).or_insert_with(|| name.clone());
            if self.unset.insert(name.clone()) {
                self.budget.spend(NODE_BYTES + key.len(), || location.clone())?;
                let hint = "Set it in the environment or in the file .env, or write `$$` for a dollar sign.".to_owned();
                self.notes.push(finding(
                    format!("the variable {name} is not set, so it is replaced with nothing"),
                    Some(hint),
                ));
            }
        }
        Ok(interpolated.text)
    }
}

/// Removes `.` and `..` from an absolute path, without following symbolic links.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => drop(cleaned.pop()),
            component => cleaned.push(component),
        }
    }
    cleaned
}

/// Returns whether a reference is the URL of a repository or of a registry's artifact.
pub(crate) fn is_remote(reference: &str) -> bool {
    reference.contains("://") || reference.starts_with("git@") || reference.starts_with("github.com/")
}
