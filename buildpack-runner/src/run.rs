//! A build from its first byte to its last.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, Write};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::{Gid, Uid, geteuid, setgid, setgroups, setuid};
use types::ProcessType;
use types::manifest::Manifest;
use types::stack::{APP_DIR, APP_UID, BuildPlan, BuildReply, BuildRequest, Built, CACHE_DIR, Origin, Sources, plan};

use crate::buildpack::{self, Buildpack, Place, Surroundings};
use crate::cache::{self, Cache};
use crate::core::{procfile, reference};
use crate::failure::{Failure, FailureCode, at};
use crate::limits::{BUILDPACKS_MAX, SOURCE_BYTES_MAX};
use crate::output::Output;
use crate::{app_files, files, launch, slug, source};
use api::phases::size;

/// Where programs are looked for.
pub(crate) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The folder of a build. Buildpacks remember paths in caches, so it never changes.
const WORK_DIR: &str = "/build";

/// Build: request and source from `input`, reply and slug to `reply`, progress for people to `people`.
///
/// # Errors
/// The kind of failure, which is the exit code to end with. The reply tells it.
pub fn run(input: &mut dyn BufRead, reply: &mut dyn Write, people: &mut dyn Write) -> Result<(), FailureCode> {
    let mut output = Output::new(people, "Unpacking source");
    match build(input, &mut output) {
        Ok(done) => done.send(reply).map_err(|error| {
            output.warn(&format!("send the slug and the cache: {error}"));
            FailureCode::Io
        }),
        Err(failure) => {
            let failure = failure.or_offline(output.into_tail());
            // The exit code tells it too, if nobody reads this.
            let _ = line(reply, &BuildReply::Failed(failure.reply()));
            Err(failure.code)
        }
    }
}

fn line(out: &mut dyn Write, reply: &BuildReply) -> std::io::Result<()> {
    let mut text = serde_json::to_vec(reply)?;
    text.push(b'\n');
    out.write_all(&text)?;
    out.flush()
}

struct Done {
    built: Built,
    /// The entries of each layer that is not stored yet.
    layers: Vec<Vec<files::Entry>>,
    build: PathBuf,
    cache: Cache,
}

impl Done {
    fn send(self, out: &mut dyn Write) -> std::io::Result<()> {
        let saves = self.built.cache_mark.is_some();
        line(out, &BuildReply::Built(self.built))?;
        self.layers.iter().try_for_each(|entries| slug::write(&self.build, "app", entries, out))?;
        if saves { self.cache.save(out) } else { Ok(()) }
    }
}

fn build(input: &mut dyn BufRead, output: &mut Output<'_>) -> Result<Done, Failure> {
    let place = prepare()?;
    let request = source::request(input)?;
    let deadline = os::clock::now().after(Duration::from_secs(request.limits.seconds));
    let mut around = Surroundings { place: &place, request: &request, deadline, exports: Vec::new() };
    let cache = Cache::open(CACHE_DIR.as_ref(), request.cache, input)?;
    // The last build may have been killed for its size.
    cache.trim(request.limits, output)?;
    let (plan, manifest, source_bytes) = unpack(input, &around, output)?;
    buildpack::write_env(&place.env, &request.env)?;

    let compiled = compile(&plan, &mut around, &cache, output);
    if compiled.is_ok() {
        cache.keep()?
    } else {
        cache.discard()
    }
    let cache_bytes = cache.trim(request.limits, output)?;
    let buildpacks = compiled?;
    if let Some(line) = &manifest.scripts.dokku.predeploy {
        around.script("predeploy", line, output)?;
    }

    let (process_types, default_env) = discover(&place.build, &buildpacks, &around, &request, output)?;
    output.step("Building slug", "Building slug");
    write_types(&place.build, &process_types)?;
    let slug = slug::gather(&place.build, request.limits.slug_bytes)?;
    if let Some(first) = slug.skipped.first() {
        let (n, first) = (slug.skipped.len(), first.display());
        output.warn(&format!("{n} entries are neither files, folders nor links and were left out, e.g. {first}"));
    }
    let (slug_bytes, slug_files) = (slug.bytes, slug.files);
    output.detail(&format!("{} in {slug_files} files", size(slug_bytes)));
    let layers = slug.layers(&place.build).map_err(at("read", &place.build))?;
    let dependencies = if let [(layer, _), _] = layers.as_slice() { layer.content.as_str() } else { "" };
    let is_new = |mark: &String| request.cache_mark.as_ref().is_some_and(|saved| saved != mark);
    let (phases, total_millis) = output.phases();
    let built = Built {
        process_types,
        default_env,
        buildpacks: buildpacks.iter().map(|buildpack| buildpack.title.clone()).collect(),
        layers_run: plan.layers_run,
        phases,
        total_millis,
        source_bytes,
        slug_bytes,
        slug_files,
        layers: layers.iter().map(|(layer, _)| layer.clone()).collect(),
        pins: buildpacks.into_iter().filter_map(|buildpack| buildpack.pin).collect(),
        cache_mark: cache::mark(cache_bytes, dependencies).filter(is_new),
    };
    let new = layers.into_iter().filter(|(layer, _)| !request.known_layers.contains(&layer.content));
    Ok(Done { built, layers: new.map(|(_, entries)| entries).collect(), build: place.build, cache })
}

