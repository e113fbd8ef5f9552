//! Builds a layer: its cache key, its scripts and the final rename.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use data_encoding::HEXLOWER;
use host_types::Digest;
use host_types::job::FileSource;
use host_types::stack::{Distribution, Layer, LayerName, PostgresServer, RUNTIMES_DIR, Runtime};
use nix::fcntl::{Flock, FlockArg};
use os::file::Durability;
use sha2::{Digest as _, Sha256};

use super::apt::{Apt, System};
use super::error::{StackError, at, kept};
use super::manifest::{self, FILES, MANIFEST, Manifest, Package};
use super::recipe::{self, RECIPE_VERSION, Recipe};
use super::step::{Outcome, Steps};
use super::tools::Tools;
use super::{StackLayer, StackOptions, bootstrap, clients, share, tree};

// These two scripts stay at the paths that `xtask/src/ci/lint-exempt.txt` lists.
const BASE: (&str, &str) = ("base.sh", include_str!("../../src/stack/base.sh"));
const LAYER: (&str, &str) = ("layer.sh", include_str!("../../src/stack/layer.sh"));
const UNPACK: (&str, &str) = ("unpack.sh", include_str!("unpack.sh"));
const RUNTIME: (&str, &str) = ("runtime.sh", include_str!("runtime.sh"));
const CONDA: (&str, &str) = ("conda.py", include_str!("conda.py"));

/// `runtime.sh` runs the file named `conda.py`, and copies those in `files` to the root.
const POSTGRES: [(&str, &str); 4] = [
    RUNTIME,
    ("conda.py", include_str!("postgres.py")),
    ("files/runtimes.py", CONDA.1),
    ("files/postgis.sql", include_str!("postgis.sql")),
];

/// The longest that a script may run, as timeout(1) reads it.
const SCRIPT_TIME_MAX: &str = "45m";

/// The scripts that make a layer, by name. The first is run.
fn scripts(layer: &Layer) -> &'static [(&'static str, &'static str)] {
    match layer {
        Layer::Runtime(_) => &[RUNTIME, CONDA],
        Layer::Postgres(_) => &POSTGRES,
        Layer::Named(LayerName::Run) => &[BASE, UNPACK],
        Layer::Named(LayerName::Tools | LayerName::Restic) => &[],
        Layer::Named(_) | Layer::Packages(_) => &[LAYER, UNPACK],
    }
}

/// Held while one maker works; the kernel frees it when the maker dies.
pub(super) fn lock(path: &Path) -> Result<Flock<File>, StackError> {
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(path).map_err(at("open", path))?;
    Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, error)| at("lock", path)(error.into()))
}

pub(super) fn ensure(
    options: &StackOptions,
    layer: &Layer,
    progress: &mut dyn FnMut(&str),
) -> Result<StackLayer, StackError> {
    // Runtimes, servers and the hosts' own tools are the same for every distribution.
    let current = &StackOptions { distribution: Distribution::CURRENT, ..options.clone() };
    match layer {
        Layer::Runtime(runtime) if runtime.series() != *runtime => {
            or_substitute(current, layer, &Layer::Runtime(runtime.series()), progress)
        }
        Layer::Postgres(server) if !server.has_postgis => {
            let made = or_substitute(current, layer, &LayerName::Postgres.into(), progress)?;
            if made.name != *layer {
                let (major, cpu) = (server.major, std::env::consts::ARCH);
                progress(&format!(
                    "warning: conda-forge has no PostgreSQL {major} for {cpu}; Debian's server is available, without pgvector and PostGIS"
                ));
            }
            Ok(made)
        }
        Layer::Runtime(_) | Layer::Postgres(_) | Layer::Named(LayerName::Tools | LayerName::Restic) => {
            one(current, layer, &[], progress)
        }
        Layer::Named(_) | Layer::Packages(_) => one(options, layer, &chain(options, layer.on(), progress)?, progress),
    }
}

