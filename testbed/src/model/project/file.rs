//! A project's file as the model knows it, and its random edits.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stdx::Rng;

/// The name of the project.
pub(super) const PROJECT: &str = "shop";

const SERVICES_MAX: usize = 4;

/// The way in which a service gets its code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Image,
    Built,
    /// An ordinary app with a release command. It cannot share a volume, and gets none.
    Migrating,
}

/// The name of a service or the key of a volume. No two things ever have the same.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Name {
    now: String,
    /// The name that it had first, if it was renamed with the line that keeps its data.
    kept: Option<String>,
}

impl Name {
    fn new(letter: char, mark: u32) -> Name {
        Name { now: format!("{letter}{mark}"), kept: None }
    }

    fn identity(&self) -> &str {
        self.kept.as_ref().unwrap_or(&self.now)
    }

    fn renamed(&self, mark: u32, keeps: bool) -> Name {
        let kept = if keeps { Some(self.identity().to_owned()) } else { None };
        Name { kept, ..Name::new(self.now.chars().next().unwrap(), mark) }
    }

    fn app(&self) -> String {
        format!("{PROJECT}-{}", self.identity())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Service {
    name: Name,
    kind: Kind,
    /// The mark of the last edit of its files or settings.
    code: u32,
    volume: Option<Name>,
    database: Option<Name>,
    /// Whether it depends on the service before it.
    waits: bool,
}

/// The code and the data of a service that runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Running {
    pub(super) code: u32,
    /// The identities of its volume and of its database.
    pub(super) data: [Option<String>; 2],
}

/// The services that run, by app.
pub(super) type Services = BTreeMap<String, Running>;

/// A file. It has the volumes and the databases that its services use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct File {
    services: Vec<Service>,
    /// The service whose build, migration or start fails, and whether that is its start in any case.
    broken: Option<(usize, bool)>,
}

impl File {
    pub(super) fn first() -> File {
        let service = |mark, kind, volume, database| Service {
            name: Name::new('s', mark),
            kind,
            code: mark,
            volume,
            database,
            waits: true,
        };
        let services = vec![
            service(1, Kind::Migrating, None, Some(Name::new('d', 1))),
            service(2, Kind::Built, Some(Name::new('v', 2)), None),
        ];
        File { services, broken: None }
    }

    pub(super) fn wanted(&self) -> Services {
        let running = |service: &Service| {
            let data = [&service.volume, &service.database].map(|name| Some(name.as_ref()?.identity().to_owned()));
            (service.name.app(), Running { code: service.code, data })
        };
        self.services.iter().map(running).collect()
    }

    /// The code of each service, by its name.
    pub(super) fn codes(&self) -> BTreeMap<String, u32> {
        self.services.iter().map(|service| (service.name.now.clone(), service.code)).collect()
    }

    pub(super) fn is_broken(&self) -> bool {
        self.broken.is_some()
    }

    /// The file with new code for some services.
    pub(super) fn with_new_code(&self, mark: u32, rng: &mut Rng) -> File {
        let mut file = self.clone();
        let chosen = rng.index(file.services.len());
        for (index, service) in file.services.iter_mut().enumerate() {
            if index == chosen || rng.chance(1, 3) {
                service.code = mark;
            }
        }
        file
    }

    /// The file with new code for all services, of which one fails.
    pub(super) fn with_failure(&self, mark: u32, rng: &mut Rng) -> File {
        let mut file = self.clone();
        file.services.iter_mut().for_each(|service| service.code = mark);
        file.broken = Some((rng.index(file.services.len()), rng.chance(1, 2)));
        file
    }

