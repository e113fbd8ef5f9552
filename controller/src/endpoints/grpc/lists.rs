//! The four lists: the source of each list's objects, and the events that report changes to them.

use std::collections::{BTreeMap, BTreeSet};

use api::controller::{ScaleRequest, ScaleState};
use api::objects::{APPS, EVENTS, QUEUED_SCALES, RELEASES, SCALES};
use rpc_server::serve::{Call, Rpc};
use stdx::IntoTree as _;
use types::app::{App, Deployment, Release};
use types::{ApiError, ReleaseId};

use super::query::{self, ListRequest, Listed, Query};
use super::{convert, wire};
use crate::endpoints::releases;
use crate::records::releases::without_secrets;
use crate::records::state::Controller;
use crate::records::{self, deployments};

/// The requests have these fields under the same names, and not under the same numbers.
macro_rules! asked {
    ($request:ident) => {
        ListRequest {
            page_size: $request.page_size,
            page_token: &$request.page_token,
            names: &$request.name_filters,
            creates: $request.stream_creates,
            updates: $request.stream_updates,
        }
    };
}

pub(super) fn apps(
    controller: &Controller,
    call: &Call,
    request: wire::StreamLabelledRequest,
    rpc: &mut Rpc<'_, '_>,
) -> Result<(), ApiError> {
    query::check_labels(&request.label_filters)?;
    let (mut query, apps) = Query::new::<App>(controller, call, asked!(request))?;
    let show = |app: App| query::has_labels(&request.label_filters, &app.meta).then(|| convert::app(app));
    query.page(rpc, apps, |app| Ok(show(app)))?;
    query.follow(rpc, |query, event| {
        let app = match (event.object_type.as_str(), &event.app) {
            ("app_deletion", Some(id)) => {
                let delete_time = convert::time(event.created_at.as_deref());
                let deleted = wire::App { name: format!("apps/{id}"), delete_time, ..wire::App::default() };
                return Ok(query.note_deleted(id.as_str()).then_some(deleted));
            }
            ("app_release", Some(id)) => APPS.get(&controller.store, &[id.as_str()])?.map(|row| row.value),
            _ => convert::object(event, &["app"]),
        };
        Ok(app.filter(|app| query.note(app)).and_then(show))
    })
}

pub(super) fn releases(
    controller: &Controller,
    call: &Call,
    request: wire::StreamLabelledRequest,
    rpc: &mut Rpc<'_, '_>,
) -> Result<(), ApiError> {
    query::check_labels(&request.label_filters)?;
    let (mut query, apps) = Query::new::<Release>(controller, call, asked!(request))?;
    let all = match apps.as_slice() {
        [app] => records::releases::of_app(&controller.store, app)
            .map(|one| Ok(without_secrets(&one?)))
            .collect::<Result<Vec<_>, ApiError>>()?,
        _ => releases::all(controller, call)?.collect::<Result<_, _>>()?,
    };
    let matches = |release: &Release| query::has_labels(&request.label_filters, &release.meta);
    // As in the HTTP API, lists have the names of variables: who needs their values asks for that release.
    let with_values = query.names_objects();
    query.page(rpc, of_apps(apps, all), |release| {
        if !matches(&release) {
            return Ok(None);
        }
        let shown = match with_values {
            true => releases::one(controller, &call.with_params(&[release.id.as_str()]))?,
            false => release,
        };
        Ok(Some(convert::release(shown)))
    })?;
    query.follow(rpc, |query, event| {
        let release = convert::object(event, &["release", "release_deletion"]).filter(matches);
        if event.object_type == "release" {
            return Ok(release.filter(|one| query.note(one)).map(convert::release));
        }
        let deleted = release.filter(|one| query.follows(one) && query.note_deleted(one.id.as_str()));
        let delete_time = convert::time(event.created_at.as_deref());
        Ok(deleted.map(|one| wire::Release { delete_time, ..convert::release(one) }))
    })
}

