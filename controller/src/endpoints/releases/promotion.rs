//! Promotion: a release of one app with the artifacts of another's, and its own config.

pub(crate) mod embedded;

use api::controller::{CURRENT, Declared, HowToDeploy, NewPromotion, NewRelease, Promotion};
use api::receiver;
use appspec::declared;
use appspec::next_release::{self, META_COMMIT, META_IMAGE};
use rpc::Client;
use rpc_server::serve::Call;
use types::access::Role;
use types::app::{App, ProcessSpec, Release};
use types::compose::ServiceSettings;
use types::manifest::META_IMPORTED;
use types::{ApiError, Fault, ProcessType};

use crate::changes::deployments::queue;
use crate::operations::compose;
use crate::records::change::Caller;
use crate::records::ids::new_id;
use crate::records::releases;
use crate::records::state::Controller;

/// The names in a warning.
const NAMES_SHOWN_MAX: usize = 20;

/// The two sides of a promotion.
struct Sides {
    target: App,
    /// The release that the target has after its pending deployments.
    base: Option<Release>,
    source: App,
    release: Release,
}

impl Sides {
    fn read(controller: &Controller, call: &Call, from: &str, release: &str) -> Result<Sides, ApiError> {
        if from.is_empty() {
            return Err(ApiError::invalid("from", "is required: the app whose release is promoted"));
        }
        let target = controller.app(call.param(0))?.value;
        let source = controller.app(from)?.value;
        // A slug can hold secrets, so a lower role for the source is not enough.
        crate::records::credentials::check(&controller.store, call.by(), Role::AppDeploy, &source, from)?;
        if source.id == target.id {
            return Err(
                ApiError::invalid("from", "must be another app").hint("`slipway rollback` deploys an earlier release")
            );
        }
        for app in [&source, &target].into_iter().filter(|app| app.preview.is_none()) {
            crate::changes::previews::settings::check_ordinary(app, "take part in a promotion")?;
        }
        let nothing = || Fault::NothingToRun.error(format!("app {} has no code to promote", source.name));
        if release.is_empty() && source.release.is_none() {
            return Err(nothing());
        }
        let release = controller.release_of(&source, if release.is_empty() { CURRENT } else { release })?.value;
        if release.artifacts.is_empty() {
            return Err(nothing());
        }
        let base = queue::of(controller, &target)?.coming().or(target.release.as_ref()).cloned();
        let base = base.map(|id| controller.release(id.as_str())).transpose()?;
        // Hidden values keep the stored ones, so no secret is opened.
        let base = base.map(|row| releases::without_secrets(&row.value));
        Ok(Sides { target, base, source, release })
    }

    fn next(&self, controller: &Controller) -> Result<NewRelease, ApiError> {
        let kind = |release: &Release| Ok::<_, ApiError>(controller.artifacts(release)?.first().map(|one| one.kind));
        let before = self.base.as_ref().map(kind).transpose()?.flatten();
        let after = kind(&self.release)?.expect("the release has artifacts");
        let description = format!("promote {} v{} ({})", self.source.name, self.release.version, code(&self.release));
        let mut new = next_release::copy(&self.target, self.base.as_ref(), &description);
        next_release::promote(&mut new, before, &self.release, after);
        let counts = self.imported(&new).processes.into_iter();
        new.how.scale.extend(counts.filter_map(|(kind, settings)| Some((kind, settings.count?))));
        Ok(new)
    }

    /// The job counts and tasks that an import has left for the target's first code, if `new` is that.
    fn imported(&self, new: &NewRelease) -> ServiceSettings {
        let mut settings = ServiceSettings::default();
        let text =
            self.target.meta.get(META_IMPORTED).filter(|_| self.base.iter().all(|base| base.artifacts.is_empty()));
        let Some(manifest) = text.and_then(|text| appspec::manifest::parse(text.as_bytes()).ok()) else {
            return settings;
        };
        let command_of = |kind: &str| Some(new.processes.get(&ProcessType::parse(kind).ok()?)?.args.clone());
        declared::add_counts(&mut settings, &manifest, &|kind| command_of(kind).is_some());
        declared::add_tasks(&mut settings, (&manifest, declared::OF_IMPORT), &command_of);
        settings
    }
}

/// The short commit or the image of a release.
fn code(release: &Release) -> String {
    let commit = release.meta.get(META_COMMIT).map(|commit| format!("{commit:.7}"));
    let image = || Some(release.meta.get(META_IMAGE)?.split('@').next()?.to_owned());
    commit.or_else(image).unwrap_or_else(|| "unnamed code".to_owned())
}