/// Have the source as buildpacks are to see it; gives what it asks for, and its bytes.
fn unpack(
    input: &mut dyn BufRead,
    around: &Surroundings<'_>,
    output: &mut Output<'_>,
) -> Result<(BuildPlan, Manifest, u64), Failure> {
    let build = &around.place.build;
    let source = source::unpack(input, build, SOURCE_BYTES_MAX)?;
    output.detail(&format!("{} in {} files", size(source.bytes), source.names.len()));
    let manifest = app_files::manifest(build, output)?;
    let plan = choose(build, &source.names, around.request, &manifest)?;
    app_files::check_names(&source.names, &plan, output)?;
    // Before minutes of compiling are spent on it.
    declared(build)?;
    let ignored = source::ignore(build)?;
    if ignored > 0 {
        output.detail(&format!("{ignored} entries left out by .slugignore"));
    }
    source::check_pointers(build, &source.names)?;
    source::submodules(around, output)?;
    app_files::normalize(build, &source.names, output)?;
    Ok((plan, manifest, source.bytes))
}

/// Make the folders, and become the user that builds.
fn prepare() -> Result<Place, Failure> {
    // What is secret of an app lies on no disk, where there is a folder in memory.
    let (memory, work) = (Path::new("/dev/shm"), Path::new(WORK_DIR));
    let env = if memory.is_dir() { memory.join("env") } else { work.join("env") };
    let place = Place { build: work.join("source"), env, packs: work.join("packs") };
    if geteuid().is_root() {
        let denied = |error: nix::errno::Errno| Failure::io("become", Path::new("the user app"), &error.into());
        for folder in [WORK_DIR, CACHE_DIR, APP_DIR].map(Path::new) {
            fs::create_dir_all(folder).map_err(at("create", folder))?;
            chown(folder, Some(APP_UID), Some(APP_UID)).map_err(at("own", folder))?;
            // An earlier build may have locked itself out.
            fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).map_err(at("own", folder))?;
        }
        // A user namespace may forbid it, and then there are no groups to lose.
        let _ = setgroups(&[]);
        setgid(Gid::from_raw(APP_UID)).map_err(denied)?;
        setuid(Uid::from_raw(APP_UID)).map_err(denied)?;
        // The change of user has taken back that this ends with whoever started it.
        nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).map_err(denied)?;
        // Buildpacks run as the same user, and must not trace this or write its reply.
        nix::sys::prctl::set_dumpable(false).map_err(denied)?;
    }
    for folder in [&place.build, &place.env, &place.packs] {
        files::remove_tree(folder).map_err(at("remove", folder))?;
        fs::create_dir_all(folder).map_err(at("create", folder))?;
    }
    Ok(place)
}

fn choose(build: &Path, names: &[String], request: &BuildRequest, manifest: &Manifest) -> Result<BuildPlan, Failure> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let listed = app_files::read(build, ".buildpacks")?;
    let url = request.env.get("BUILDPACK_URL").map(String::as_str);
    let sources =
        Sources { names: &names, buildpacks: listed.as_deref(), buildpack_url: url, manifest: Some(manifest) };
    plan(&sources).map_err(|undetected| {
        Failure::new(FailureCode::NoBuildpack, undetected.to_string(), "add one of these files, commit, and push again")
    })
}

