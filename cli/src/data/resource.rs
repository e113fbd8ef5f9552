//! `resource` and `provider`: databases and the like, made for an app by a service that knows how.

mod move_in;
pub(crate) mod operation;

use std::time::Duration;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, NewDatastore, NewProvider, NewResourceOperation};
use clap::{Args, Subcommand};
use rpc::Client;
use serde_json::Value;
use types::app::App;
use types::datastore::Kind;
use types::provider::{Provider, Resource};
use types::resource_operation::ResourceAction;
use types::stack::{Distribution, Layer};
use types::{ApiError, Digest, Fault};

pub(crate) use self::operation::{explain_old_controller, follow as follow_operation};
use crate::data::trash::Purge;
use crate::releases::deployments::DeployOptions;
use crate::releases::{release, stack};
use crate::support::context::{Context, named};
use crate::support::failure;
use crate::support::input::Consent;
use crate::support::term::{self, Format};
use crate::support::terminal;

/// How long a provider may take. The controller gives up a little earlier, and says why.
const PROVIDER_WAIT: Duration = Duration::from_secs(320);

#[derive(Debug, Args)]
pub(crate) struct Resources {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the app's resources
    List,
    /// Have a resource made, and give the app what it needs to use it: makes a new release
    Add {
        /// Who makes it; `slipway provider` lists them
        provider: String,
        /// What the provider is told: JSON
        #[arg(long, value_name = "JSON")]
        settings: Option<String>,
        /// For postgres, redis and mysql: single, standard (three members) or large
        #[arg(long)]
        plan: Option<String>,
        /// Call its variable `NAME_URL`, for an app that has several
        #[arg(long = "as", value_name = "NAME")]
        alias: Option<String>,
        /// For postgres: the major version, 15 to 18; default: the newest
        #[arg(long = "version", value_name = "N")]
        major: Option<String>,
        /// For postgres: the locale that sorts text, such as `de_DE.UTF-8`; default: C.UTF-8
        #[arg(long, value_name = "NAME")]
        locale: Option<String>,
        /// For postgres: offer the extension postgis
        #[arg(long)]
        postgis: bool,
        /// Move a database in: the URL of a running server, the app's variable that has it, or a dump file
        #[arg(long, value_name = "SOURCE")]
        from: Option<String>,
        /// Stop the app for the last changes of a move, and start it on the new database
        #[arg(long)]
        finish: bool,
    },
    /// Give a resource new credentials, deploy its apps with them, and end the old ones
    Rotate {
        /// The NAME of its `NAME_URL`, the first characters of its id, or its provider's name if the app has one of it
        resource: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Remove a resource with all that it holds, and what the app was given: makes a new release
    Remove {
        /// Do not ask before a database is removed
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        purge: Purge,
        /// The NAME of its `NAME_URL`, the first characters of its id, or its provider's name if the app has one of it
        resource: String,
    },
    /// Give the app a resource that another one uses: makes a new release
    Attach {
        /// Its id
        resource: String,
    },
    /// Take from the app what it was given. The resource stays as it is: makes a new release
    Detach {
        /// The NAME of its `NAME_URL`, the first characters of its id, or its provider's name if the app has one of it
        resource: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Providers {
    #[command(subcommand)]
    verb: Option<ProviderVerb>,
}

#[derive(Debug, Subcommand)]
enum ProviderVerb {
    /// List who makes resources
    List,
    /// Register a service of this cluster that makes resources
    Add {
        /// Its name
        name: String,
        /// Where it is asked: `http://SERVICE.internal/PATH`
        url: String,
    },
    /// Forget a provider
    Remove {
        /// Its name
        name: String,
        /// Forget its resources, too: they stay where they are
        #[arg(long)]
        force: bool,
    },
}

pub(crate) fn provider(context: &Context, args: Providers) -> Result<()> {
    let controller = context.controller()?;
    match args.verb.unwrap_or(ProviderVerb::List) {
        ProviderVerb::List => {
            let providers = controller.call(&endpoints::PROVIDERS, &[], &())?;
            if context.format == Format::Json {
                return term::json(&providers);
            }
            if providers.is_empty() {
                term::note("no service makes resources yet; `slipway provider add NAME URL` registers one");
            }
            let rows: Vec<Vec<String>> = providers.iter().map(|one| vec![one.name.clone(), one.url.clone()]).collect();
            term::table(&["PROVIDER", "URL"], &rows);
        }
        ProviderVerb::Add { name, url } => {
            let made = controller.call(&endpoints::PROVIDER_CREATE, &[], &NewProvider { name, url })?;
            if context.format == Format::Json {
                return term::json(&made);
            }
            term::out(&format!("Registered {}", made.name));
            term::note(&format!("next: slipway resource add {} --app NAME", made.name));
        }
        ProviderVerb::Remove { name, force } => {
            let query: &[(&str, &str)] = if force { &[("force", "1")] } else { &[] };
            controller
                .call_query(&endpoints::PROVIDER_DELETE, &[&name], query, &())
                .map_err(|error| named(error, "provider", &name))?;
            term::out(&format!("Removed {name}"));
        }
    }
    Ok(())
}

pub(crate) fn resource(context: &Context, args: Resources) -> Result<()> {
    let controller = context.controller()?.timeout(Some(PROVIDER_WAIT));
    let app = context.app(&controller)?;
    let providers = controller.call(&endpoints::PROVIDERS, &[], &())?;
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => list(context, &controller, &app, &providers),
        Verb::Add { provider, settings, plan, alias, major, locale, postgis, from, finish } => {
            let texts = [("plan", plan), ("alias", alias), ("version", major), ("locale", locale)];
            let flags = texts.into_iter().filter_map(|(name, value)| Some((name, value?.into())));
            let config = config(settings.as_deref(), flags.chain(postgis.then_some(("postgis", true.into()))))?;
            let found = providers.iter().find(|one| one.name == provider || one.id.as_str() == provider);
            let known = Vec::from_iter(providers.iter().map(|one| one.name.as_str())).join(", ");
            let absent = || ApiError::not_found("provider", &provider).hint(format!("there are: {known}"));
            let provider = found.ok_or_else(absent)?;
            match from {
                Some(from) => move_in::start(context, &controller, (&app, provider), config, &from, finish),
                None if finish => move_in::finish(context, &controller, (&app, provider), &config),
                None => add(context, &controller, &app, provider, config),
            }
        }
        Verb::Rotate { resource, consent } => {
            let found = find(&controller, &app, &providers, &resource)?;
            let jobs = one_off_jobs(&controller, &found);
            if !jobs.is_empty() {
                term::note(&format!(
                    "warning: one-off jobs and tasks are not restarted, so these keep credentials that will be revoked: {}",
                    jobs.join(", ")
                ));
                consent.confirm("rotating the credentials while those jobs run", app.name.as_str())?;
            }
            change(context, &controller, &app, &found, ResourceAction::Rotate, Purge::default())?;
            term::note(
                "the old credentials are revoked; a rollback keeps the new ones if they are in a URL, and warns otherwise",
            );
            Ok(())
        }
        Verb::Remove { resource, yes, purge } => {
            let found = find(&controller, &app, &providers, &resource).or_else(|error| {
                let mut all = controller.call(&endpoints::ALL_RESOURCES, &[], &())?;
                all.retain(|one| one.apps.is_empty() && one.id.as_str().starts_with(&resource));
                one_of(all, &providers, &resource).or(Err(error))
            })?;
            let name = format!("{}-{:.8}", provider_of(&providers, &found), found.id.as_str());
            warn_of_other_variables(context, &controller, &app, &found, &name)?;
            if !yes && providers.iter().any(|one| one.id == found.provider && one.built_in().is_some()) {
                let doing = format!("removing {name}{} with its backups", purge.adverb());
                crate::support::input::confirm(&doing, app.name.as_str())?;
            }
            change(context, &controller, &app, &found, ResourceAction::Remove, purge)?;
            term::out(&format!("Removed {}", found.id));
            purge.explain(&controller, |entry| entry.name == name);
            let env = context.release(&controller, &app)?.map(|release| release.env).unwrap_or_default();
            // One that leads to another datastore is in use.
            let is_left = |key: &&String| {
                env.get(*key).is_some_and(|value| value.contains(&name) || !value.contains(".internal"))
            };
            let kept = Vec::from_iter(found.env.keys().filter(is_left).map(String::as_str));
            if !kept.is_empty() {
                term::note(&format!(
                    "variables with other values than the resource's were kept; to remove them: slipway env unset {}",
                    kept.join(" ")
                ));
            }
            Ok(())
        }
        Verb::Attach { resource } => {
            let all = controller.call(&endpoints::ALL_RESOURCES, &[], &())?;
            let found = one_of(all, &providers, &resource)?;
            attach_or_detach(context, &controller, &app, &found, ResourceAction::Attach)
        }
        Verb::Detach { resource } => {
            let found = find(&controller, &app, &providers, &resource)?;
            let name = format!("{}-{:.8}", provider_of(&providers, &found), found.id.as_str());
            warn_of_other_variables(context, &controller, &app, &found, &name)?;
            attach_or_detach(context, &controller, &app, &found, ResourceAction::Detach)?;
            term::out(&format!("Detached {}; it stays as it is", found.id));
            term::note(&format!("`slipway resource remove {:.8}` removes it once no app has it", found.id.as_str()));
            Ok(())
        }
    }
}

/// The settings of a new resource: those of `--settings`, overridden by other flags.
fn config(settings: Option<&str>, flags: impl Iterator<Item = (&'static str, Value)>) -> Result<Value, ApiError> {
    let parsed = settings.map(serde_json::from_str::<serde_json::Map<_, _>>).transpose();
    let parsed = parsed.map_err(|error| ApiError::invalid("--settings", &format!("is not JSON: {error}")))?;
    let mut config = parsed.map(Value::Object).unwrap_or_default();
    flags.for_each(|(name, value)| config[name] = value);
    Ok(config)
}

/// Build the layers of a datastore with progress, which the controller cannot show. Returns their digests.
pub(crate) fn build_layers(controller: &Client, layers: &[Layer]) -> Result<Vec<Digest>> {
    let controller = controller.clone().timeout(Some(PROVIDER_WAIT));
    let _farewell = terminal::on_interrupt(Box::new(|| "no datastore was created or changed".to_owned()));
    let query = [("distribution", Distribution::CURRENT.as_str())];
    layers.iter().map(|layer| Ok(stack::layer(&controller, &layer.to_string(), &query)?.digest)).collect()
}

/// Build the layers of a datastore with these settings.
fn build_programs(controller: &Client, kind: Kind, config: &Value) -> Result<()> {
    // The controller reports settings that cannot be read.
    if let Ok(new) = serde_json::from_value::<Option<NewDatastore>>(config.clone()) {
        for layers in new.unwrap_or_default().layers(kind)? {
            build_layers(controller, &layers)?;
        }
    }
    Ok(())
}

pub(crate) fn path(resource: &Resource) -> [&str; 2] {
    [resource.provider.as_str(), resource.id.as_str()]
}

fn provider_of<'a>(providers: &'a [Provider], resource: &'a Resource) -> &'a str {
    let provider = providers.iter().find(|provider| provider.id == resource.provider);
    provider.map_or(resource.provider.as_str(), |provider| &provider.name)
}

fn list(context: &Context, controller: &Client, app: &App, providers: &[Provider]) -> Result<()> {
    let resources = controller.call(&endpoints::RESOURCES, &[app.id.as_str()], &())?;
    if context.format == Format::Json {
        return term::json(&resources);
    }
    if resources.is_empty() {
        term::note(&format!("{} has no resources; `slipway resource add PROVIDER` creates one", app.name));
    }
    let row = |one: &Resource| {
        let names: Vec<&str> = one.env.keys().map(String::as_str).collect();
        let provider = provider_of(providers, one).to_owned();
        vec![one.id.to_string(), provider, term::age_of(one.created_at.as_deref()), names.join(" ")]
    };
    term::table(&["RESOURCE", "PROVIDER", "AGE", "VARIABLES"], &resources.iter().map(row).collect::<Vec<_>>());
    move_in::show(controller, app, providers);
    Ok(())
}

/// The running one-off jobs and shards of a resource's apps, as far as the caller may see them.
fn one_off_jobs(controller: &Client, resource: &Resource) -> Vec<String> {
    let mut names = Vec::new();
    for app in &resource.apps {
        let jobs = controller.call_query(&endpoints::JOBS, &[app.as_str()], &[("ended", "no")], &());
        for job in jobs.unwrap_or_default() {
            let kind = job.process_type.as_str();
            if job.release.is_some() && job.host_id.is_some() && (kind == "run" || kind.starts_with("task-")) {
                names.push(format!("{kind}.{:.8} of {}", job.uuid, job.app_name));
            }
        }
    }
    names
}

fn find(controller: &Client, app: &App, providers: &[Provider], text: &str) -> Result<Resource> {
    one_of(controller.call(&endpoints::RESOURCES, &[app.id.as_str()], &())?, providers, text)
}

/// The one that is meant by its variable, its id or what that begins with, the name of its app, or the name of its provider.
pub(crate) fn one_of(mut resources: Vec<Resource>, providers: &[Provider], text: &str) -> Result<Resource> {
    let variable = format!("{}_URL", text.trim_end_matches("_URL"));
    let is_meant = |one: &Resource| {
        let (id, provider) = (one.id.as_str(), provider_of(providers, one));
        id.starts_with(text)
            || provider == text
            || format!("{provider}-{id:.8}") == text
            || one.env.contains_key(&variable)
    };
    resources.retain(|one| !text.is_empty() && is_meant(one));
    if resources.len() > 1 {
        let ids = Vec::from_iter(resources.iter().map(|one| one.id.as_str())).join(", ");
        bail!(
            Fault::Validation
                .error(format!("{text} names {} resources", resources.len()))
                .hint(format!("give one of {ids}"))
        );
    }
    Ok(resources.pop().ok_or_else(|| ApiError::not_found("resource", text))?)
}

pub(crate) fn add(
    context: &Context,
    controller: &Client,
    app: &App,
    provider: &Provider,
    config: serde_json::Value,
) -> Result<()> {
    if let Some(kind) = provider.built_in() {
        term::step(&format!("Creating {} for {}", provider.name, app.name));
        build_programs(controller, kind, &config)?;
    }
    let new = NewResourceOperation {
        id: os::entropy::uuid(),
        action: ResourceAction::Add,
        provider: provider.id.to_string(),
        resource: String::new(),
        config,
        move_in: None,
    };
    operation::run(context, controller, app, provider, &new, &[])
}

/// Run an operation on an existing resource.
fn change(
    context: &Context,
    controller: &Client,
    app: &App,
    resource: &Resource,
    action: ResourceAction,
    purge: Purge,
) -> Result<()> {
    let provider = controller.call(&endpoints::PROVIDER, &[resource.provider.as_str()], &())?;
    let new = NewResourceOperation {
        id: os::entropy::uuid(),
        action,
        provider: provider.id.to_string(),
        resource: resource.id.to_string(),
        config: serde_json::Value::Null,
        move_in: None,
    };
    operation::run(context, controller, app, &provider, &new, purge.query())
}

/// Warn of the variables that lead to the datastore `name`, and that its removal from the app leaves in place.
fn warn_of_other_variables(
    context: &Context,
    controller: &Client,
    app: &App,
    resource: &Resource,
    name: &str,
) -> Result<()> {
    let env = context.release(controller, app)?.map(|release| release.env).unwrap_or_default();
    let host = format!("{name}.internal");
    let others = env.iter().filter(|(key, value)| value.contains(&host) && resource.env.get(*key) != Some(value));
    let others = Vec::from_iter(others.map(|(key, _)| key.as_str())).join(", ");
    if !others.is_empty() {
        term::note(&format!("warning: these variables lead to {name} too, and will stop working: {others}"));
    }
    Ok(())
}

fn attach_or_detach(
    context: &Context,
    controller: &Client,
    app: &App,
    resource: &Resource,
    action: ResourceAction,
) -> Result<()> {
    if controller.call(&endpoints::STATUS, &[], &())?.data.store_format >= types::host::VISITORS_FORMAT {
        match change(context, controller, app, resource, action, Purge::default()) {
            Err(error) if failure::refusal(&error).is_some_and(|refusal| refusal.fault() == Fault::VersionsDiffer) => {}
            outcome => return outcome,
        }
    }
    // A cluster with an earlier version has no such operation. The request that it may refuse comes first.
    let (endpoint, verb) = match action {
        ResourceAction::Attach => (&endpoints::RESOURCE_ATTACH, "set"),
        _ => (&endpoints::RESOURCE_DETACH, "unset"),
    };
    let [provider, id] = path(resource);
    let answered = controller.call(endpoint, &[provider, id, app.id.as_str()], &())?;
    let names = Vec::from_iter(resource.env.keys().map(String::as_str)).join(", ");
    release::change(context, controller, app, &DeployOptions::default(), &format!("{verb} {names}"), |new| {
        match action {
            ResourceAction::Attach => new.env.extend(answered.env.clone()),
            _ => new.env.retain(|name, value| resource.env.get(name) != Some(value)),
        }
        Ok(())
    })
}
