//! One tree from the documents of all files, with `include` and `extends` resolved.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::limits::{DEPTH_MAX, NODE_BYTES};
use crate::merge::{Resets, expand_short_forms, merge};
use crate::node::{Field, Node, Scope, Value};
use crate::reader::{Reader, is_remote};
use crate::{Error, keys};

/// The sections that `include` imports.
const IMPORTED: [&str; 7] = ["services", "networks", "volumes", "secrets", "configs", "models", "x-slipway"];

/// An interpolated document.
struct Document {
    root: Node,
    resets: Resets,
}

pub(crate) struct Assembler<'a, 'b> {
    reader: &'a mut Reader<'b>,
    /// The files whose `include` is being followed.
    including: Vec<String>,
    /// The services whose `extends` is being followed, each with its file.
    extending: Vec<String>,
    /// The files of `extends` that the current project has read.
    extended: BTreeMap<PathBuf, Rc<Document>>,
}

impl<'a, 'b> Assembler<'a, 'b> {
    pub(crate) fn new(reader: &'a mut Reader<'b>) -> Self {
        Self { reader, including: Vec::new(), extending: Vec::new(), extended: BTreeMap::new() }
    }

    /// Merges documents in their order. The result is `None` if there are none.
    pub(crate) fn assemble(&mut self, documents: Vec<Node>) -> Result<Option<Node>, Error> {
        let mut merged = None;
        for root in documents {
            let mut document = self.prepare(root)?;
            self.include(&mut document)?;
            let mut services = BTreeMap::new();
            for (name, service) in Field::new(&document.root, "").entries_of("services") {
                services.insert(name.to_owned(), self.extend(&document, name, &service)?);
            }
            if let Some(entries) = document.root.get_mut("services").and_then(Node::entries_mut) {
                *entries = services;
            }
            overlay(&mut merged, document.root, &document.resets);
        }
        Ok(merged)
    }

    fn prepare(&mut self, mut root: Node) -> Result<Document, Error> {
        if root.entries_mut().is_none() {
            return Err(Field::new(&root, "").wrong_type("a mapping with the key `services`"));
        }
        let resets = Resets::take(&mut root);
        self.reader.declare(&root);
        self.reader.interpolate(&mut root, "")?;
        let scope = Rc::clone(&root.origin.scope);
        for (name, service) in root.get_mut("services").and_then(Node::entries_mut).into_iter().flatten() {
            let variable = |name: &str| self.reader.variable(&scope.variables, name);
            expand_short_forms(service, &format!("services.{name}"), &variable)?;
            self.reader.budget.spend(service.bytes(), || service.location())?;
        }
        Ok(Document { root, resets })
    }

    /// Adds the objects of included projects to a document, whose own definitions are merged over them.
    fn include(&mut self, document: &mut Document) -> Result<(), Error> {
        let Some(list) = document.root.entries_mut().and_then(|entries| entries.remove("include")) else {
            return Ok(());
        };
        let list = Field::new(&list, "include");
        keys::check_include(&list)?;
        self.including.push(document.root.origin.name.clone());
        for item in list.items() {
            let Some(mut imported) = self.included_project(&item)? else { continue };
            keys::check(&Field::new(&imported, ""))?;
            if let Some(sections) = imported.entries_mut() {
                sections.retain(|name, _| IMPORTED.contains(&name.as_str()));
            }
            document.resets.apply(&mut imported, &[]);
            let own = std::mem::replace(&mut document.root, imported);
            merge(&mut document.root, own, &[]);
        }
        self.including.pop();
        Ok(())
    }

    fn included_project(&mut self, item: &Field) -> Result<Option<Node>, Error> {
        let files = if item.is_map() { item.require("path")? } else { item.clone() };
        let paths = self.local_paths(&files)?;
        let Some(first) = paths.first() else { return Err(files.error("the list of files is empty")) };
        check_chain(&self.including, &self.reader.display(first), "include", &files)?;
        let directory = match item.get("project_directory") {
            Some(field) => self.reader.path(field.node, field.text()),
            None => first.parent().unwrap_or(first).to_owned(),
        };
        let env_files = match item.get("env_file") {
            Some(field) => self.local_paths(&field)?,
            None => self.reader.default_env_files(&directory),
        };
        let outer = item.node.origin.scope.variables.clone();
        let bytes = outer.iter().map(|(name, value)| NODE_BYTES + name.len() + value.len()).sum();
        self.reader.budget.spend(bytes, || item.node.location())?;
        let variables = self.reader.with_env_files(outer, &env_files, Some(item))?;
        let scope = Rc::new(Scope { directory, variables });
        let mut documents = Vec::new();
        for path in &paths {
            documents.extend(self.reader.documents(path, &scope.directory, &scope, Some(&files))?);
        }
        // The same file of `extends` gives other values with this project's variables.
        let extended = std::mem::take(&mut self.extended);
        let project = self.assemble(documents);
        self.extended = extended;
        project
    }