/// Ensure a layer from conda-forge, or `substitute` if the channel lacks it.
fn or_substitute(
    options: &StackOptions,
    layer: &Layer,
    substitute: &Layer,
    progress: &mut dyn FnMut(&str),
) -> Result<StackLayer, StackError> {
    // Remembers the channel's answer for this generation.
    let marker = options.dir.join(format!("missing-{layer}-{}", options.generation));
    if !marker.exists() {
        match one(options, layer, &[], progress) {
            Err(StackError::Version { .. } | StackError::Packages(_)) => {}
            other => return other,
        }
    }
    let made = ensure(options, substitute, progress)?;
    os::file::replace(&marker, b"", 0o644, Durability::Atomic).map_err(|error| kept(error, &marker))?;
    Ok(made)
}

/// Ensure a layer and all its lower layers, lowest first.
fn chain(
    options: &StackOptions,
    top: Option<LayerName>,
    progress: &mut dyn FnMut(&str),
) -> Result<Vec<StackLayer>, StackError> {
    let Some(top) = top else { return Ok(Vec::new()) };
    let mut layers = chain(options, top.on(), progress)?;
    layers.push(one(options, &top.into(), &layers, progress)?);
    Ok(layers)
}

/// Ensure one layer whose lower layers exist.
fn one(
    options: &StackOptions,
    layer: &Layer,
    on: &[StackLayer],
    progress: &mut dyn FnMut(&str),
) -> Result<StackLayer, StackError> {
    let system = &System::of(options)?;
    let label = layer.label();
    let folder = folder_name(options, layer, on)?;
    let dir = options.dir.join(&folder);
    if let Some(found) = manifest::read(&dir).or_else(|| of_earlier_recipe(options, system, layer, on)) {
        // Protects it from `prune` until a release refers to it.
        let _ = File::open(&dir).and_then(|folder| {
            folder
                .set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_millis(os::clock::wall().unix_millis()))
        });
        return Ok(found);
    }
    let locks = options.dir.join("locks");
    os::file::make_dir(&locks, 0o755).map_err(|error| kept(error, &locks))?;
    let _held = lock(&locks.join(&label))?;
    if let Some(found) = manifest::read(&dir) {
        return Ok(found);
    }
    if let Some(found) = share::receive(options, &folder, None)? {
        progress(&format!("{label}: taken from another host"));
        return Ok(found);
    }
    let below = match layer {
        Layer::Runtime(_) | Layer::Postgres(_) => chain(options, Some(LayerName::Installer), progress)?,
        Layer::Named(_) | Layer::Packages(_) => on.to_vec(),
    };
    let is_for_hosts = matches!(layer, Layer::Named(name) if name.is_for_hosts());
    let tools = if is_for_hosts { None } else { Some(Tools::choose(options, progress)?) };
    let started = os::clock::now();
    lock(&locks.join("downloads")).and_then(|_held| super::downloads::discard_stale(&options.dir))?;
    let maker = Maker::new(options, system, layer)?;
    let log = options.dir.join("log").join(format!("{label}.log"));
    File::create(&log).map_err(at("create", &log))?;
    let mut steps = Steps { label, log, progress };
    let filled = match &tools {
        Some(tools) => maker.run(tools, &below, &mut steps),
        None => maker.unpack(&mut steps),
    };
    let kept = filled.and_then(|()| maker.keep(&dir, on, started));
    // The log has the details of a failure, and a tenant can cause many failures.
    let _ = fs::remove_dir_all(&maker.work);
    kept?;
    let made = manifest::read(&dir).ok_or_else(|| at("read", &dir)(io::ErrorKind::InvalidData.into()))?;
    let Manifest { bytes, files, .. } = made.manifest;
    // With the sync and the clean-up, which the time in the manifest leaves out.
    let millis = u64::try_from(os::clock::now().since(started).as_millis()).unwrap_or(u64::MAX);
    log::info!(layer:% = layer, digest:% = made.digest, bytes, files, millis; "stack layer made");
    steps.report(&format!("made in {}.{} s, {} MB", millis / 1000, millis % 1000 / 100, bytes / 1_000_000));
    Ok(made)
}

