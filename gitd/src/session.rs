//! An authenticated client's request for one app, over SSH, HTTP or the API.

use api::controller::{self as endpoints, Repository};
use builder::cancel::Cancel;
use builder::{BuildLock, Context, Output};
use rpc::Client;
use stdx::Instant;
use types::access::Role;
use types::app::{App, Release};
use types::{ApiError, AppName, Code};

use crate::core::command::{Command, Verb};
use crate::core::refs;
use crate::gate::Ticket;
use crate::receiver::Receiver;
use crate::takeover;

pub(crate) struct Session<'a> {
    pub(crate) receiver: &'a Receiver,
    pub(crate) context: Context<'a>,
    /// When the client connected.
    pub(crate) began: Instant,
    pub(crate) verb: Verb,
    role: Option<Role>,
    _ticket: Ticket,
}

fn may_not_deploy(user: &str, app: &App) -> ApiError {
    let name = &app.name;
    ApiError::new(Code::Forbidden, format!("{user} may read app {name} but not deploy to it"))
        .hint(format!("this requires a key or token with --role app-deploy --for {name}"))
}

/// Put a push that was refused before its build into the audit log. A failure to do so changes nothing for the pusher.
pub(crate) fn record_refusal(controller: &Client, app: &AppName, error: &ApiError) {
    if let Err(error) = controller.call(&endpoints::PUSH_REFUSAL, &[app.as_str()], &error.told()) {
        log::debug!(error:% = error; "refused push not recorded");
    }
}

impl<'a> Session<'a> {
    /// Authorizes the command for the user whose credentials `controller` sends.
    pub(crate) fn open(
        receiver: &'a Receiver,
        controller: Client,
        command: &Command,
        began: Instant,
    ) -> Result<Session<'a>, ApiError> {
        let Command { verb, app: name } = command;
        let who = controller.call(&endpoints::WHOAMI, &[], &())?;
        let refused = |error: ApiError| {
            if *verb == Verb::ReceivePack {
                record_refusal(&controller, name, &error);
            }
            error
        };
        let app =
            controller.call(&endpoints::APP, &[name.as_str()], &()).map_err(|error| match error.is_not_found() {
                true => refused(
                    ApiError::not_found("app", name.as_str())
                        .hint(format!("create it with `slipway create {name}`, or check `git remote -v`")),
                ),
                false => error.into(),
            })?;
        let role = who.grant.role_for(&app).filter(|_| !app.is_system());
        if *verb == Verb::ReceivePack && role < Some(Role::AppPreview) {
            return Err(refused(may_not_deploy(&who.name, &app)));
        }
        // The quota is per app, since a user can create any number of keys and tokens.
        let ticket = receiver.sessions.admit(app.id.to_string()).ok_or_else(|| {
            ApiError::retryable(Code::RateLimited, format!("too many pushes, builds and fetches of app {name}"))
                .hint("try again in a minute")
        })?;
        let context = Context {
            builder: &receiver.builder,
            app,
            user: who.name,
            user_controller: controller,
            cancel: Cancel::default(),
        };
        Ok(Session { receiver, context, began, verb: *verb, role, _ticket: ticket })
    }

    /// A session of the same client for another app.
    pub(crate) fn switch_to(&self, app: AppName, controller: Client) -> Result<Session<'a>, ApiError> {
        let mut other = Session::open(self.receiver, controller, &Command { verb: self.verb, app }, self.began)?;
        other.context.cancel = self.context.cancel.clone();
        Ok(other)
    }

    /// Whether the client's key or token has ended. A controller that does not respond within a second changes nothing.
    pub(crate) fn is_revoked(&self) -> bool {
        let second = std::time::Duration::from_secs(1);
        let controller = self.context.user_controller.clone().patience(second).timeout(Some(second));
        let error = controller.call(&endpoints::WHOAMI, &[], &()).err().map(ApiError::from);
        error.is_some_and(|error| error.code == Code::Unauthorized || error.fault() == types::Fault::KeyNotFound)
    }

    /// The branch that deploys the app, if one was chosen.
    pub(crate) fn chosen_branch(&self) -> Option<&str> {
        self.context.app.meta.get(builder::BRANCH_KEY).map(String::as_str)
    }

    /// Takes the app's build lock, after the previous receiver has exited. Every change of the app's code or repository begins here.
    pub(crate) fn lock(&self, output: &Output<'_>) -> Result<BuildLock<'a>, ApiError> {
        if self.role < Some(Role::AppDeploy) {
            let Context { user, app, .. } = &self.context;
            return Err(may_not_deploy(user, app).hint(match app.previews {
                Some(_) => "the role app-preview pushes other branches: git push slipway HEAD:BRANCH",
                None => "the role app-preview needs previews, which an admin turns on with `slipway previews on`",
            }));
        }
        takeover::wait(self.receiver, &self.context.cancel, output)?;
        self.context.lock(output)
    }

    /// The app's repository, and the release that its branch follows.
    pub(crate) fn repository(&self) -> Result<(Repository, Option<Release>), ApiError> {
        let release = self.context.release()?;
        let mut record =
            self.receiver.builder.controller.call(&endpoints::REPOSITORY, &[self.context.app.id.as_str()], &())?;
        refs::follow(&mut record, release.as_ref().and_then(builder::source_of));
        Ok((record, release))
    }
}
