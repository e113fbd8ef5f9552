//! Assesses the requests that can destroy data, its copies or its history.

use api::controller::{
    BackupWork, DatastoreChange, KnownResource, MetaUpdate, NewApp, NewAppVolume, NewBackupOperation,
    NewResourceOperation, NewUndelete, NewVolumeRestore,
};
use api::logs::LogRetentionChange;
use os::clock::WallTime;
use rpc_server::serve::Call;
use types::ApiError;
use types::access::{Grant, Role};
use types::app::App;
use types::compose::META_PROJECT;
use types::harm::HarmKind::{self, Controls, Destroys};
use types::provider::Resource;
use types::resource_operation::ResourceAction;
use types::retention::ClusterRetention;
use types::trash::TrashRecord;

use super::{Findings, Request};
use crate::changes::cluster::log_retention;
use crate::changes::resources as resource_changes;
use crate::changes::resources::attachment;
use crate::endpoints::cluster::restore;
use crate::endpoints::{self, apps};
use crate::records::change::Caller;
use crate::records::change::json;
use crate::records::cluster::retention;
use crate::records::harms::Finding;
use crate::records::harms::data::{less_history, resource_name, shorter_history};
use crate::records::resources::{self, datastores};
use crate::records::{permissions, previews, protection};

/// The data of a preview is a copy, so no protection applies.
pub(super) fn end_of_preview(app: &App) -> Finding {
    Finding::of_apps(Destroys, Vec::new(), format!("delete the data of the preview {}, for good", app.name))
}

fn moment(at_ms: Option<u64>) -> String {
    at_ms.map_or("the latest backup".to_owned(), |at| format!("the backup of {}", WallTime::from_unix_millis(at)))
}

