//! Runs a whole build, from the request to the reply.

use std::fs;
use std::io::{BufRead, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::time::Duration;

use appspec::manifest::Environment;
use nix::unistd::{Gid, Uid, geteuid, setgid, setgroups, setuid};
use stdx::IntoTree as _;
use types::manifest::Manifest;
use types::stack::{APP_DIR, APP_UID, BuildFailure, BuildReply, BuildRequest, Built, CACHE_DIR, LayerName};
use types::units::format_size;

use crate::buildpack::{self, Buildpack, Surroundings};
use crate::cache::{self, Cache};
use crate::core::pack::Pack;
use crate::core::plan::{Assets, BUILD_COMMAND, Plan};
use crate::core::reference;
use crate::failure::{Failure, FailureCode, at};
use crate::limits::{BUILDPACKS_MAX, SOURCE_BYTES_MAX};
use crate::output::Output;
use crate::workspace::{WORK_DIR, Workspace};
use crate::{app_files, files, planning, processes, slug, source};

/// Where programs are looked for.
pub(crate) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Run a build: read the request and source from `input`, write the reply and slug to `reply`, and write progress to `people`.
///
/// # Errors
/// The kind of failure, which is the exit code to use. The reply contains it too.
pub fn run(input: &mut dyn BufRead, reply: &mut dyn Write, people: &mut dyn Write) -> Result<(), FailureCode> {
    let mut output = Output::new(people, "Unpacking source");
    match build(input, &mut output) {
        Ok(done) => done.send(reply).map_err(|error| {
            output.warn(&format!("send the slug and the cache: {error}"));
            FailureCode::Io
        }),
        Err(failure) => {
            // To name its layers before anything has run is the ordinary start of a first build, and no crash.
            if failure.code == FailureCode::WantsLayers && output.is_held() {
                return line(reply, &BuildReply::Failed(failure.reply())).map_err(|_| FailureCode::Io);
            }
            output.release();
            let (phases, _) = output.phases();
            let failure = failure.or_offline(output.into_tail());
            // The exit code tells it too, if nobody reads this.
            let _ = line(reply, &BuildReply::Failed(BuildFailure { phases, ..failure.reply() }));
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
    /// The directory in each layer that has the entries.
    top: &'static str,
    cache: Cache,
}

impl Done {
    fn send(self, out: &mut dyn Write) -> std::io::Result<()> {
        let saves = self.built.cache_mark.is_some();
        line(out, &BuildReply::Built(self.built))?;
        self.layers.iter().try_for_each(|entries| slug::write(APP_DIR.as_ref(), self.top, entries, out))?;
        if saves { self.cache.save(out) } else { Ok(()) }
    }
}

fn build(input: &mut dyn BufRead, output: &mut Output<'_>) -> Result<Done, Failure> {
    become_app_user()?;
    let mut workspace = Workspace::create()?;
    let request = source::request(input)?;
    source::write_logins(&workspace, &request)?;
    let deadline = os::clock::now().after(Duration::from_secs(request.limits.seconds));
    let cache = Cache::open(CACHE_DIR.as_ref(), request.cache, input)?;
    if request.only_submodules || request.only_fetch.is_some() {
        let around =
            Surroundings { workspace, request: &request, plan: Plan::default(), deadline, exports: Vec::new() };
        let mut built = Built::default();
        let (entries, top) = match &request.only_fetch {
            Some(url) => {
                built.pins.insert("commit".to_owned(), source::clone(url, &around)?);
                (source::without_git(&around)?, ".")
            }
            None => (source::with_submodules(input, &around, output)?, "app"),
        };
        return Ok(Done { built, layers: vec![entries], top, cache });
    }
    // The last build may have been killed for its size.
    cache.trim_if_interrupted(request.limits, output)?;
    let (plan, manifest, source_bytes) = unpack(input, &mut workspace, &request, output)?;
    let mut around = Surroundings { workspace, request: &request, plan, deadline, exports: Vec::new() };
    source::submodules(&around, output)?;
    buildpack::write_env(&around.workspace.env, &request.env)?;

    let compiled = compile(&mut around, &manifest, &cache, output);
    if compiled.is_ok() {
        cache.keep()?
    } else {
        cache.discard()
    }
    let cache_bytes = cache.trim(request.limits, output)?;
    let predeploy = |buildpacks| match &manifest.scripts.dokku.predeploy {
        Some(line) => around.script("predeploy", line, "it is set in app.json", output).and(Ok(buildpacks)),
        None => Ok(buildpacks),
    };
    let built = compiled.and_then(predeploy);
    let buildpacks = built.map_err(|failure| planning::or_restart(failure, &mut around, output))?;

    let plan = &around.plan;
    let (process_types, default_env) = processes::discover(plan, &buildpacks, &around, output)?;
    output.step("Building slug", "Building slug");
    let top = around.workspace.top();
    let slug = slug::gather(top, request.limits.slug_bytes)?;
    if let Some(first) = slug.skipped.first() {
        let (n, first) = (slug.skipped.len(), first.display());
        output.warn(&format!(
            "{n} special files (not regular files, directories or symlinks) were skipped, e.g. {first}"
        ));
    }
    let (slug_bytes, slug_files) = (slug.bytes, slug.files);
    output.detail(&format!("{} in {slug_files} files", format_size(slug_bytes)));
    let layers = slug.layers(top, &around.workspace.dir).map_err(at("read", top))?;
    let dependencies = if let [(layer, _), _] = layers.as_slice() { layer.content.as_str() } else { "" };
    if !dependencies.is_empty() && !request.known_layers.iter().any(|known| known == dependencies) {
        buildpacks.iter().for_each(|buildpack| buildpack.note_differences(&around));
    }
    let is_new = |mark: &String| request.cache_mark.as_ref().is_some_and(|saved| saved != mark);
    let (phases, total_millis) = output.phases();
    let built = Built {
        process_types,
        default_env,
        buildpacks: buildpacks.iter().map(|buildpack| buildpack.title.clone()).collect(),
        layers_run: plan.layers_run.clone(),
        runtimes: plan.runtimes().collect(),
        notes: plan.notes.clone(),
        phases,
        total_millis,
        source_bytes,
        slug_bytes,
        slug_files,
        layers: layers.iter().map(|(layer, _)| layer.clone()).collect(),
        pins: buildpacks.into_iter().filter_map(|buildpack| buildpack.pin).chain(plan.pins.clone()).into_map(),
        cache_mark: cache::mark(cache_bytes, dependencies).filter(is_new),
    };
    let new = layers.into_iter().filter(|(layer, _)| !request.known_layers.contains(&layer.content));
    Ok(Done { built, layers: new.map(|(_, entries)| entries).collect(), top: "app", cache })
}

/// Have the source as buildpacks are to see it; gives the plan, the manifest and its bytes. Ends early on the wrong layers.
fn unpack(
    input: &mut dyn BufRead,
    workspace: &mut Workspace,
    request: &BuildRequest,
    output: &mut Output<'_>,
) -> Result<(Plan, Manifest, u64), Failure> {
    let top = workspace.top();
    let source = source::unpack(input, top, SOURCE_BYTES_MAX)?;
    output.detail(&format!("{} in {} files", format_size(source.bytes), source.names.len()));
    planning::locate(workspace, request)?;
    let build = &workspace.build();
    let names =
        Vec::from_iter(source.names.iter().filter_map(|name| name.strip_prefix(&workspace.dir)).map(str::to_owned));
    let environment = if request.is_preview { Environment::Review } else { Environment::Base };
    let manifest = app_files::manifest(build, environment, output)?;
    let plan = planning::plan(workspace, &source.names, request, None, &manifest);
    // A misspelled Procfile explains a missing start command.
    app_files::check_names(&names, plan.as_ref().ok(), output)?;
    let plan = plan?;
    let ignored = source::ignore(top)? + if workspace.dir.is_empty() { 0 } else { source::ignore(build)? };
    if ignored > 0 {
        output.detail(&format!("{ignored} entries excluded by .slugignore"));
    }
    source::check_pointers(top, &source.names)?;
    let needs_git = request.submodules.keys().any(|path| top.join(path).is_dir());
    if !plan.fits(&request.layers) || (needs_git && !request.layers.contains(&LayerName::Build.into())) {
        return Err(planning::wants(&plan, if needs_git { plan.with_compilers() } else { plan.layers_build.clone() }));
    }
    output.release();
    planning::report(&plan, request, output);
    app_files::normalize(build, &names, output)?;
    // Settings made for Heroku's apt buildpack name paths below this. A site must not have a link to everything.
    if build.join("Aptfile").is_file()
        && plan
            .buildpacks
            .iter()
            .all(|name| Pack::parse(name).is_some_and(|pack| !matches!(pack, Pack::Static | Pack::Php)))
    {
        let _ = fs::create_dir(build.join(".apt")).and_then(|()| symlink("/usr", build.join(".apt/usr")));
    }
    Ok((plan, manifest, source.bytes))
}

/// Own the directories of the build, and give up root.
fn become_app_user() -> Result<(), Failure> {
    if geteuid().is_root() {
        let denied = |error: nix::errno::Errno| Failure::io("become", Path::new("the user app"), &error.into());
        for folder in [WORK_DIR, CACHE_DIR, APP_DIR].map(Path::new) {
            fs::create_dir_all(folder).map_err(at("create", folder))?;
            chown(folder, Some(APP_UID), Some(APP_UID)).map_err(at("own", folder))?;
            // An earlier build may have locked itself out.
            fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).map_err(at("own", folder))?;
        }
        own_parents(Path::new(APP_DIR)).map_err(at("own", Path::new(APP_DIR)))?;
        // The cache mounts of an earlier Dockerfile belong to other users.
        let mounts = Path::new(CACHE_DIR).join(types::step::CACHE_MOUNTS_DIR);
        files::remove_tree(&mounts).map_err(at("remove", &mounts))?;
        // A user namespace may forbid it, and then there are no groups to lose.
        let _ = setgroups(&[]);
        setgid(Gid::from_raw(APP_UID)).map_err(denied)?;
        setuid(Uid::from_raw(APP_UID)).map_err(denied)?;
        // Changing the user has cleared the parent-death signal.
        nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).map_err(denied)?;
        // Buildpacks run as the same user, and must not trace this or write its reply.
        nix::sys::prctl::set_dumpable(false).map_err(denied)?;
    }
    Ok(())
}

/// Own the directories that lead to the dependencies of the running slug. Their layer has no entries for them, so they belong to root.
fn own_parents(folder: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.metadata().is_ok_and(|meta| meta.is_dir() && meta.uid() == 0) {
            chown(entry.path(), Some(APP_UID), Some(APP_UID))?;
            own_parents(&entry.path())?;
        }
    }
    Ok(())
}