    /// Resolves a path, or a list of paths.
    fn local_paths(&self, field: &Field) -> Result<Vec<PathBuf>, Error> {
        let items = if matches!(field.node.value, Value::List(_)) { field.items() } else { vec![field.clone()] };
        let items = items.iter().filter(|item| item.text() != "/dev/null");
        items.map(|item| self.local_path(item)).collect()
    }

    fn local_path(&self, field: &Field) -> Result<PathBuf, Error> {
        if is_remote(field.text()) {
            let finding = field.finding("remote Compose files are not supported");
            return Err(finding.with_hint("Download the file into the project, and give its path.").into());
        }
        Ok(self.reader.path(field.node, field.text()))
    }

    /// Returns a service of a document, merged over the services that it extends.
    fn extend(&mut self, document: &Document, name: &str, service: &Field) -> Result<Node, Error> {
        self.reader.budget.spend(service.node.bytes(), || service.node.location())?;
        let mut own = service.node.clone();
        let Some(extends) = service.get("extends") else { return Ok(own) };
        keys::check_extends(&extends)?;
        let link = format!("{name} in {}", extends.node.origin.name);
        check_chain(&self.extending, &link, "extends", &extends)?;
        let base_name = if extends.is_map() { extends.require("service")? } else { extends.clone() };
        let other = extends.read("file", |file| self.extended_file(file))?;
        let base_document = other.as_deref().unwrap_or(document);
        let services = base_document.root.get("services");
        let Some(base) = services.and_then(|services| services.get(base_name.text())) else {
            let known = Field::new(&base_document.root, "").entries_of("services");
            let message = format!("{} has no service {:?}", base_document.root.origin.name, base_name.text());
            return Err(base_name.finding(message).suggest(base_name.text(), known.iter().map(|entry| entry.0)).into());
        };
        self.extending.push(link);
        let base = Field::new(base, format!("services.{}", base_name.text()));
        let mut merged = self.extend(base_document, base_name.text(), &base)?;
        self.extending.pop();
        own.entries_mut().map(|entries| entries.remove("extends"));
        document.resets.apply(&mut merged, &["services", name]);
        merge(&mut merged, own, &["services", name]);
        Ok(service.node.with(merged.value))
    }

    fn extended_file(&mut self, file: &Field) -> Result<Rc<Document>, Error> {
        let path = self.local_path(file)?;
        if let Some(document) = self.extended.get(&path) {
            return Ok(Rc::clone(document));
        }
        let base = path.parent().unwrap_or(Path::new(""));
        let mut merged = None;
        let mut resets = Resets::default();
        for root in self.reader.documents(&path, base, &file.node.origin.scope, Some(file))? {
            let document = self.prepare(root)?;
            overlay(&mut merged, document.root, &document.resets);
            resets = document.resets;
        }
        let root = merged.ok_or_else(|| file.error(format!("{} is empty", self.reader.display(&path))))?;
        Ok(Rc::clone(self.extended.entry(path).or_insert(Rc::new(Document { root, resets }))))
    }
}

/// Merges a document over the earlier ones.
fn overlay(earlier: &mut Option<Node>, root: Node, resets: &Resets) {
    match earlier {
        Some(earlier) => {
            resets.apply(earlier, &[]);
            merge(earlier, root, &[]);
        }
        None => *earlier = Some(root),
    }
}

/// Fails if following `next` would close a cycle or make the chain too long.
fn check_chain(chain: &[String], next: &str, keyword: &str, field: &Field) -> Result<(), Error> {
    if chain.iter().any(|link| link == next) {
        return Err(field.error(format!("`{keyword}` forms a cycle: {} -> {next}", chain.join(" -> "))));
    }
    if chain.len() >= DEPTH_MAX {
        return Err(field.error(format!("`{keyword}` is nested more than {DEPTH_MAX} deep")));
    }
    Ok(())
}
