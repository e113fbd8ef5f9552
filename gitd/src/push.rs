//! One push: source in, build, release, deployment, and what the pusher reads of it.

use std::collections::BTreeMap;
use std::io::Read;
use std::os::unix::net::UnixStream;
use std::sync::mpsc;

use api::attach::{Frame, Stream, read_frame};
use api::controller::{self as controller_api, NewArtifact, NewLayers, NewRelease};
use api::following::{Following, News};
use os::clock;
use types::app::{ArtifactKind, Deployment, DeploymentStatus, Port, ProcessSpec, Release};
use types::job::{CheckKind, HealthCheck};
use types::stack::Built;
use types::{ApiError, AppId, ArtifactId, Code, ProcessType, ServiceName};

use crate::build::{self, Slug};
use crate::cancel::Cancel;
use crate::limits;
use crate::output::{Screen, seconds};
use crate::serve::{PushQuestion, Receiver, Session};
use crate::spool::Spool;

/// The port that web processes are told to listen on.
const WEB_PORT: u16 = 8080;

/// Where a release's metadata has the commit that it was built from.
pub(crate) const COMMIT: &str = "git.commit";

/// How often a deployment that is in the way is looked at.
const DEPLOYMENT_LOOK: std::time::Duration = std::time::Duration::from_millis(250);

/// Serve one hook. Every failure is told to the pusher.
pub(crate) fn serve(
    receiver: &Receiver,
    session: &Session,
    question: &PushQuestion,
    stream: UnixStream,
    early: Vec<u8>,
) {
    let (Ok(reading), Ok(ending)) = (stream.try_clone(), stream.try_clone()) else { return };
    let screen = Screen::new(stream);
    let outcome = push(receiver, session, question, &screen, std::io::Cursor::new(early).chain(reading));
    match outcome {
        Ok(()) => screen.exit(0),
        Err(error) => {
            log::warn!(app:% = session.app.name, commit:% = question.commit, code:% = error.code, error:% = error; "push failed");
            screen.failure(&error);
            screen.exit(1);
        }
    }
    // What was written can still be read. This ends the thread that watches, and a source that nobody wants any more.
    let _ = ending.shutdown(std::net::Shutdown::Both);
}

fn push(
    receiver: &Receiver,
    session: &Session,
    question: &PushQuestion,
    screen: &Screen,
    input: impl Read + Send + 'static,
) -> Result<(), ApiError> {
    let start = clock::now();
    let app = &session.app;
    let cancel = Cancel::default();
    let source = receive(receiver, input, &cancel)?;
    let _claim = receiver.claim(&app.id, &cancel, || {
        screen.detail("waiting: an earlier push was cancelled and is being undone");
    })?;
    log::info!(app:% = app.name, commit:% = question.commit, key:% = session.key.fingerprint; "push begins");
    let source = source.recv().map_err(|_| cut_off())??;
    let current = current_release(receiver, &session.app.id)?;
    let built = build::build(receiver, session, question, current.as_ref(), &source, screen, &cancel)?;
    drop(source);
    cancel.check()?;
    let publish = clock::now();
    screen.step("Publishing");
    let artifact = publish_slug(receiver, session, &built)?;
    let took = seconds(clock::now().since(publish));
    screen.detail(&format!("{:.1} MB ({took})", megabytes(built.slug.bytes())));
    cancel.check()?;
    let release = make_release(receiver, session, question, &built.reply, &artifact, screen, &cancel)?;
    let deployed = clock::now();
    screen.step(&format!("Deploying v{}", release.version));
    let deployment = deploy(receiver, session, &release, screen, &cancel)?;
    finish(receiver, session, &release, &deployment, screen)?;
    let runs = deployment.processes.values().any(|count| *count > 0);
    if runs {
        screen.detail(&format!("live after {}", seconds(clock::now().since(deployed))));
    }
    tell_urls(receiver, session, &release, &deployment, screen, start);
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "a size for people, with one digit")]
fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

fn cut_off() -> ApiError {
    ApiError::new(Code::Syntax, "the source did not arrive whole").hint("push again")
}

