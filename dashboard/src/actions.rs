//! The table of actions: the targets of all forms.

mod app;
mod cluster;
mod compose;
mod config;
mod create;
mod data;
mod people;
mod previews;
mod repository;
mod run;

use types::ApiError;
use types::access::Role::{self, AppAdmin, AppDeploy, AppPreview, AppRead, ClusterAdmin};

use crate::core::form::Form;
use crate::reply::{Outcome, Progress};
use crate::request::Request;

type Run = fn(&Request<'_>, &Form, &mut Progress<'_, '_>) -> Result<Outcome, ApiError>;

pub(crate) struct Action {
    pub(crate) path: &'static str,
    /// The role that the API requires. Checking it first keeps an action of several calls from stopping halfway.
    pub(crate) role: Role,
    pub(crate) run: Run,
}

const fn action(path: &'static str, role: Role, run: Run) -> Action {
    Action { path, role, run }
}

pub(crate) const TABLE: &[Action] = &[
    action("/new/git", AppAdmin, create::from_git),
    action("/new/repository", AppAdmin, |request, form, _| create::from_repository(request, form)),
    action("/new/template", AppAdmin, |request, form, _| compose::convert_template(request, form)),
    action("/new/image", AppAdmin, create::from_image),
    action("/new/empty", AppAdmin, |request, form, _| create::empty(request, form)),
    action("/new/compose", AppAdmin, compose::up),
    action("/apps/:app/project/apply", AppDeploy, |request, _, progress| compose::apply_variables(request, progress)),
    action("/apps/:app/revisions/:revision/rollback", AppDeploy, |request, _, progress| {
        compose::roll_back(request, progress)
    }),
    action("/apps/:app/deploy/git", AppDeploy, create::deploy_git),
    action("/apps/:app/deploy/image", AppDeploy, create::deploy_image),
    action("/apps/:app/rebuild", AppDeploy, create::rebuild),
    action("/apps/:app/builds/:build/cancel", AppDeploy, |request, _, _| app::cancel_build(request)),
    action("/apps/:app/scale/:type", AppDeploy, |request, form, _| app::scale(request, form)),
    action("/apps/:app/processes/:type", AppDeploy, |request, form, _| app::edit_process(request, form)),
    action("/apps/:app/restart", AppDeploy, |request, _, _| app::restart(request)),
    action("/apps/:app/jobs/:job/stop", AppDeploy, |request, _, _| app::stop_job(request)),
    action("/apps/:app/releases/:release/rollback", AppDeploy, |request, form, _| app::roll_back(request, form)),
    action("/apps/:app/deployments/:deployment/:verb", AppDeploy, |request, _, _| app::steer(request)),
    action("/apps/:app/promote/compare", AppDeploy, |request, form, _| app::compare(request, form)),
    action("/apps/:app/promote/apply", AppDeploy, |request, form, _| app::promote(request, form)),
    action("/apps/:app/previews/on", AppAdmin, |request, form, _| previews::turn_on(request, form)),
    action("/apps/:app/previews/off", AppAdmin, |request, form, _| previews::turn_off(request, form)),
    action("/apps/:app/previews/:preview/end", AppPreview, |request, form, _| previews::end(request, form)),
    action("/apps/:app/repository/connect", AppAdmin, |request, form, _| repository::connect(request, form)),
    action("/apps/:app/repository/secret", AppAdmin, |request, _, _| repository::reveal(request)),
    action("/apps/:app/repository/webhook", AppAdmin, |request, _, _| repository::add_webhook(request)),
    action("/apps/:app/repository/sync", AppDeploy, |request, form, _| repository::sync(request, form)),
    action("/apps/:app/repository/pause", AppDeploy, |request, _, _| repository::pause(request)),
    action("/apps/:app/repository/resume", AppDeploy, |request, _, _| repository::resume(request)),
    action("/apps/:app/repository/approve", AppDeploy, |request, form, _| repository::approve(request, form)),
    action("/apps/:app/repository/disconnect", AppAdmin, |request, form, _| repository::disconnect(request, form)),
    action("/apps/:app/config/preview", AppDeploy, |request, form, _| config::preview(request, form)),
    action("/apps/:app/config/apply", AppDeploy, |request, form, _| config::apply(request, form)),
    action("/apps/:app/config/reveal", AppDeploy, |request, form, _| config::reveal(request, form)),
    action("/apps/:app/config/unset", AppDeploy, |request, form, _| config::unset(request, form)),
    action("/apps/:app/domains/visitors", AppAdmin, |request, form, _| app::set_visitors(request, form)),
    action("/apps/:app/domains/add", AppAdmin, |request, form, _| app::add_domain(request, form)),
    action("/apps/:app/domains/:type/:route/login", AppAdmin, |request, form, _| app::set_login(request, form)),
    action("/apps/:app/domains/:type/:route/remove", AppAdmin, |request, form, _| app::remove_domain(request, form)),
    action("/apps/:app/databases/add", AppAdmin, data::add),
    action("/apps/:app/databases/:resource/remove", AppAdmin, |request, form, _| data::remove(request, form)),
    action("/apps/:app/databases/:resource/restore", AppAdmin, data::restore),
    action("/apps/:app/databases/:resource/backup", AppDeploy, |request, _, progress| data::back_up(request, progress)),
    action("/apps/:app/databases/:resource/report/:report", AppAdmin, |request, form, _| data::report(request, form)),
    action("/apps/:app/volumes/:volume/snapshot", AppDeploy, |request, _, progress| data::snapshot(request, progress)),
    action("/apps/:app/volumes/:volume/delete", AppAdmin, |request, form, _| data::delete_volume(request, form)),
    action("/apps/:app/tasks/:task/run", AppDeploy, |request, _, _| app::run_task(request)),
    action("/apps/:app/run", AppDeploy, run::run),
    action("/apps/:app/maintenance/:state", AppAdmin, |request, _, _| app::maintenance(request)),
    action("/apps/:app/protection/:state", AppAdmin, |request, form, _| people::protect(request, form)),
    action("/confirm/:confirmation/approve", AppAdmin, |request, _, _| people::confirm(request)),
    action("/apps/:app/delete", AppAdmin, |request, form, _| app::delete(request, form)),
    action("/hosts/invite", ClusterAdmin, |request, _, _| cluster::invite(request)),
    action("/hosts/:host/drain", ClusterAdmin, cluster::drain),
    action("/hosts/:host/undrain", ClusterAdmin, |request, _, _| cluster::undrain(request)),
    action("/updates/start", ClusterAdmin, |request, _, _| cluster::start_update(request)),
    action("/updates/cancel", ClusterAdmin, |request, _, _| cluster::cancel_update(request)),
    action("/updates/settings", ClusterAdmin, |request, form, _| cluster::set_window(request, form)),
    action("/backups/:work", ClusterAdmin, |request, _, _| cluster::start_backup(request)),
    action("/alerts/add", AppAdmin, |request, form, _| cluster::add_alert(request, form)),
    action("/alerts/:destination/test", AppAdmin, |request, _, _| cluster::test_alert(request)),
    action("/alerts/:destination/remove", AppAdmin, |request, form, _| cluster::remove_alert(request, form)),
    action("/people/invite", ClusterAdmin, |request, form, _| people::invite(request, form)),
    action("/people/:user/grant", AppAdmin, |request, form, _| people::give_role(request, form)),
    action("/people/:user/revoke", AppAdmin, |request, form, _| people::take_role(request, form)),
    action("/people/:user/remove", ClusterAdmin, |request, form, _| people::remove_user(request, form)),
    action("/people/:user/sign-ins/:passkey/remove", ClusterAdmin, |request, _, _| people::remove_sign_in(request)),
    action("/account/provider/link", AppRead, |request, _, progress| {
        crate::sign_in::start_link(request, progress.exchange)
    }),
    action("/account/passkeys/start", AppRead, |request, _, _| people::start_passkey(request)),
    action("/account/passkeys/add", AppRead, |request, form, _| people::add_passkey(request, form)),
    action("/account/passkeys/:passkey/remove", AppRead, |request, _, _| people::remove_passkey(request)),
    action("/device/approve", AppRead, |request, form, _| people::approve_login(request, form)),
    action("/github/create", ClusterAdmin, |request, form, _| repository::create_github_app(request, form)),
    action("/github/remove", ClusterAdmin, |request, form, _| repository::remove_github_app(request, form)),
    action("/access/tokens/add", AppRead, |request, form, _| people::add_token(request, form)),
    action("/access/tokens/:token/remove", AppRead, |request, form, _| people::remove_token(request, form)),
    action("/access/keys/add", AppRead, |request, form, _| people::add_key(request, form)),
    action("/access/keys/:key/remove", AppRead, |request, form, _| people::remove_key(request, form)),
    action("/sessions/:session/revoke", AppRead, |request, _, progress| people::revoke_session(request, progress)),
];
