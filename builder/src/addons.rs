//! Creates the datastores for the `addons` of `app.json`, during an app's first build.
//!
//! This uses the platform's permissions, since the user may only be allowed to deploy. A user gets at most one datastore of
//! each kind this way, on the default plan.

use std::time::Duration;

use api::controller::{self as endpoints, NewResource};
use os::clock;
use types::app::Map;
use types::datastore::Kind;
use types::manifest::Addon;
use types::provider::Resource;
use types::{ApiError, Fault};

use crate::context::Context;
use crate::core::addons::{self, Plan};
use crate::limits::DATASTORE_TIMEOUT;
use crate::pipeline::Pipeline;
use crate::stack::Stack;

/// Time between checks of a new datastore.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl Pipeline<'_> {
    /// Creates the add-ons whose variables are unset, and returns their variables.
    pub(crate) fn create_addons(&mut self, addons: &[Addon], env: &Map, stack: Stack) -> Result<Map, ApiError> {
        let mut added = Map::new();
        for addon in addons {
            let name = os::text::printable(&addon.plan, 60);
            match addons::plan(addon, |variable| env.contains_key(variable) || added.contains_key(variable)) {
                Plan::Present => {}
                Plan::Unsupported => {
                    self.output.warn(&format!("the add-on {name} of app.json is not created: only Postgres, Redis and MySQL are supported"));
                }
                Plan::Conflict { variable, alias } => self.output.warn(&format!(
                    "the add-on {name} for {alias} is not created, since {variable} is set: see `slipway resource add --help`"
                )),
                Plan::Create { kind, variable, alias } => {
                    let named = |error: ApiError| ApiError { message: format!("the add-on {name}: {}", error.message), ..error };
                    let resource = self.datastore(addon, kind, stack).map_err(named)?;
                    added.extend(resource.env.get(&variable).map(|url| (alias.clone(), url.clone())));
                    added.extend(resource.env);
                    self.output.detail(&format!("{alias} is set"));
                }
            }
        }
        Ok(added)
    }

    /// Returns the app's datastore of this kind once it accepts writes. Reuses one that a failed first build created.
    fn datastore(&mut self, addon: &Addon, kind: Kind, stack: Stack) -> Result<Resource, ApiError> {
        let Context { builder, app, cancel, .. } = self.context;
        let controller = &builder.controller;
        let providers = controller.call(&endpoints::PROVIDERS, &[], &())?;
        let provider = providers.iter().find(|one| one.built_in() == Some(kind));
        let provider = provider.ok_or_else(|| ApiError::not_found("built-in provider", kind.as_str()))?.id.as_str();
        let status =
            |resource: &Resource| controller.call(&endpoints::DATASTORE, &[provider, resource.id.as_str()], &());
        let mut own = controller.call(&endpoints::RESOURCES, &[app.id.as_str()], &())?.into_iter();
        let resource = match own.find(|resource| status(resource).is_ok_and(|status| status.view.wanted.kind == kind)) {
            Some(resource) => resource,
            None => {
                let (mut settings, unavailable) = addons::settings(addon, kind);
                settings.plan = app.preview.as_ref().map(|_| "single".to_owned());
                if let Some(version) = unavailable {
                    let version = os::text::printable(&version, 20);
                    self.output
                        .warn(&format!("PostgreSQL {version} of app.json is not offered: using the newest version"));
                }
                for layers in settings.layers(kind)? {
                    self.stack_layers(&layers, stack)?;
                }
                let new = NewResource {
                    id: os::entropy::uuid(),
                    apps: vec![app.id.to_string()],
                    config: serde_json::json!(settings),
                };
                controller.call(&endpoints::RESOURCE_CREATE, &[provider], &new)?
            }
        };
        let title = format!("Starting {} for app.json", kind.as_str());
        self.enter(&title);
        self.output.step(&title);
        let deadline = clock::now().after(DATASTORE_TIMEOUT);
        while status(&resource)?.view.serving().is_none() {
            cancel.check()?;
            if clock::now() >= deadline {
                return Err(Fault::DatastoreNotReady.error("its datastore has not started; the next build reuses it"));
            }
            clock::pause(CHECK_INTERVAL);
        }
        Ok(resource)
    }
}