/// The packages that a layer from conda-forge would get now. Its own installer chooses them, and `resolve.py` keeps that from
/// installing any.
pub(super) fn resolve(options: &StackOptions, layer: &Layer) -> Result<Vec<Package>, StackError> {
    let progress = &mut |_: &str| ();
    let below = chain(options, Some(LayerName::Installer), progress)?;
    let tools = Tools::choose(options, progress)?;
    let (system, label) = (&System::of(options)?, layer.label());
    let locks = options.dir.join("locks");
    os::file::make_dir(&locks, 0o755).map_err(|error| kept(error, &locks))?;
    let _held = lock(&locks.join(&label))?;
    lock(&locks.join("downloads")).and_then(|_held| super::downloads::discard_stale(&options.dir))?;
    let maker = Maker::new(options, system, layer)?;
    maker.write("files/installer.py", scripts(layer)[1].1)?;
    maker.write("files/runtimes.py", CONDA.1)?;
    maker.write("conda.py", include_str!("resolve.py"))?;
    let log = options.dir.join("log").join(format!("check-{label}.log"));
    File::create(&log).map_err(at("create", &log))?;
    let list = maker.work.join("packages");
    let ran = maker.run(&tools, &below, &mut Steps { label, log, progress });
    let packages = ran.and_then(|()| fs::read_to_string(&list).map_err(at("read", &list)));
    let _ = fs::remove_dir_all(&maker.work);
    Ok(manifest::added(&packages?, &[]))
}

/// Layers of the host's distribution stay in use whichever scripts made them: slugs and datastores run on them.
fn of_earlier_recipe(options: &StackOptions, system: &System, layer: &Layer, on: &[StackLayer]) -> Option<StackLayer> {
    if options.distribution != Distribution::Host {
        return None;
    }
    let fits = |manifest: &Manifest| {
        manifest.distribution.is_empty()
            && (&manifest.name, manifest.generation) == (layer, options.generation)
            && manifest.system == system.name()
            && manifest.on.iter().eq(on.iter().map(|below| &below.digest))
    };
    let found = manifest::all(&options.dir).into_iter().filter(|found| fits(&found.manifest));
    found.max_by_key(|found| found.manifest.made_unix_millis)
}

/// The name of the directory that this binary looks for.
pub(super) fn folder_name(options: &StackOptions, layer: &Layer, on: &[StackLayer]) -> Result<String, StackError> {
    Ok(format!("{}-{}", layer.label(), key(options, &System::of(options)?, layer, on)))
}

/// The cache key that names a layer's directory: a change of any input gives a new layer.
fn key(options: &StackOptions, system: &System, layer: &Layer, on: &[StackLayer]) -> String {
    let recipe = match layer {
        Layer::Runtime(runtime) => format!("{:?}", recipe::runtime(runtime.language)),
        other => format!("{:?}", Recipe::of(other, options.distribution)),
    };
    let below: Vec<&str> = on.iter().map(|layer| layer.digest.as_str()).collect();
    let (generation, system, scripts) = (options.generation, system.name(), scripts(layer));
    short_hash(&format!("{RECIPE_VERSION} {generation}\n{system}\n{recipe}\n{below:?}\n{scripts:?}"))
}

pub(super) fn short_hash(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text.as_bytes())[..6])
}

struct Maker<'a> {
    options: &'a StackOptions,
    system: &'a System,
    layer: &'a Layer,
    work: PathBuf,
}

impl<'a> Maker<'a> {
    fn new(options: &'a StackOptions, system: &'a System, layer: &'a Layer) -> Result<Maker<'a>, StackError> {
        let work = options.dir.join(format!("work-{}", layer.label()));
        if let Err(error) = fs::remove_dir_all(&work)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(at("remove", &work)(error));
        }
        for dir in [&work, &options.dir.join("log")] {
            os::file::make_dir(dir, 0o755).map_err(|error| kept(error, dir))?;
        }
        let maker = Maker { options, system, layer, work };
        scripts(layer).iter().try_for_each(|(name, text)| maker.write(name, text))?;
        Ok(maker)
    }

