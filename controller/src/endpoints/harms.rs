//! Finds what a request would destroy or expose, by the last column of the table of endpoints, before its handler runs.
//!
//! An assessment changes nothing. It checks the caller's role for each object that it names, so that its words reveal nothing.

mod copied;
mod data;
mod exposure;
mod people;
pub(crate) mod project;

use api::controller::{NewImport, ReleaseChoice, Risk};
use rpc::endpoint::{Endpoint, Needs};
use rpc_server::serve::{Call, Exchange};
use serde::Serialize;
use serde::de::DeserializeOwned;
use types::ApiError;
use types::app::App;
use types::harm::{Harm, HarmKind};

use crate::records::change::wording::{self, APP, Declaration};
use crate::records::change::{self, json};
use crate::records::harms::{self, Finding};
use crate::records::state::Controller;

type Findings = Result<Vec<Finding>, ApiError>;

/// The body of a request.
enum Body<'a, 'b> {
    Http(&'a mut Exchange<'b>),
    /// The JSON of the request that a gRPC call stands for.
    Given(String),
}

impl Body<'_, '_> {
    fn read<T: DeserializeOwned>(&mut self) -> Result<T, ApiError> {
        match self {
            Body::Http(exchange) => exchange.peek_json(),
            Body::Given(text) => serde_json::from_slice(text.as_bytes())
                .map_err(|error| ApiError::invalid("the request", &error.to_string())),
        }
    }
}

/// A request that is being assessed.
#[derive(Clone, Copy)]
struct Request<'a> {
    controller: &'a Controller,
    call: &'a Call,
}