fn compile(
    around: &mut Surroundings<'_>,
    manifest: &Manifest,
    cache: &Cache,
    output: &mut Output<'_>,
) -> Result<Vec<Buildpack>, Failure> {
    if around.plan.buildpacks.len() > BUILDPACKS_MAX {
        let what =
            format!(".buildpacks lists {} buildpacks; the limit is {BUILDPACKS_MAX}", around.plan.buildpacks.len());
        return Err(Failure::new(FailureCode::BuildpackUnavailable, what, "shorten it"));
    }
    let mut build_command = around.request.env.get(BUILD_COMMAND).filter(|line| !line.trim().is_empty());
    let mut run_build_command = |around: &Surroundings<'_>, output: &mut Output<'_>| {
        // The Node.js buildpack runs it in place of the build script.
        let is_taken = around.plan.variables.get("BUILD_COMMAND").is_some_and(|line| !line.is_empty());
        let line = build_command.take().filter(|_| !is_taken);
        line.map_or(Ok(()), |line| {
            around.script("the build command", line, &format!("it is set in {BUILD_COMMAND}"), output)
        })
    };
    let mut buildpacks: Vec<Buildpack> = Vec::new();
    while let Some(text) = &around.plan.buildpacks.get(buildpacks.len()).cloned() {
        let reference = reference::parse(text).map_err(|error| {
            let todo = "use a git or .tgz URL, a directory like ./buildpack, or a built-in buildpack like python";
            Failure::new(FailureCode::BuildpackUnavailable, format!("the buildpack {error}"), todo)
        })?;
        let mut buildpack = buildpack::fetch(&reference, text, buildpacks.len(), around, output)?;
        match buildpack.first_party {
            Some(_) => around.workspace.enter_app_dir()?,
            None => around.workspace.leave_app_dir()?,
        }
        if buildpack.first_party.is_some() && buildpacks.last().is_some_and(|last| last.first_party.is_none()) {
            planning::revise(around, buildpacks.len(), manifest, output)?;
        }
        if buildpack.first_party == Some(Pack::Static) {
            run_build_command(around, output)?;
        }
        // The plan has chosen it for files that the build has written since.
        if buildpack.first_party != Some(Pack::Static) || around.plan.site().is_none() {
            buildpack.detect(around)?;
            output.step(&buildpack.title, &format!("{} app detected", buildpack.title));
        }
        let folder = if buildpack.first_party.is_some() { cache.first_party() } else { cache.copy()? };
        compile_one(&buildpack, around, &folder, output)?;
        buildpacks.push(buildpack);
    }
    around.workspace.enter_app_dir()?;
    run_build_command(around, output)?;
    Ok(buildpacks)
}

/// Run a buildpack. The build goes on without assets that are optional.
fn compile_one(
    buildpack: &Buildpack,
    around: &mut Surroundings<'_>,
    cache: &Path,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let modules = around.workspace.build().join("node_modules");
    let had_modules = modules.exists();
    let Err(failure) = buildpack.compile(around, cache, output) else { return Ok(()) };
    let mut failure = planning::or_restart(failure, around, output);
    if let Some(language) = buildpack.first_party.and_then(Pack::language) {
        failure = planning::suggest_version(failure, language, around, output.current());
    }
    let is_optional = buildpack.first_party == Some(Pack::Nodejs) && around.plan.assets == Some(Assets::Optional);
    if !is_optional || !matches!(failure.code, FailureCode::CompileFailed | FailureCode::VersionUnavailable) {
        return Err(failure);
    }
    output.warn(&failure.what);
    output.warn("continuing without the assets of package.json, because no earlier build of the app had them");
    around.plan.record_missing_assets();
    if had_modules { Ok(()) } else { files::remove_tree(&modules).map_err(at("remove", &modules)) }
}