    fn write(&self, name: &str, text: &str) -> Result<(), StackError> {
        let path = self.work.join(name);
        let written = fs::create_dir_all(path.parent().unwrap_or(&self.work)).and_then(|()| fs::write(&path, text));
        written.map_err(at("write", &path))
    }

    /// As [`Maker::run`], without any program.
    fn unpack(&self, steps: &mut Steps<'_>) -> Result<(), StackError> {
        let recipe = Recipe::of(self.layer, self.options.distribution);
        let apt = Apt::new(self.options, self.system);
        self.write("packages", &bootstrap::unpack(&apt, &recipe, &self.work.join("upper"), steps)?)
    }

    /// Fill the directory `upper`, and list the packages in it and below in the file `packages`.
    fn run(&self, tools: &Tools, on: &[StackLayer], steps: &mut Steps<'_>) -> Result<(), StackError> {
        let mut command = tools.command(self.options, "timeout");
        // Other layers wait for this one's lock. The end of the namespace's first process kills all that it has started.
        command.args(["--verbose", "--signal=KILL", "--foreground", SCRIPT_TIME_MAX, "/bin/sh"]);
        let below: Vec<String> = on.iter().rev().map(|layer| layer.dir.display().to_string()).collect();
        command
            .arg(self.work.join(scripts(self.layer)[0].0))
            .env("STACK_WORK", &self.work)
            .env("STACK_BELOW", below.join(":"));
        match self.layer {
            Layer::Runtime(runtime) => return self.install_runtime(*runtime, &mut command, steps),
            Layer::Postgres(server) => return self.install_postgres(*server, &mut command, steps),
            Layer::Named(_) | Layer::Packages(_) => {}
        }
        let apt = Apt::new(self.options, self.system);
        apt.refresh(tools, steps)?;
        let recipe = Recipe::of(self.layer, self.options.distribution);
        self.write(
            "exclude.cfg",
            &recipe.exclude.iter().map(|path| format!("path-exclude={path}\n")).collect::<String>(),
        )?;
        command.env("STACK_APT", &apt.dir).env("STACK_CODENAME", &self.system.codename).args(&recipe.packages);
        command.env("STACK_UNPACKED", recipe.unpacked.join(" ")).env("STACK_BARE", recipe.bare.join(" "));
        command.env("STACK_LOCALES", recipe.locales.join(" "));
        let is_requested = matches!(self.layer, Layer::Packages(_));
        command.env("STACK_KIB_MAX", if is_requested { recipe::PACKAGES_KIB_MAX.to_string() } else { String::new() });
        match steps.execute(&mut command, "installing packages")? {
            Outcome::Done => Ok(()),
            Outcome::Refused(reason) => Err(StackError::Packages(reason)),
        }
    }

    /// Write the request for conda's client, with the host's package settings.
    fn prepare_conda(&self, mut request: serde_json::Value, command: &mut Command) -> Result<(), StackError> {
        let settings = clients::choose(&clients::HostClients::read(self.options));
        for file in &settings.files {
            let text = match &file.source {
                FileSource::Text(text) => text.clone(),
                FileSource::CaBundle => clients::ca_bundle(),
            };
            self.write(&format!("files{}", file.path), &text)?;
        }
        request["mirror"] = serde_json::json!(self.options.operator_env.get("CONDA_MIRROR"));
        request["env"] = serde_json::json!(settings.env);
        self.write("files/request.json", &request.to_string())?;
        let cache = self.options.dir.join("conda");
        os::file::make_dir(&cache, 0o755).map_err(|error| kept(error, &cache))?;
        command.env("STACK_CACHE", &cache);
        Ok(())
    }