/// Refuse an HTTP request, or return the harms that are accepted.
pub(crate) fn assess(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<Vec<Harm>, ApiError> {
    if *call.method() == http1::Method::Get {
        return Ok(Vec::new());
    }
    let Some(declared) = wording::declaration(&change::request(call)) else { return Ok(Vec::new()) };
    Request { controller, call }.decide(&declared, &mut Body::Http(exchange))
}

/// The same for a gRPC call that stands for a request to `endpoint`. Returns the call with those harms.
pub(crate) fn assess_as<Q: Serialize, R>(
    controller: &Controller,
    call: &Call,
    endpoint: &Endpoint<Q, R>,
    body: &Q,
) -> Result<Call, ApiError> {
    let declared =
        wording::declaration(&format!("{} {}", endpoint.method, endpoint.path)).expect("the table has every endpoint");
    let declared = Declaration { params: call.params.clone(), ..declared };
    Ok(call.with_harms(Request { controller, call }.decide(&declared, &mut Body::Given(json(body)))?))
}

impl Request<'_> {
    fn app(self) -> Result<App, ApiError> {
        Ok(self.controller.app(self.call.param(0))?.value)
    }

    fn decide(self, declared: &Declaration, body: &mut Body<'_, '_>) -> Result<Vec<Harm>, ApiError> {
        let mut findings = self.of_risk(declared, body)?;
        if matches!(declared.entry.needs, Needs::App(_)) && !self.call.by().origin.is_person {
            findings.extend(self.of_platform(declared, body)?);
        }
        harms::decide(self.controller, self.call, &findings)
    }

    fn of_risk(self, declared: &Declaration, body: &mut Body<'_, '_>) -> Findings {
        match declared.impact.risk {
            Risk::None | Risk::Plan => Ok(Vec::new()),
            Risk::Always(kind, action) => self.always(declared, kind, action),
            Risk::AppSettings => self.app_settings(body.read()?),
            Risk::AppMeta => self.app_meta(&body.read()?),
            Risk::ReleaseRemoval => self.release_removal(),
            Risk::Release => self.release(body.read().unwrap_or_default()),
            Risk::ReleaseChoice => self.release_choice(&body.read::<ReleaseChoice>()?.id),
            Risk::Scale => self.release_choice(self.call.param(1)),
            Risk::Protection => self.protection(&body.read()?),
            Risk::Strictness => Ok(people::strictness(&body.read()?)),
            Risk::Audience => self.visitors(&body.read()?),
            Risk::NewRoute => self.new_route(&body.read()?),
            Risk::RouteChange => self.route_change(&body.read()?),
            Risk::RouteRemoval => self.route_removal(),
            Risk::Links => self.links(body.read()?),
            Risk::Import => self.new_links("the imported app", &body.read::<NewImport>()?.links),
            Risk::Proxies => self.proxies(&body.read()?),
            Risk::ProxiesReset => self.proxies(&crate::changes::cluster::proxies::of_hosts(self.controller)?),
            Risk::PreviewSettings => self.preview_settings(&body.read()?),
            Risk::PreviewEnd => self.preview_end(),
            Risk::Disconnection => self.disconnection(),
            Risk::Domain => self.domain(&body.read()?),
            Risk::Retention => self.retention(&body.read()?),
            Risk::LogRetention => self.log_retention(&body.read()?),
            Risk::Purge => self.purge(),
            Risk::Undelete => self.undelete(&body.read()?),
            Risk::ResourceRecord => self.resource_record(&body.read()?),
            Risk::ResourceRemoval => self.resource_removal(self.call),
            Risk::Attach => self.attach(self.call),
            Risk::Detach => self.detach(self.call),
            Risk::ResourceOperation => self.resource_operation(&body.read()?),
            Risk::Datastore => self.datastore(&body.read()?),
            Risk::Dump => self.dump(),
            Risk::VolumeReplacement => self.volume_replacement(&body.read()?),
            Risk::VolumeRestore => self.volume_restore(&body.read()?),
            Risk::Backups => self.backups(&body.read()?),
            Risk::Restore => self.restore(),
            Risk::Invitation => self.invitation(&body.read()?),
            Risk::Role => self.role(&body.read()?),
            Risk::UserRemoval => self.user_removal(),
            Risk::SignInRemoval => self.sign_in_removal(),
            Risk::Provider => self.provider(&body.read()?),
            Risk::ProviderRule => self.provider_rule(&body.read()?),
            Risk::ProviderRemoval => self.provider_removal(),
        }
    }

    fn always(self, declared: &Declaration, mut kind: HarmKind, action: &str) -> Findings {
        let mut action = declared.fill(action, "");
        let flags = [
            ("purge", "for good"),
            ("accept_loss", "with the loss of its latest writes"),
            ("force", "with its resources"),
        ];
        let given = flags.into_iter().find(|(flag, _)| declared.entry.queries.contains(flag) && self.call.flag(flag));
        let remark = given.map_or("", |(_, words)| words);
        if !remark.is_empty() {
            action = format!("{action}, {remark}");
            kind = HarmKind::Destroys;
        }
        let finding = if matches!(declared.entry.needs, Needs::App(_)) {
            let app = self.app()?;
            Finding::of_app(kind, &app, action.replace(APP, app.name.as_str()))
        } else {
            Finding::of_cluster(kind, action)
        };
        Ok(vec![finding.remarked(remark)])
    }

    /// Every change of a system app or of a datastore's app, in the words of the endpoint's description.
    fn of_platform(self, declared: &Declaration, body: &mut Body<'_, '_>) -> Result<Option<Finding>, ApiError> {
        let app = self.app()?;
        if !app.is_system() && app.datastore().is_none() {
            return Ok(None);
        }
        let sentence = declared.entry.text.split(['.', ',']).next().unwrap_or_default();
        let mut words = Vec::from_iter(sentence.split_whitespace()).join(" ").to_lowercase();
        if !declared.impact.secret.is_empty() {
            let request: serde_json::Value = body.read()?;
            let args =
                request["args"].as_array().into_iter().flatten().filter_map(|word| Some(word.as_str()?.to_owned()));
            words = format!("run the command {}", wording::command(&Vec::from_iter(args)));
        }
        Ok(of_platform(&app, &words).map(|finding| finding.bound_to(&change::request(self.call))))
    }
}

fn of_platform(app: &App, words: &str) -> Option<Finding> {
    if app.is_system() {
        return Some(Finding::of_cluster(HarmKind::Controls, format!("change the system app {}: {words}", app.name)));
    }
    app.datastore()
        .map(|_| Finding::of_app(HarmKind::Controls, app, format!("change the database {}: {words}", app.name)))
}