    /// The file after a service, a volume or a database was added, removed or renamed.
    pub(super) fn edited(&self, mark: u32, rng: &mut Rng) -> File {
        let mut file = self.clone();
        let [chosen, other] = [(); 2].map(|()| rng.index(file.services.len()));
        let keeps = rng.chance(1, 2);
        match rng.below(9) {
            0 | 1 if file.services.len() < SERVICES_MAX => {
                let kind = [Kind::Image, Kind::Built, Kind::Migrating][rng.index(3)];
                let name = Name::new('s', mark);
                file.services.push(Service { name, kind, code: mark, volume: None, database: None, waits: keeps });
            }
            0..=2 if file.services.len() > 1 => drop(file.services.remove(chosen)),
            0..=3 => file.services[chosen].name = self.services[chosen].name.renamed(mark, keeps),
            choice => {
                let is_volume = choice < 6 && file.services[chosen].kind != Kind::Migrating;
                let data =
                    |service: &Service| if is_volume { service.volume.clone() } else { service.database.clone() };
                let old = data(&self.services[chosen]);
                let is_rename = old.is_some() && rng.chance(2, 3);
                let new = match &old {
                    Some(old) if is_rename => Some(old.renamed(mark, keeps)),
                    Some(_) => None,
                    None => data(&self.services[other]).or(Some(Name::new(if is_volume { 'v' } else { 'd' }, mark))),
                };
                for (index, service) in file.services.iter_mut().enumerate() {
                    if index == chosen || (is_rename && data(service) == old) {
                        (if is_volume { &mut service.volume } else { &mut service.database }).clone_from(&new);
                    }
                }
            }
        }
        // A service's code changes with its settings, so that the model can tell when a hold ends.
        for index in 0..file.services.len() {
            let is_same = |old: usize| {
                self.services[old] == file.services[index] && self.dependency(old) == file.dependency(index)
            };
            if !(0..self.services.len()).any(is_same) {
                file.services[index].code = mark;
            }
        }
        file
    }

    fn dependency(&self, index: usize) -> Option<&str> {
        let before = &self.services[index.checked_sub(1)?];
        if self.services[index].waits { Some(&before.name.now) } else { None }
    }

    /// The paths and the contents of its files.
    pub(super) fn write(&self) -> Vec<(String, String)> {
        let mut files = Vec::new();
        let mut project = json!({
            "name": PROJECT,
            "x-slipway": {
                "environments": ["staging", "production"],
                "variables": { "KEY": { "generate": "hex" }, "TONE": { "stored": true, "default": "0" } },
                "previews": { "fork": true },
            },
            "services": {},
        });
        for (index, service) in self.services.iter().enumerate() {
            project["services"][&service.name.now] = self.service(index, &mut files);
            if let Some(name) = &service.volume {
                let named = |key| json!({ "name": format!("{PROJECT}_{key}") });
                project["volumes"][&name.now] = name.kept.as_ref().map_or(json!({}), named);
            }
            if let Some(name) = &service.database {
                let settings = json!({ "managed": true, "app": name.kept.as_ref().map(|_| name.app()) });
                project["services"][&name.now] = json!({ "image": "redis:7", "x-slipway": settings });
            }
        }
        files.push(("compose.yaml".to_owned(), format!("{project}\n")));
        files.push(("compose.staging.yaml".to_owned(), "services: {}\n".to_owned()));
        files
    }

    fn service(&self, index: usize, files: &mut Vec<(String, String)>) -> Value {
        let Service { name, kind, code, volume, database, .. } = &self.services[index];
        let failure =
            self.broken.filter(|(broken, _)| *broken == index).map(|(_, is_start)| is_start || *kind == Kind::Image);
        let first_step = if failure == Some(false) { "false" } else { "true" };
        let dependencies = database.iter().map(|name| name.now.as_str()).chain(self.dependency(index));
        let mut spec = json!({
            "command": if failure == Some(true) { "false" } else { "httpd -f -p 8080 -h /www" },
            "environment": { "KEY": "${KEY}", "TONE": "${TONE}" },
            "ports": [8080],
            "depends_on": Vec::from_iter(dependencies),
            "stop_grace_period": "0s",
            "x-slipway": { "app": name.kept.as_ref().map(|_| name.app()), "rollout": { "settle_s": 0 } },
        });
        if *kind == Kind::Built {
            spec["build"] = json!(name.now);
            files
                .push((format!("{}/Dockerfile", name.now), format!("FROM box:1\nRUN {first_step}\nENV CODE={code}\n")));
        } else {
            spec["image"] = json!("box:1");
            spec["environment"]["CODE"] = json!(code.to_string());
        }
        if *kind == Kind::Migrating {
            spec["x-slipway"]["builder"] = json!("image");
            spec["x-slipway"]["processes"] = json!({ "release": { "command": first_step } });
        }
        if let Some(volume) = volume {
            spec["volumes"] = json!([format!("{}:/data", volume.now)]);
        }
        if let Some(database) = database {
            spec["environment"]["STORE"] = json!(format!("redis://{}:6379", database.now));
        }
        spec
    }
}