    fn install_runtime(
        &self,
        runtime: Runtime,
        command: &mut Command,
        steps: &mut Steps<'_>,
    ) -> Result<(), StackError> {
        let request = serde_json::json!({
            "recipe": recipe::runtime(runtime.language),
            "version": runtime.version.to_string(),
            "series_parts": runtime.language.series_parts(),
            "prefix": runtime.prefix(),
        });
        self.prepare_conda(request, command)?;
        steps.report(&format!("installing {} {} from conda-forge", runtime.language.title(), runtime.version));
        match steps.execute(command, "installing from conda-forge")? {
            Outcome::Done => Ok(()),
            Outcome::Refused(available) => Err(StackError::Version { runtime, available }),
        }
    }

    fn install_postgres(
        &self,
        server: PostgresServer,
        command: &mut Command,
        steps: &mut Steps<'_>,
    ) -> Result<(), StackError> {
        let PostgresServer { major, has_postgis } = server;
        let prefix = format!("{RUNTIMES_DIR}/postgresql-{major}");
        self.prepare_conda(serde_json::json!({ "major": major, "postgis": has_postgis, "prefix": prefix }), command)?;
        steps.report(&format!("installing PostgreSQL {major} from conda-forge"));
        if let Outcome::Refused(reason) = steps.execute(command, "installing from conda-forge")? {
            return Err(StackError::Packages(reason));
        }
        // Members look for every version where Debian installs it.
        let versions = self.work.join("upper/usr/lib/postgresql");
        for dir in versions.ancestors().take(2).collect::<Vec<_>>().into_iter().rev() {
            os::file::make_dir(dir, 0o755).map_err(|error| kept(error, dir))?;
        }
        std::os::unix::fs::symlink(prefix, versions.join(major.to_string())).map_err(at("link in", &versions))
    }

    /// Write the manifest, sync, and rename the directory into place.
    fn keep(&self, dir: &Path, on: &[StackLayer], started: stdx::Instant) -> Result<(), StackError> {
        let upper = self.work.join("upper");
        if *self.layer == LayerName::Run {
            // Lets jobs identify their stack, and gives each generation a distinct base.
            self.write("upper/etc/slipway-stack", &format!("{}\n", self.options.generation))?;
        }
        let list = self.work.join("packages");
        let packages = fs::read_to_string(&list).map_err(at("read", &list))?;
        let tree = tree::read(&upper).map_err(at("read", &upper))?;
        let below: Vec<Package> = on.iter().flat_map(|layer| layer.manifest.packages.clone()).collect();
        let made = self.work.with_added_extension("made");
        if made.exists() {
            fs::remove_dir_all(&made).map_err(at("remove", &made))?;
        }
        fs::create_dir(&made).map_err(at("create", &made))?;
        fs::rename(&upper, made.join(FILES)).map_err(at("rename", &upper))?;
        let digest = Digest::parse(&tree.digest).map_err(|_| at("name", &upper)(io::ErrorKind::InvalidData.into()))?;
        let manifest = Manifest {
            version: 1,
            name: self.layer.clone(),
            digest,
            system: self.system.name(),
            distribution: self.options.distribution.as_str().to_owned(),
            on: on.iter().map(|layer| layer.digest.clone()).collect(),
            generation: self.options.generation,
            packages: manifest::added(&packages, &below),
            bytes: tree.bytes,
            files: tree.files,
            millis: u64::try_from(os::clock::now().since(started).as_millis()).unwrap_or(u64::MAX),
            made_unix_millis: os::clock::wall().unix_millis(),
        };
        let path = made.join(MANIFEST);
        let text = serde_json::to_vec_pretty(&manifest).map_err(|error| at("write", &path)(error.into()))?;
        fs::write(&path, text).map_err(at("write", &path))?;
        // The overlay skipped every fsync, so one for all must come before the name.
        let file = File::open(&made).map_err(at("open", &made))?;
        nix::unistd::syncfs(&file).map_err(|error| at("sync", &made)(error.into()))?;
        fs::rename(&made, dir).map_err(at("rename", &made))?;
        if let Some(parent) = dir.parent() {
            os::file::sync_dir(parent).map_err(|error| kept(error, parent))?;
        }
        Ok(())
    }
}