fn compile(
    plan: &BuildPlan,
    around: &mut Surroundings<'_>,
    cache: &Cache,
    output: &mut Output<'_>,
) -> Result<Vec<Buildpack>, Failure> {
    let named = match &plan.origin {
        Origin::Detected(pack) => vec![pack.as_str().to_owned()],
        Origin::Named(named) => named.clone(),
    };
    if named.len() > BUILDPACKS_MAX {
        let what = format!(".buildpacks names {} buildpacks; it may name {BUILDPACKS_MAX}", named.len());
        return Err(Failure::new(FailureCode::BuildpackUnavailable, what, "shorten it"));
    }
    let mut buildpacks = Vec::new();
    for (i, text) in named.iter().enumerate() {
        let reference = reference::parse(text).map_err(|error| {
            let todo = "name a git or .tgz URL, a folder like ./buildpack, or one of ours, like python";
            Failure::new(FailureCode::BuildpackUnavailable, format!("the buildpack {error}"), todo)
        })?;
        let mut buildpack = buildpack::fetch(&reference, text, i, around, output)?;
        buildpack.detect(around)?;
        output.step(&buildpack.title, &format!("{} app detected", buildpack.title));
        let folder = if buildpack.first_party.is_some() { cache.first_party() } else { cache.copy()? };
        buildpack.compile(around, &folder, output)?;
        buildpacks.push(buildpack);
    }
    Ok(buildpacks)
}

/// The Procfile's process types.
fn declared(build: &Path) -> Result<Option<BTreeMap<String, String>>, Failure> {
    let Some(text) = app_files::read(build, "Procfile")? else { return Ok(None) };
    let todo = "write one process type in a line, e.g.\n  web: python app.py";
    let parsed = procfile::parse(&text);
    parsed.map(Some).map_err(|error| Failure::new(FailureCode::ProcfileInvalid, error.to_string(), todo))
}

type Discovered = (BTreeMap<String, String>, BTreeMap<String, String>);

/// What the app runs: its Procfile over what the last buildpack proposes.
fn discover(
    build: &Path,
    buildpacks: &[Buildpack],
    around: &Surroundings<'_>,
    request: &BuildRequest,
    output: &mut Output<'_>,
) -> Result<Discovered, Failure> {
    output.step("Discovering process types", "Discovering process types");
    let declared = declared(build)?;
    let mut releases: Vec<_> = buildpacks.iter().map(|buildpack| buildpack.release(around)).collect();
    let config_vars = releases.iter().flat_map(|release| release.config_vars.clone()).collect();
    let release = releases.pop().unwrap_or_default();
    let names = |types: &BTreeMap<String, String>| types.keys().cloned().collect::<Vec<_>>().join(", ");
    if let Some(types) = declared.as_ref().filter(|types| !types.is_empty()) {
        output.detail(&format!("Procfile declares types -> {}", names(types)));
    }
    let mut types: BTreeMap<String, String> =
        release.process_types.into_iter().filter(|(name, _)| ProcessType::parse(name).is_ok()).collect();
    types.retain(|name, _| !declared.as_ref().is_some_and(|declared| declared.contains_key(name)));
    if !types.is_empty() {
        output.detail(&format!("Default types for the buildpack -> {}", names(&types)));
    }
    types.extend(declared.clone().unwrap_or_default());
    let without = types::stack::may_lack_web(&request.env);
    if let Some(name) = types.keys().find(|name| name.eq_ignore_ascii_case("web") && !types.contains_key("web")) {
        output.warn(&format!("the process type {name} gets no requests: it must be called web"));
    }
    if types.keys().all(|name| name == "release" && !without) {
        let what = match &declared {
            None => "there is no Procfile, and the buildpack proposes no command",
            Some(_) => "the Procfile names no process that keeps running",
        };
        let todo =
            "add a line to the Procfile for each process, e.g.\n  web: python app.py\n  worker: python worker.py";
        return Err(Failure::new(FailureCode::NoWeb, what, todo));
    }
    Ok((types, config_vars))
}

fn write_types(build: &Path, types: &BTreeMap<String, String>) -> Result<(), Failure> {
    let path = build.join(launch::TYPES_FILE);
    let text: String = types.iter().map(|(name, command)| format!("{name}: {command}\n")).collect();
    let written = fs::create_dir_all(path.parent().unwrap_or(build)).and_then(|()| fs::write(&path, text));
    written.map_err(at("write", &path))
}