type Source = Result<Spool, ApiError>;

/// Take the tar of the source, on a thread that goes on to watch whether the pusher stays.
fn receive(
    receiver: &Receiver,
    mut input: impl Read + Send + 'static,
    cancel: &Cancel,
) -> Result<mpsc::Receiver<Source>, ApiError> {
    let mut source = Spool::new(&receiver.options.spool(), "source", limits::SOURCE_BYTES_MAX)?;
    let (sender, received) = mpsc::sync_channel(1);
    let cancel = cancel.clone();
    os::thread::spawn("push-watch", move || {
        let outcome = fill(&mut source, &mut input).map(|()| source);
        // A push that was refused meanwhile wants no source.
        let _ = sender.send(outcome);
        while let Ok(Some(_)) = read_frame(&mut input) {}
        cancel.ask();
    })
    .map_err(|error| ApiError::new(Code::Internal, format!("watch the pusher: {error}")))?;
    Ok(received)
}

fn fill(source: &mut Spool, input: &mut dyn Read) -> Result<(), ApiError> {
    loop {
        match read_frame(input) {
            Ok(Some(Frame::Bytes(Stream::Stdin, bytes))) if bytes.is_empty() => return Ok(()),
            Ok(Some(Frame::Bytes(Stream::Stdin, bytes))) => source.write(&bytes)?,
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => return Err(cut_off()),
        }
    }
}

