//! The conversion of a checked tree to the model, and the checks that span services.

use std::collections::{BTreeMap, BTreeSet};

use stdx::IntoTree as _;

use crate::limits::SERVICES_MAX;
use crate::node::{Field, Scope};
use crate::reader::Reader;
use crate::{Error, FileObject, Location, MountKind, Network, Project, Volume, VolumeSettings, extension, keys};

mod environment;
mod mounts;
mod ports;
mod service;

/// The context of the conversion.
struct Decoder<'a, 'b> {
    reader: &'a mut Reader<'b>,
    root: &'a Field<'a>,
    /// The main project.
    scope: &'a Scope,
    enabled: BTreeSet<&'a str>,
    /// The places of the items of the model's lists, whose indexes differ from those in the files.
    locations: BTreeMap<String, Location>,
}

/// Fills in the services that `profiles` enable, and the objects that they use.
pub(crate) fn project(
    reader: &mut Reader,
    root: &Field,
    scope: &Scope,
    profiles: &[String],
    project: &mut Project,
) -> Result<(), Error> {
    keys::report(reader, root, keys::ROOT);
    project.settings = extension::read(root)?;
    let (enabled, disabled): (Vec<_>, Vec<_>) = root.entries_of("services").into_iter().partition(|(_, service)| {
        let own = service.items_of("profiles");
        own.is_empty() || profiles.iter().any(|profile| profile == "*" || own.iter().any(|own| own.text() == profile))
    });
    project.disabled_services = disabled.iter().map(|(name, _)| (*name).to_owned()).collect();
    if let Some((_, service)) = enabled.get(SERVICES_MAX) {
        return Err(service.error(format!("the project has more than {SERVICES_MAX} services")));
    }
    let names = enabled.iter().map(|(name, _)| *name).into_set();
    let mut decoder = Decoder { reader, root, scope, enabled: names, locations: BTreeMap::new() };
    project.written_by_disabled = disabled.iter().flat_map(|(_, service)| decoder.written_paths(service)).collect();
    let mut container_names = BTreeMap::new();
    for (name, field) in &enabled {
        keys::report(decoder.reader, field, keys::SERVICE);
        let service = decoder.service(field)?;
        if let Some(other) =
            service.container_name.clone().and_then(|container| container_names.insert(container, name))
        {
            return Err(field
                .require("container_name")?
                .error(format!("the service {other} has the same container name")));
        }
        project.services.insert((*name).to_owned(), service);
    }
    decoder.objects(project)?;
    decoder.copied(project);
    record_locations(root, &mut project.locations);
    project.locations.append(&mut decoder.locations);
    check_cycles(project)
}