impl Request<'_> {
    pub(super) fn app_settings(self, change: NewApp) -> Findings {
        let old = self.app()?;
        let keep = change.keep.unwrap_or_default().over(&old.keep);
        let new = App { keep, meta: change.meta.unwrap_or_else(|| old.meta.clone()), ..old.clone() };
        let mut found = Vec::from_iter(shorter_history(self.controller, &old, &new)?);
        let project = new.meta.get(META_PROJECT);
        if project != old.meta.get(META_PROJECT) && self.call.by().grant.includes(&Grant::new(Role::AppAdmin, [])) {
            let action = format!(
                "change the project of {} to {}, and with it its admins",
                old.name,
                project.map_or("none", String::as_str)
            );
            found.push(Finding::of_app(Controls, &old, action));
        }
        Ok(found)
    }

    pub(super) fn app_meta(self, change: &MetaUpdate) -> Findings {
        self.app_settings(NewApp { meta: Some(apps::meta_after(&self.app()?, change)), ..NewApp::default() })
    }

    pub(super) fn release_removal(self) -> Findings {
        let app = self.app()?;
        let finding = |id| {
            let version = endpoints::releases::unused(self.controller, &app, id)?.version;
            Ok(Finding::of_app(
                Destroys,
                &app,
                format!("delete release v{version} of {}, with its variables", app.name),
            )
            .strict_only())
        };
        let others = self.call.query("with").unwrap_or_default().split_terminator(',');
        [self.call.param(1)].into_iter().chain(others).map(finding).collect()
    }

    pub(super) fn retention(self, change: &ClusterRetention) -> Findings {
        controller_core::retention::check(change)?;
        let before = retention::of_cluster(&self.controller.store)?;
        let after = controller_core::retention::of_cluster(&change.over(&retention::told(&self.controller.store)?));
        let mut found = Vec::new();
        if after.trash_days < before.trash_days {
            found.push(Finding::of_cluster(Destroys, format!("keep the trash for only {} days", after.trash_days)));
        }
        if let Some(less) = less_history(&before, &after) {
            found.push(
                Finding::of_cluster(Destroys, format!("erase older history of all apps: keep {less}")).strict_only(),
            );
        }
        Ok(found)
    }

    pub(super) fn log_retention(self, change: &LogRetentionChange) -> Findings {
        let before = log_retention::get(self.controller)?;
        let after = change.over(before);
        after.check()?;
        if after.app_bytes >= before.app_bytes
            && after.age_s >= before.age_s
            && after.disk_percent >= before.disk_percent
        {
            return Ok(Vec::new());
        }
        let action = format!(
            "erase older logs of all apps: keep {} hours and {} of each, in {}% of a disk",
            after.age_s.div_ceil(3_600),
            types::units::format_limit(after.app_bytes),
            after.disk_percent
        );
        Ok(vec![Finding::of_cluster(Destroys, action).strict_only()])
    }

    pub(super) fn preview_end(self) -> Findings {
        let ended = match self.call.param(1) {
            "" => previews::of_app(&self.controller.store, &self.app()?.id)?,
            _ => vec![endpoints::previews::find(self.controller, self.call)?],
        };
        Ok(ended.iter().map(|(app, _)| end_of_preview(app)).collect())
    }

    pub(super) fn disconnection(self) -> Findings {
        let all = previews::of_app(&self.controller.store, &self.app()?.id)?;
        Ok(all
            .iter()
            .filter(|(_, preview)| preview.pull_request.is_some())
            .map(|(app, _)| end_of_preview(app))
            .collect())
    }

    /// An entry is protected if one of its apps is, or was when it was deleted.
    fn of_trash(self, record: &TrashRecord, kind: HarmKind, verb: &str) -> Findings {
        let live =
            protection::find(&self.controller.store, &Vec::from_iter(record.owners.iter().map(|app| app.id.clone())))?;
        let now = |old: &App| live.iter().find(|app| app.id == old.id).unwrap_or(old).clone();
        let action = format!("{verb} the {} {} from the trash", record.kind().as_str(), record.name);
        Ok(vec![Finding::of_apps(kind, record.owners.iter().map(now).collect(), action).bound_to(&record.id)])
    }

    pub(super) fn purge(self) -> Findings {
        self.of_trash(&endpoints::trash::find(self.controller, self.call)?.value, Destroys, "purge")
    }

    /// A resource could be purged from its new app.
    pub(super) fn undelete(self, new: &NewUndelete) -> Findings {
        let record = endpoints::trash::find(self.controller, self.call)?.value;
        if new.app.is_empty() || record.resource.is_none() {
            return Ok(Vec::new());
        }
        let target = self.controller.app(&new.app)?.value;
        permissions::check(self.call.by(), Role::AppAdmin, &target, &new.app)?;
        if record.owners.iter().any(|owner| owner.id == target.id) {
            return Ok(Vec::new());
        }
        self.of_trash(&record, Controls, &format!("give {}", target.name))
    }

    pub(super) fn resource_record(self, known: &KnownResource) -> Findings {
        let provider = resources::find_provider(self.controller, self.call.param(0))?.name;
        Ok(vec![Finding::of_cluster(
            Controls,
            format!("record {} of the provider {provider} as a resource", known.external_id),
        )])
    }

    fn of_users(self, resource: &Resource, action: &str) -> Result<Finding, ApiError> {
        let apps = protection::find(&self.controller.store, &resource.apps)?;
        let name = |app: &App| {
            if self.call.by().grant.allows(Role::AppRead, app) {
                app.name.to_string()
            } else {
                "another app".to_owned()
            }
        };
        let names =
            if apps.is_empty() { "no app".to_owned() } else { Vec::from_iter(apps.iter().map(name)).join(", ") };
        Ok(Finding::of_apps(Destroys, apps, format!("{action}, which {names} uses")))
    }

    /// `call` has the provider and the resource as its parameters.
    pub(super) fn resource_removal(self, call: &Call) -> Findings {
        let resource = resource_changes::find(self.controller, call)?.1.value;
        resource_changes::check_all(self.controller, call.by(), &resource)?;
        let (verb, remark) = if call.flag("purge") { ("purge", "for good") } else { ("remove", "") };
        Ok(vec![
            self.of_users(&resource, &format!("{verb} {}", resource_name(self.controller, &resource)?))?
                .remarked(remark),
        ])
    }

    /// `call` has the provider, the resource and the app as its parameters.
    pub(super) fn detach(self, call: &Call) -> Findings {
        let (resource, app) =
            attachment::existing(self.controller, &Caller::of(call), endpoints::resources::in_path(call))?;
        Ok(vec![Finding::of_app(
            Destroys,
            &app,
            format!("detach {} from {}", resource_name(self.controller, &resource)?, app.name),
        )])
    }

    pub(super) fn resource_operation(self, new: &NewResourceOperation) -> Findings {
        crate::changes::resources::operation::check_fields(new)?;
        let app = self.app()?;
        // A repeated request only gets the first one's response.
        if resources::operation::of_app(&self.controller.store, &app.id)?.iter().any(|known| known.id == new.id) {
            return Ok(Vec::new());
        }
        let call = self.call.with_params(&[&new.provider, &new.resource, app.id.as_str()]);
        match new.action {
            ResourceAction::Remove => self.resource_removal(&call),
            ResourceAction::Detach => self.detach(&call),
            ResourceAction::Attach => self.attach(&call),
            ResourceAction::Add | ResourceAction::Rotate => Ok(Vec::new()),
        }
    }

    pub(super) fn datastore(self, change: &DatastoreChange) -> Findings {
        let resource = resource_changes::find(self.controller, self.call)?.1.value;
        resource_changes::check_all(self.controller, self.call.by(), &resource)?;
        let wanted = datastores::view(self.controller, &resource.external_id)?.wanted;
        let mut actions = Vec::new();
        match change {
            DatastoreChange::Restore(at) => actions.push(format!("go back to {at} with")),
            DatastoreChange::Abandon => actions.push("abandon the lost members of".to_owned()),
            DatastoreChange::Update(Some(image)) => actions.push(format!("run the image {image} in")),
            DatastoreChange::Set(settings) => {
                let is_shorter = |days: &&String| !days.parse().is_ok_and(|days: u16| days >= wanted.keep_days);
                actions.extend(
                    settings
                        .get("keep_days")
                        .filter(is_shorter)
                        .map(|days| format!("keep only {days} days of backups of")),
                );
                if settings.contains_key("backup_url") {
                    actions.push("change the destination of the backups of".to_owned());
                }
            }
            _ => {}
        }
        let finding = |action| {
            Ok(self.of_users(&resource, &format!("{action} the database {}", wanted.name))?.bound_to(&json(change)))
        };
        actions.into_iter().map(finding).collect()
    }

    /// A restore begins with a backup, which must not become the latest one if the restore is then refused.
    pub(super) fn dump(self) -> Findings {
        if let Some(at) = self.call.query("before_restore") {
            return self.datastore(&DatastoreChange::Restore(at.to_owned()));
        }
        if !self.call.flag("before_load") {
            return Ok(Vec::new());
        }
        let resource = resource_changes::allowed(self.controller, self.call, Role::AppDeploy)?;
        let name = datastores::view(self.controller, &resource.external_id)?.wanted.name;
        Ok(vec![self.of_users(&resource, &format!("load a dump over the data of the database {name}"))?])
    }

    fn replacement(self, content: &str) -> Findings {
        let app = self.app()?;
        Ok(vec![Finding::of_app(
            Destroys,
            &app,
            format!("replace the volume {} of {} with {content}", self.call.param(1), app.name),
        )])
    }

    pub(super) fn volume_replacement(self, new: &NewAppVolume) -> Findings {
        if !new.replace {
            return Ok(Vec::new());
        }
        let found = self.replacement(if new.from.is_empty() { "new files" } else { &new.from })?;
        Ok(found.into_iter().map(|finding| finding.remarked("in place of its files")).collect())
    }

    pub(super) fn volume_restore(self, new: &NewVolumeRestore) -> Findings {
        self.replacement(&moment(new.at_ms))
    }

    pub(super) fn backups(self, new: &NewBackupOperation) -> Findings {
        let destination = new.destination.as_ref().map_or("", |given| &given.url.0);
        let finding = match &new.work {
            BackupWork::Setup(schedule) => {
                let Some(old) = api::backup_tables::settings(&self.controller.store)? else { return Ok(Vec::new()) };
                let kind = if schedule.keep_days < old.schedule.keep_days { Destroys } else { Controls };
                let moved = if destination.is_empty() { "" } else { ", at another destination" };
                let minutes = schedule.every_s.div_ceil(60);
                Finding::of_cluster(
                    kind,
                    format!("make a backup every {minutes} minutes and keep it for {} days{moved}", schedule.keep_days),
                )
            }
            BackupWork::RestoreCluster(choice) => Finding::of_cluster(
                Controls,
                format!("restore the cluster's apps and users from {}", moment(choice.at_ms)),
            ),
            BackupWork::RestoreApp { app, at_ms, resource, .. } => {
                let part = resource.as_ref().map_or(String::new(), |resource| format!("the resource {resource} of "));
                Finding::of_cluster(
                    Destroys,
                    format!("restore {part}app {app} from {}, in place of its present data", moment(*at_ms)),
                )
            }
            _ => return Ok(Vec::new()),
        };
        Ok(vec![finding.bound_to(&json(&new.work)).bound_to(destination)])
    }

    /// A backup can bring a user with a passkey.
    pub(super) fn restore(self) -> Findings {
        if restore::only_follows(self.controller, self.call)? {
            return Ok(Vec::new());
        }
        Ok(vec![Finding::of_cluster(Controls, "restore objects, including users, from a backup")])
    }
}