pub(crate) fn current_release(receiver: &Receiver, app: &AppId) -> Result<Option<Release>, ApiError> {
    match receiver.controller.call(&controller_api::APP_RELEASE, &[app.as_str()], &()) {
        Ok(release) => Ok(Some(release)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn publish_slug(receiver: &Receiver, session: &Session, slug: &Slug) -> Result<ArtifactId, ApiError> {
    let blobs = api::blobs::BlobClient::service(&receiver.options.run_dir);
    let digest = slug.slug.digest();
    let coming = NewLayers { layers: vec![digest.clone()], app: session.app.id.to_string(), size: slug.slug.bytes() };
    receiver.controller.call(&controller_api::IMAGE_LAYERS, &[], &coming)?;
    blobs.put(&digest, &mut slug.slug.reader()?)?;
    let mut layers = slug.layers_run.clone();
    layers.push(digest);
    let below: Vec<&str> = slug.reply.layers_run.iter().map(|layer| layer.as_str()).collect();
    let meta =
        [("app".to_owned(), session.app.name.to_string()), (types::stack::META_LAYERS.to_owned(), below.join(","))];
    let meta = meta.into();
    let (id, app) = (os::entropy::uuid(), session.app.id.to_string());
    let request = NewArtifact { id, kind: ArtifactKind::Slug, layers, size: slug.slug.bytes(), meta, image: None, app };
    Ok(receiver.controller.call(&controller_api::ARTIFACT_CREATE, &[], &request)?.id)
}

/// Make the release and its deployment, from what is current by now: the build took its time, and what was changed
/// meanwhile stays. Another deployment is waited for, so that no build is lost to it.
fn make_release(
    receiver: &Receiver,
    session: &Session,
    question: &PushQuestion,
    built: &Built,
    artifact: &ArtifactId,
    screen: &Screen,
    cancel: &Cancel,
) -> Result<Release, ApiError> {
    let deadline = clock::now().after(limits::DEPLOY_TIME_MAX);
    let mut told = false;
    let id = os::entropy::uuid();
    loop {
        cancel.check()?;
        let current = current_release(receiver, &session.app.id)?;
        let request =
            NewRelease { id: id.clone(), ..new_release(session, question, current.as_ref(), built, artifact)? };
        let refused = match session.controller.call(&controller_api::RELEASE_CREATE, &[], &request) {
            Ok(release) => return Ok(release),
            Err(error) => ApiError::from(error),
        };
        match refused.code {
            Code::PreconditionFailed if clock::now() < deadline => {}
            Code::Conflict if clock::now() < deadline => {
                if !std::mem::replace(&mut told, true) {
                    screen.detail(&format!("waiting: {refused}"));
                }
                clock::pause(DEPLOYMENT_LOOK);
            }
            _ => return Err(refused),
        }
    }
}

/// The config variables of the next release: what buildpacks propose, and over it what was set.
pub(crate) fn environment(current: Option<&Release>, built: &Built) -> BTreeMap<String, String> {
    let mut env = built.default_env.clone();
    // The platform gives the port out.
    env.remove("PORT");
    env.extend(current.map(|release| release.env.clone()).unwrap_or_default());
    env
}

/// What changes with a push is the slug and its process types; environment and limits stay as they were set.
fn new_release(
    session: &Session,
    question: &PushQuestion,
    current: Option<&Release>,
    built: &Built,
    artifact: &ArtifactId,
) -> Result<NewRelease, ApiError> {
    let mut processes = BTreeMap::new();
    for kind in built.process_types.keys() {
        let kind = ProcessType::parse(kind).map_err(|error| ApiError::new(Code::Procfile, error.to_string()))?;
        let before = current.and_then(|release| release.processes.get(&kind)).cloned();
        let spec = process(session, &kind, before)?;
        processes.insert(kind, spec);
    }
    let short = question.commit.get(..7).unwrap_or(&question.commit);
    Ok(NewRelease {
        app_id: session.app.id.to_string(),
        artifacts: vec![artifact.to_string()],
        env: environment(current, built),
        meta: [
            ("git".to_owned(), "true".to_owned()),
            (COMMIT.to_owned(), question.commit.clone()),
            ("git.branch".to_owned(), question.branch.clone()),
            ("git.subject".to_owned(), question.subject.clone()),
            ("pushed.by".to_owned(), session.key.fingerprint.clone()),
        ]
        .into(),
        processes,
        description: format!("deploy {short}"),
        expects: Some(current.map(|release| release.id.to_string()).unwrap_or_default()),
        deploy: true,
        ..NewRelease::default()
    })
}

fn process(session: &Session, kind: &ProcessType, before: Option<ProcessSpec>) -> Result<ProcessSpec, ApiError> {
    let mut spec = before.unwrap_or_default();
    spec.args = vec![crate::BINARY.to_owned(), "start".to_owned(), kind.to_string()];
    let serves = kind.as_str() == "web" || kind.as_str().ends_with("-web");
    if serves && spec.service.is_none() {
        let name = format!("{}-{kind}", session.app.name);
        spec.service =
            Some(ServiceName::parse(&name).map_err(|error| ApiError::new(Code::Procfile, error.to_string()))?);
    }
    if serves && spec.ports.is_empty() {
        let check = Some(HealthCheck { interval_ms: 1_000, ..HealthCheck::new(CheckKind::Tcp) });
        spec.ports.push(Port { port: WEB_PORT, proto: "tcp".to_owned(), host_port: None, check });
    }
    Ok(spec)
}

/// Follow the deployment to its end. Its own time-outs see to that there is one, and a pusher who leaves aborts it.
fn deploy(
    receiver: &Receiver,
    session: &Session,
    release: &Release,
    screen: &Screen,
    cancel: &Cancel,
) -> Result<Deployment, ApiError> {
    let all = receiver.controller.call(&controller_api::DEPLOYMENTS, &[session.app.id.as_str()], &())?;
    let deployment = all
        .into_iter()
        .find(|deployment| deployment.new_release == release.id)
        .ok_or_else(|| ApiError::not_found("deployment of release", release.id.as_str()))?;
    let id = deployment.id.clone();
    let mut following = Following::new(&receiver.controller, deployment);
    let mut aborted = false;
    while !following.ended() {
        if cancel.asked() && !aborted {
            aborted = true;
            let by = controller_api::AbortDeployment { by: session.key.fingerprint.clone() };
            // It may have ended in this very moment: the next look tells.
            let _ = session.controller.call(&controller_api::DEPLOYMENT_ABORT, &[id.as_str()], &by);
        }
        match following.hear() {
            Ok(news) => news.into_iter().for_each(|one| tell(one, screen)),
            Err(error) if error.is_not_found() => {
                let gone = format!("app {} was deleted while v{} was deployed", session.app.name, release.version);
                return Err(ApiError::new(Code::DeployFailed, gone));
            }
            // The store may be away for a while; the deployment goes on when it is back.
            Err(_) => clock::pause(DEPLOYMENT_LOOK),
        }
    }
    Ok(following.deployment().clone())
}

fn tell(news: News, screen: &Screen) {
    match news {
        News::Command => screen.step("Running the release command"),
        // A pusher who is gone is noticed elsewhere.
        News::Line(line) => drop(screen.text(format!("{}\n", line.msg).as_bytes())),
        News::Phase(phase) => {
            let took = std::time::Duration::from_millis(phase.took_ms.unwrap_or(0));
            screen.detail(&format!("{} ({})", phase.what, seconds(took)));
        }
        News::Waits(why) => screen.detail(&format!("waiting: {why}")),
    }
}

fn finish(
    receiver: &Receiver,
    session: &Session,
    release: &Release,
    deployment: &Deployment,
    screen: &Screen,
) -> Result<(), ApiError> {
    if deployment.status == DeploymentStatus::Complete {
        return Ok(());
    }
    let why = deployment.error.clone().unwrap_or_else(|| "it did not come up".to_owned());
    let error = ApiError::new(Code::DeployFailed, format!("v{} was not deployed: {why}", release.version));
    screen.detail("rolled back");
    let old = deployment.old_release.as_ref().and_then(|id| {
        let releases = receiver.controller.call(&controller_api::APP_RELEASES, &[session.app.id.as_str()], &()).ok()?;
        releases.into_iter().find(|release| release.id == *id)
    });
    Err(match old {
        Some(old) => error.hint(format!("v{} still serves; `slipway log` shows more", old.version)),
        None => error.hint(format!("`slipway log --app {}` shows more; listen on $PORT", session.app.name)),
    })
}

/// A process type to start when nothing at all runs.
fn idle_type<'a>(release: &'a Release, deployment: &Deployment) -> Option<&'a ProcessType> {
    let nothing = deployment.processes.values().all(|count| *count == 0);
    release.processes.keys().find(|kind| kind.as_str() != "release").filter(|_| nothing)
}

/// What is live now, and where. Nothing here can fail a push: the branch follows what runs.
fn tell_urls(
    receiver: &Receiver,
    session: &Session,
    release: &Release,
    deployment: &Deployment,
    screen: &Screen,
    start: stdx::Instant,
) {
    let routes = receiver.controller.call(&controller_api::ROUTES, &[session.app.id.as_str()], &());
    let routes = routes.unwrap_or_else(|error| {
        log::warn!(app:% = session.app.name, error:% = error; "routes not told after a push");
        Vec::new()
    });
    let took = seconds(clock::now().since(start));
    screen.headline(&format!("{} v{} released in {took}", session.app.name, release.version));
    let port = receiver.options.http_port;
    let port = if port == 80 { String::new() } else { format!(":{port}") };
    let running = |kind: &ProcessType| deployment.processes.get(kind).is_some_and(|count| *count > 0);
    let mut offers = release.processes.iter().filter(|(_, process)| process.service.is_some()).map(|(kind, _)| kind);
    let serves = offers.clone().any(running);
    let idle = if serves { None } else { offers.next().or_else(|| idle_type(release, deployment)) };
    if let Some(kind) = idle {
        screen.detail(&format!("not running: slipway scale {kind}=1 --app {}", session.app.name));
    }
    for route in routes.iter().filter(|route| serves && route.kind == types::route::RouteKind::Http) {
        let path = if route.path == "/" { "" } else { route.path.as_str() };
        screen.detail(&format!("http://{}{port}{path}", route.domain));
    }
    if release.version > 1 {
        screen.detail("undo: slipway rollback");
    }
}

#[cfg(test)]
mod tests;
