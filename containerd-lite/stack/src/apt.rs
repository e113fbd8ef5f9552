//! Package sources: the distribution release, its mirrors, and the package lists that all its layers share.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use host_api::stamp::Stamp;
use host_types::stack::Distribution;
use nix::fcntl::Flock;
use os::file::Durability;

use super::error::{StackError, at, kept};
use super::make::lock;
use super::step::Steps;
use super::tools::Tools;
use super::{StackOptions, sources};

/// How old the lists of packages may be when a layer is made.
const LISTS_AGE_MAX: Duration = Duration::from_secs(3600);

/// Debian's archive keys, beside the apt that is used. The sources of a Debian host name their own.
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// The address, the suite and the `Origin` field of a list of packages.
type Origin = (String, String, String);

/// A release of a distribution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct System {
    id: String,
    pub(super) codename: String,
}

impl System {
    /// The release that layers are made from.
    pub(super) fn of(options: &StackOptions) -> Result<System, StackError> {
        match options.distribution {
            Distribution::Host => System::of_host(&options.os_release),
            Distribution::Debian13 => Ok(System { id: "debian".to_owned(), codename: "trixie".to_owned() }),
        }
    }

    fn of_host(path: &Path) -> Result<System, StackError> {
        let text = fs::read_to_string(path).map_err(at("read", path))?;
        let field = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            value.map(|value| value.trim_matches(['"', '\'']).to_owned()).filter(|value| !value.is_empty())
        };
        match (field("ID"), field("VERSION_CODENAME")) {
            (Some(id), Some(codename)) => Ok(System { id, codename }),
            _ => Err(StackError::System { path: path.to_owned() }),
        }
    }

    pub(super) fn is_debian(&self) -> bool {
        self.id == "debian"
    }

    /// As manifests have it.
    pub(super) fn name(&self) -> String {
        format!("{} {} {}", self.id, self.codename, std::env::consts::ARCH)
    }
}

/// The directory with a distribution's lists, archives and settings.
pub(super) fn dir(options: &StackOptions) -> PathBuf {
    match options.distribution {
        Distribution::Host => options.dir.join("apt"),
        other => options.dir.join(format!("apt-{}", other.as_str())),
    }
}

/// The settings of the host's apt, if it has one.
pub(super) fn host_settings() -> String {
    let dump = Command::new("apt-config").arg("dump").output();
    dump.map(|dump| String::from_utf8_lossy(&dump.stdout).into_owned()).unwrap_or_default()
}

/// apt, on lists of our own.
pub(super) struct Apt<'a> {
    pub(super) options: &'a StackOptions,
    pub(super) system: &'a System,
    pub(super) dir: PathBuf,
}