/// `GET /apps/:app/promotion`
pub(crate) fn plan(controller: &Controller, call: &Call) -> Result<Promotion, ApiError> {
    let sides = Sides::read(controller, call, call.query("from").unwrap_or(""), "")?;
    let new = sides.next(controller)?;
    let Sides { target, base, source, release } = sides;
    // The base may be a release whose deployment can still fail.
    let running = target.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
    let is_running = running.is_some_and(|row| row.value.artifacts == release.artifacts);
    let deployed = base.as_ref().filter(|base| !base.artifacts.is_empty());
    let mut warnings = Vec::new();
    let mut warn = |names: Vec<&str>, text: &str| {
        let more = if names.len() > NAMES_SHOWN_MAX { ", ..." } else { "" };
        let shown = names[..names.len().min(NAMES_SHOWN_MAX)].join(", ");
        warnings.extend((!names.is_empty()).then(|| format!("{text}: {shown}{more}")));
    };
    // `base` has only the names of the variables.
    let sealed = base.as_ref().map(|base| controller.release(base.id.as_str())).transpose()?;
    let embedded = embedded::find(controller, &source, &release, sealed.map(|row| row.value))?;
    let unset = release.env.keys().filter(|name| !new.env.contains_key(*name));
    warn(unset.map(String::as_str).collect(), &format!("{} has variables that {} lacks", source.name, target.name));
    let differs = |(kind, spec): &(&ProcessType, &ProcessSpec)| {
        !spec.overrides.is_empty() && new.processes[*kind].overrides != spec.overrides
    };
    let by_hand = release.processes.iter().filter(differs).map(|(kind, _)| kind.as_str());
    warn(by_hand.collect(), &format!("commands that were set by hand in {} are not promoted", source.name));
    if let Some(deployed) = deployed {
        let added =
            new.processes.keys().filter(|kind| !deployed.processes.contains_key(*kind) && kind.as_str() != "release");
        warn(added.map(|kind| kind.as_str()).collect(), "new process types, without jobs until they are scaled");
        let removed = deployed.processes.keys().filter(|kind| !new.processes.contains_key(*kind));
        warn(removed.map(|kind| kind.as_str()).collect(), "process types that are removed");
    }
    if embedded.is_partial {
        warnings.push(format!("not all of the code could be searched for the values of {}", source.name));
    }
    let mut commits = None;
    if let Some((old, new)) = deployed.and_then(|base| base.meta.get(META_COMMIT)).zip(release.meta.get(META_COMMIT)) {
        let client = Client::service(&controller.run_dir, receiver::SERVICE);
        match client.call_query(&receiver::COMMITS, &[source.name.as_str()], &[("old", old), ("new", new)], &()) {
            Ok(range) => commits = range,
            Err(error) => warnings.push(format!("the commits cannot be listed: {}", ApiError::from(error).message)),
        }
    }
    Ok(Promotion {
        from: source.name,
        version: release.version,
        code: code(&release),
        replaces: deployed.map(code),
        is_current: is_running && deployed.is_some_and(|base| base.artifacts == release.artifacts),
        commit: release.meta.get(META_COMMIT).cloned(),
        embedded: embedded.names,
        release: release.id,
        commits,
        warnings,
    })
}

/// `POST /apps/:app/promotion`
pub(crate) fn promote(controller: &Controller, call: &Call, asked: &NewPromotion) -> Result<Release, ApiError> {
    let sides = Sides::read(controller, call, &asked.from, &asked.release)?;
    let new = sides.next(controller)?;
    let settings = ServiceSettings { tasks: sides.imported(&new).tasks, ..ServiceSettings::default() };
    // A count in the request wins over an imported one.
    let scale = new.how.scale.clone().into_iter().chain(asked.how.scale.clone()).collect();
    let how = HowToDeploy { scale, ..asked.how.clone() };
    let release = super::create(controller, call, &NewRelease { id: new_id(&asked.id)?, how, ..new })?;
    if !settings.tasks.is_empty() {
        let tasks = Declared { settings, ..Declared::default() };
        for failure in compose::declared::apply(controller, &Caller::of(call), sides.target.id.as_str(), tasks)? {
            log::warn!(app:% = sides.target.name, failure:%; "a promotion has not added an imported task");
        }
    }
    Ok(release)
}