impl<'a> Decoder<'a, '_> {
    /// Returns the definition of `name` in a top-level section, or an error at `user`.
    fn defined(&self, section: &str, name: &str, user: &Field) -> Result<Field<'a>, Error> {
        let node = self.root.node.get(section).and_then(|section| section.get(name));
        node.map(|node| Field::new(node, format!("{section}.{name}"))).ok_or_else(|| {
            let known = self.root.entries_of(section);
            let finding = user.finding(format!("{name:?} is not defined under the top-level key `{section}`"));
            let finding = finding.suggest(name, known.iter().map(|entry| entry.0));
            match section {
                "volumes" => finding.with_hint("Add the volume there, or start the path of a directory with `./`."),
                _ => finding,
            }
            .into()
        })
    }

    /// Records that `item` is the source of the entry `index` of a list of `service` in the model.
    fn locate(&mut self, service: &Field, list: &str, index: usize, item: &Field) {
        self.locations.insert(format!("{}.{list}[{index}]", service.key), item.node.location());
    }

    /// Converts the networks, volumes, secrets and configs that the services use.
    fn objects(&mut self, project: &mut Project) -> Result<(), Error> {
        let services = || project.services.values();
        let networks: BTreeSet<_> = services().flat_map(|service| service.networks.keys()).into_set();
        for key in networks {
            let mut network = Network { name: format!("{}_{key}", project.name), ..Network::default() };
            // Only `default` can be without a definition.
            if let Ok(field) = self.defined("networks", key, self.root) {
                keys::report(self.reader, &field, keys::NETWORK);
                (network.name, network.external) = identity(&project.name, key, &field)?;
                network.internal = field.is_set("internal")?;
            }
            project.networks.insert(key.clone(), network);
        }
        let volumes = services().flat_map(|service| &service.volumes).filter_map(|mount| match &mount.kind {
            MountKind::Volume { source, .. } => source.as_ref(),
            _ => None,
        });
        for key in volumes.into_set() {
            let field = self.defined("volumes", key, self.root)?;
            keys::report(self.reader, &field, keys::VOLUME);
            let (name, external) = identity(&project.name, key, &field)?;
            let from = field.get("x-slipway.from").map(|path| self.reader.path(path.node, path.text()));
            if external && from.is_none() {
                let text = "is created in the cluster, without the files of Docker's volume";
                let hint = "To bring them, name a directory or a tar archive: `x-slipway: {from: PATH}`.";
                self.reader.notes.push(field.finding(text).with_hint(hint));
            }
            project.volumes.insert(
                key.clone(),
                Volume { name, external, from, standby: extension::read::<VolumeSettings>(&field)?.standby },
            );
        }
        let secrets = services()
            .flat_map(|service| service.build.iter().flat_map(|build| &build.secrets).chain(&service.secrets));
        for key in secrets.map(|secret| &secret.source).into_set() {
            let field = self.defined("secrets", key, self.root)?;
            keys::report(self.reader, &field, keys::SECRET);
            project.secrets.insert(key.clone(), self.file_object(&field, "`file` and `environment`")?);
        }
        for key in services().flat_map(|service| &service.configs).map(|config| &config.source).into_set() {
            let field = self.defined("configs", key, self.root)?;
            keys::report(self.reader, &field, keys::CONFIG);
            project.configs.insert(key.clone(), self.file_object(&field, "`file`, `environment` and `content`")?);
        }
        Ok(())
    }

    fn file_object(&mut self, field: &Field, choices: &str) -> Result<FileObject, Error> {
        let sources = ["file", "environment", "content"].iter().filter_map(|name| field.get(name)).count();
        if sources > 1 || (sources == 0 && !is_external(field)? && field.get("driver").is_none()) {
            return Err(field.error(format!("expected exactly one of {choices}")));
        }
        let mut object =
            FileObject { content: field.get("content").map(|text| text.text().to_owned()), ..FileObject::default() };
        if let Some(file) = field.get("file") {
            let path = self.reader.path(file.node, file.text());
            if self.reader.source.kind(&path).is_none() {
                let finding = file.finding(format!("the file {} does not exist", self.reader.display(&path)));
                self.reader.refusals.push(finding.with_hint("Create the file, or correct its path."));
            }
            object.file = Some(path);
        }
        if let Some(variable) = field.get("environment") {
            let name = variable.text();
            object.content = self.reader.variable(&variable.node.origin.scope.variables, name);
            object.environment = Some(name.to_owned());
            let bytes = object.content.as_ref().map_or(0, String::len);
            self.reader.budget.spend(bytes, || variable.node.location())?;
            if object.content.is_none() {
                let finding = variable.finding(format!("the variable {name} is not set"));
                self.reader.refusals.push(finding.with_hint("Set it in the environment or in the file .env."));
            }
        }
        Ok(object)
    }
}

fn is_external(field: &Field) -> Result<bool, Error> {
    Ok(field.get("external").is_some_and(|external| external.is_map()) || field.is_set("external")?)
}

/// Returns Docker's name of a network or a volume, and whether it is external.
fn identity(project: &str, key: &str, field: &Field) -> Result<(String, bool), Error> {
    let external = is_external(field)?;
    let name = field.string("name").or_else(|| field.string("external.name"));
    Ok((name.unwrap_or_else(|| if external { key.to_owned() } else { format!("{project}_{key}") }), external))
}

/// Keeps the last of the items with the same identity, at the position of the first.
fn last_of_each<T, K: Ord>(items: Vec<T>, identity: impl Fn(&T) -> K) -> Vec<T> {
    let mut positions = BTreeMap::new();
    let mut kept = Vec::new();
    for item in items {
        match *positions.entry(identity(&item)).or_insert(kept.len()) {
            position if position < kept.len() => kept[position] = item,
            _ => kept.push(item),
        }
    }
    kept
}

/// Records the places of the keys of mappings, except those inside lists and the extensions of others.
fn record_locations(field: &Field, locations: &mut BTreeMap<String, Location>) {
    for (name, entry) in field.entries() {
        if field.key == "services" || name == "x-slipway" || !name.starts_with("x-") {
            record_locations(&entry, locations);
            locations.insert(entry.key, entry.node.location());
        }
    }
}

fn check_cycles(project: &Project) -> Result<(), Error> {
    let ordered: BTreeSet<&str> = project.start_order().into_iter().into_set();
    let is_blocked = |name: &&String| !ordered.contains(name.as_str());
    // Each service that cannot be ordered depends on another such service, so the path must meet itself.
    let mut path: Vec<&str> = Vec::new();
    let mut next = project.services.keys().find(is_blocked);
    while let Some(name) = next {
        if let Some(start) = path.iter().position(|earlier| earlier == name) {
            let key = format!("services.{}.depends_on.{name}", path[path.len() - 1]);
            let message = format!("the dependencies form a cycle: {} -> {name}", path[start..].join(" -> "));
            return Err(project.finding(&key, message).into());
        }
        path.push(name);
        next = project.services.get(name).and_then(|service| service.depends_on.keys().find(is_blocked));
    }
    Ok(())
}