impl<'a> Apt<'a> {
    pub(super) fn new(options: &'a StackOptions, system: &'a System) -> Apt<'a> {
        Apt { options, system, dir: dir(options) }
    }

    /// Bring the lists up to date, unless they are recent and of the same sources and generation.
    pub(super) fn refresh(&self, tools: &Tools, steps: &mut Steps<'_>) -> Result<(), StackError> {
        let _held = self.lock_lists()?;
        let own = self.sources()?;
        let purpose = super::make::short_hash(&format!("{} {own:?}", self.options.generation));
        let stamp = self.dir.join("refreshed");
        let stamped = fs::read_to_string(&stamp).unwrap_or_default();
        let millis = stamped.strip_prefix(&purpose).and_then(|millis| millis.trim().parse().ok());
        let age = |millis| os::clock::wall().since(os::clock::WallTime::from_unix_millis(millis));
        if millis.is_some_and(|millis| age(millis) < LISTS_AGE_MAX) {
            return Ok(());
        }
        steps.report("fetching the lists of packages");
        self.write_sources(&own)?;
        self.write_settings()?;
        // A source that is not the distribution's own may be broken, so only the lists that have arrived count.
        let updated = steps.execute(self.apt_get(tools).arg("update"), "fetching the lists of packages");
        let origins = self.origins(tools)?;
        if !origins.iter().any(|(_, suite, _)| *suite == self.system.codename) {
            updated?;
            return Err(StackError::Mirror { codename: self.system.codename.clone(), log: steps.log.clone() });
        }
        self.write_sources(&self.official(own, &origins))?;
        let text = format!("{purpose} {}", os::clock::wall().unix_millis());
        os::file::replace(&stamp, text.as_bytes(), 0o644, Durability::Atomic).map_err(|error| kept(error, &stamp))
    }

    /// Create the directories of the lists, and wait until nobody else changes them.
    pub(super) fn lock_lists(&self) -> Result<Flock<fs::File>, StackError> {
        for dir in ["lists/partial", "archives/partial"].map(|name| self.dir.join(name)) {
            os::file::make_dir(&dir, 0o755).map_err(|error| kept(error, &dir))?;
        }
        lock(&self.dir.join("lists.lock"))
    }

    /// The sources whose lists have the distribution's own origin. If a mirror has put its name there, all are taken.
    pub(super) fn official(&self, own: Vec<sources::Source>, origins: &[Origin]) -> Vec<sources::Source> {
        let is_official = |source: &&sources::Source| {
            let is_same = |uri: &str| uri.trim_end_matches('/') == source.uri.trim_end_matches('/');
            let origin = origins.iter().find(|(uri, suite, _)| *suite == source.suite && is_same(uri));
            origin.is_some_and(|(_, _, name)| name.eq_ignore_ascii_case(&self.system.id))
        };
        let official: Vec<_> = own.iter().filter(is_official).cloned().collect();
        if official.iter().any(|source| source.suite == self.system.codename) { official } else { own }
    }

    /// The operator's mirror, else those of a Debian host, else Debian's own.
    pub(super) fn sources(&self) -> Result<Vec<sources::Source>, StackError> {
        let host = System::of_host(&self.options.os_release);
        if self.options.distribution == Distribution::Host {
            return self.host_sources(&host?);
        }
        let host = host.ok().filter(|host| host.id == self.system.id);
        let setting =
            |name: &str| self.options.operator_env.get(name).map(|url| url.trim()).filter(|url| !url.is_empty());
        let codename = &self.system.codename;
        let of_host = host.as_ref().and_then(|host| {
            self.host_sources(host).ok().map(|own| sources::for_release(own, &host.codename, codename))
        });
        let has_keys = of_host.is_some();
        let mut own = match (setting("DEBIAN_MIRROR"), of_host) {
            (Some(mirror), _) => sources::of_mirror(mirror, setting("DEBIAN_SECURITY_MIRROR"), codename),
            (None, Some(own)) => own,
            (None, None) => self.default_sources()?,
        };
        if !has_keys {
            own.iter_mut().for_each(|source| drop(source.options.insert("signed-by".to_owned(), KEYRING.to_owned())));
        }
        Ok(own)
    }

    /// The sources at the mirror of a released binary, else those that mmdebstrap chooses when it is given none.
    fn default_sources(&self) -> Result<Vec<sources::Source>, StackError> {
        let codename = &self.system.codename;
        if let Some(mirror) = Stamp::own().debian_mirror {
            return Ok(sources::of_mirror(&mirror, None, codename));
        }
        let mut command = Tools::Host.command(self.options, "mmdebstrap");
        // The hook stops it before it fetches anything.
        command.args(["--mode=root", "--variant=extract", "--format=null"]);
        command.args([r#"--setup-hook=cat "$1/etc/apt/sources.list" >&2; false"#, codename]);
        let output = command.output().map_err(|_| StackError::NoMirror)?;
        let own = sources::parse_list(&String::from_utf8_lossy(&output.stderr));
        if own.is_empty() { Err(StackError::NoMirror) } else { Ok(own) }
    }

    fn host_sources(&self, host: &System) -> Result<Vec<sources::Source>, StackError> {
        let mut files = vec![self.options.apt_dir.join("sources.list")];
        if let Ok(entries) = fs::read_dir(self.options.apt_dir.join("sources.list.d")) {
            let mut more: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
            more.sort();
            files.append(&mut more);
        }
        let mut own = Vec::new();
        for file in files {
            let Ok(text) = fs::read_to_string(&file) else { continue };
            let all = match file.extension().and_then(|extension| extension.to_str()) {
                Some("list") => sources::parse_list(&text),
                Some("sources") => sources::parse_deb822(&text),
                _ => continue,
            };
            own.extend(all.into_iter().filter(|source| sources::may_be_own(source, &host.codename)));
        }
        if own.is_empty() {
            return Err(StackError::NoSources { dir: self.options.apt_dir.clone(), codename: host.codename.clone() });
        }
        Ok(own)
    }

    pub(super) fn write_sources(&self, own: &[sources::Source]) -> Result<(), StackError> {
        let mut text = String::new();
        for (i, source) in own.iter().enumerate() {
            let path = self.dir.join(format!("key-{i}.asc"));
            if let Some(key) = &source.key {
                fs::write(&path, key).map_err(at("write", &path))?;
            }
            text.push_str(&sources::line(source, source.key.as_ref().and(path.to_str())));
        }
        // An address may hold a password.
        let path = self.dir.join("sources.list");
        os::file::replace(&path, text.as_bytes(), 0o600, Durability::Atomic).map_err(|error| kept(error, &path))
    }

    /// How the host fetches: proxies, time limits, certificates, passwords. Not its hooks.
    pub(super) fn write_settings(&self) -> Result<(), StackError> {
        let mut text = String::new();
        for line in host_settings().lines() {
            let name = line.split(' ').next().unwrap_or_default();
            let fetching = name.starts_with("Acquire::")
                && !["Acquire::Languages", "Acquire::Changelogs", "Acquire::cdrom", "Acquire::IndexTargets"]
                    .iter()
                    .any(|skipped| name.starts_with(skipped));
            if fetching {
                text.push_str(line);
                text.push('\n');
            }
        }
        let apt = self.options.apt_dir.display();
        text.push_str(&format!("Dir::Etc::netrc \"{apt}/auth.conf\";\nDir::Etc::netrcparts \"{apt}/auth.conf.d\";\n"));
        text.push_str(&format!(
            "Dir::Etc::trusted \"{apt}/trusted.gpg\";\nDir::Etc::trustedparts \"{apt}/trusted.gpg.d\";\n"
        ));
        let path = self.dir.join("acquire.conf");
        os::file::replace(&path, text.as_bytes(), 0o600, Durability::Atomic).map_err(|error| kept(error, &path))
    }

    /// apt on the shared lists alone.
    fn apt_get(&self, tools: &Tools) -> Command {
        self.with_options(tools.command(self.options, "apt-get"))
    }

    /// Complete the command line of one of apt's programs.
    pub(super) fn with_options(&self, mut command: Command) -> Command {
        let apt = self.dir.display();
        command.env("APT_CONFIG", self.dir.join("acquire.conf")).env("LC_ALL", "C.UTF-8");
        for option in [
            "Dir::Etc::Parts=/dev/null".to_owned(),
            "Dir::Etc::Main=/dev/null".to_owned(),
            "Dir::Etc::SourceParts=/dev/null".to_owned(),
            format!("Dir::Etc::SourceList={apt}/sources.list"),
            format!("Dir::State::Lists={apt}/lists"),
            "Dir::State::status=/dev/null".to_owned(),
            format!("Dir::Cache={apt}"),
            "Dir::Cache::pkgcache=".to_owned(),
            "APT::Sandbox::User=root".to_owned(),
            "Acquire::Languages=none".to_owned(),
            // `lists.lock` serializes all users. apt's own lock could be held by the apt of a daemon that has just ended.
            "Debug::NoLocking=true".to_owned(),
        ] {
            command.arg("-o").arg(option);
        }
        command
    }

    /// The origin of every list that has been fetched.
    pub(super) fn origins(&self, tools: &Tools) -> Result<Vec<Origin>, StackError> {
        let mut command = self.apt_get(tools);
        command.args(["indextargets", "--format", "$(REPO_URI)|$(RELEASE)|$(ORIGIN)", "Created-By: Packages"]);
        let output = command.output().map_err(at("run", Path::new("apt-get")))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let mut origins = Vec::new();
        for line in text.lines() {
            let mut parts = line.split('|').map(str::to_owned);
            if let (Some(uri), Some(suite), Some(origin)) = (parts.next(), parts.next(), parts.next()) {
                origins.push((uri, suite, origin));
            }
        }
        Ok(origins)
    }
}