pub(super) fn scales(
    controller: &Controller,
    call: &Call,
    request: wire::StreamScalesRequest,
    rpc: &mut Rpc<'_, '_>,
) -> Result<(), ApiError> {
    query::check_values::<wire::ScaleRequestState>("state_filters", &request.state_filters)?;
    let (mut query, apps) = Query::new::<ScaleRequest>(controller, call, asked!(request))?;
    // Only those that are pending have a row. The others are known for as long as their events are kept.
    let store = &controller.store;
    let queued = QUEUED_SCALES.select(store, |row| Some(row.value.request))?.into_iter();
    let pending = SCALES.select(store, |row| Some(row.value))?;
    let told = EVENTS.select(store, |row| convert::scale_of(&row.value.into()))?;
    let mut latest = BTreeMap::new();
    latest.extend(queued.chain(pending).chain(told).map(|scale| (scale.id.clone(), scale)));
    let show = |scale| Some(convert::scale(scale)).filter(|scale| is_among(&request.state_filters, scale.state));
    query.page(rpc, of_apps(apps, latest.into_values()), |scale| Ok(show(scale)))?;
    query.follow(rpc, |query, event| Ok(convert::scale_of(event).filter(|scale| query.note(scale)).and_then(show)))
}

pub(super) fn deployments(
    controller: &Controller,
    call: &Call,
    request: wire::StreamDeploymentsRequest,
    rpc: &mut Rpc<'_, '_>,
) -> Result<(), ApiError> {
    query::check_values::<wire::ReleaseType>("type_filters", &request.type_filters)?;
    query::check_values::<wire::DeploymentStatus>("status_filters", &request.status_filters)?;
    let (mut query, apps) = Query::new::<Deployment>(controller, call, asked!(request))?;
    let mut all = Vec::new();
    for app in &apps {
        all.extend(deployments::of_app(controller, app)?);
    }
    let release = |id: &ReleaseId| {
        RELEASES.get(&controller.store, &[id.as_str()]).map(|row| row.map(|row| without_secrets(&row.value)))
    };
    let of_any_type = request.type_filters.contains(&wire::ReleaseType::Any.into());
    let show = |record: Deployment| {
        if !is_among(&request.status_filters, convert::status(record.status).into()) {
            return Ok(None);
        }
        let (old, new) = (record.old_release.as_ref().map_or(Ok(None), release)?, release(&record.new_release)?);
        let shown = convert::deployment(record, old, new);
        Ok((of_any_type || is_among(&request.type_filters, shown.kind)).then_some(shown))
    };
    query.page(rpc, of_apps(apps, all), show)?;
    query.follow(rpc, |query, event| {
        convert::object(event, &["deployment"]).filter(|record| query.note(record)).map_or(Ok(None), show)
    })
}

fn is_among(filters: &[i32], value: i32) -> bool {
    filters.is_empty() || filters.contains(&value)
}

fn of_apps<T: Listed>(apps: Vec<App>, all: impl IntoIterator<Item = T>) -> Vec<T> {
    let ids: BTreeSet<&str> = apps.iter().map(|app| app.id.as_str()).into_set();
    all.into_iter().filter(|one| ids.contains(one.ids()[0])).collect()
}

impl Listed for App {
    const FORMS: &'static [&'static str] = &[query::APP];

    fn ids(&self) -> Vec<&str> {
        vec![self.id.as_str()]
    }

    fn created_at(&self) -> Option<&str> {
        self.created_at.as_deref()
    }

    fn is_open(&self) -> bool {
        true
    }
}

impl Listed for Release {
    const FORMS: &'static [&'static str] = &[query::APP, query::RELEASE];

    fn ids(&self) -> Vec<&str> {
        vec![self.app_id.as_str(), self.id.as_str()]
    }

    fn created_at(&self) -> Option<&str> {
        self.created_at.as_deref()
    }

    fn is_open(&self) -> bool {
        false
    }
}

impl Listed for ScaleRequest {
    const FORMS: &'static [&'static str] = &[query::APP, query::RELEASE, query::SCALE];

    fn ids(&self) -> Vec<&str> {
        vec![self.app.as_str(), self.release.as_str(), self.id.as_str()]
    }

    fn created_at(&self) -> Option<&str> {
        self.created_at.as_deref()
    }

    fn is_open(&self) -> bool {
        self.state == ScaleState::Pending
    }
}

impl Listed for Deployment {
    const FORMS: &'static [&'static str] = &[query::APP, query::DEPLOYMENT];

    fn ids(&self) -> Vec<&str> {
        vec![self.app.as_str(), self.id.as_str()]
    }

    fn created_at(&self) -> Option<&str> {
        self.created_at.as_deref()
    }

    fn is_open(&self) -> bool {
        !self.status.is_final()
    }
}
