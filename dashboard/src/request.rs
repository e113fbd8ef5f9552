//! The request of a signed-in user, and its calls to the API.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use api::controller::{self as endpoints, Whoami};
use rpc::Client;
use rpc::client::Query;
use rpc::endpoint::Endpoint;
use rpc_server::serve::Call;
use serde_json::{Value, json};
use stdx::Instant;
use stdx::IntoTree as _;
use types::access::Role;
use types::app::App;
use types::{ApiError, Code, Fault};

use crate::core::security;
use crate::render::render;

/// The age up to which a live page reuses data that is slow to get.
const SLOW_DATA_REUSE: Duration = Duration::from_secs(10);

/// The wait for the first response to a request. Without a quorum none comes, and the router would give up first.
pub(crate) const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The query by which the API leaves out secrets, whose read the audit log would record.
pub(crate) const NO_VALUES: Query<'static> = &[("values", "no")];

pub(crate) struct Request<'a> {
    pub(crate) call: &'a Call,
    /// The values of the path's parameters.
    params: Vec<String>,
    /// The API, with the user's session.
    pub(crate) api: Client,
    pub(crate) user: Whoami,
    /// The role for the app that the path names, once that is read, and otherwise the highest.
    role: Cell<Role>,
    pub(crate) csrf_token: String,
    /// Whether the page is rendered for its event stream, without the layout around its content.
    pub(crate) is_live: bool,
    slow_data: RefCell<BTreeMap<&'static str, (Instant, Value)>>,
}

/// The client's address. The router drops this header unless it comes from a trusted proxy.
pub(crate) fn address(call: &Call) -> Option<std::net::IpAddr> {
    call.header("x-forwarded-for")?.split(',').next()?.trim().parse().ok()
}

/// The browser, for the lists of sessions and passkeys.
pub(crate) fn client(call: &Call) -> String {
    let address = address(call).map(|address| format!(", {address}")).unwrap_or_default();
    crate::core::format::browser(call.header("user-agent").unwrap_or("unknown")) + &address
}

/// One of the dashboard's cookies.
pub(crate) fn cookie<'a>(call: &'a Call, name: &str) -> Option<&'a str> {
    security::cookie(call.header("cookie")?, name)
}

fn explain_outage(error: ApiError) -> ApiError {
    if error.fault() == Fault::StoreNoQuorum {
        return ApiError { message: "the store has no quorum: most of its hosts are unreachable".to_owned(), ..error };
    } else if error.code != Code::Unavailable {
        return error;
    }
    let message = format!("the controller is unreachable, or the store has no quorum ({})", error.message);
    ApiError::retryable(Code::Unavailable, message).hint(
        "running apps are not affected; `slipway status` on a host names the cause. This page tries again by itself",
    )
}

impl<'a> Request<'a> {
    /// Fails with `unauthorized` unless the browser has a valid session.
    pub(crate) fn new(api: &Client, call: &'a Call, params: Vec<String>) -> Result<Request<'a>, ApiError> {
        let missing =
            || ApiError::new(Code::Unauthorized, "you are not signed in").hint("sign in: `slipway dashboard`");
        let secret = cookie(call, security::SESSION_COOKIE).ok_or_else(missing)?;
        let api = api.clone().header("Authorization", format!("Bearer {secret}"));
        let user = api.clone().timeout(Some(FIRST_CALL_TIMEOUT)).call(&endpoints::WHOAMI, &[], &());
        let user = user.map_err(|error| explain_outage(error.into()))?;
        let csrf_token = security::csrf_token(secret);
        Ok(Request {
            call,
            params,
            api,
            role: Cell::new(user.grant.role),
            user,
            csrf_token,
            is_live: false,
            slow_data: RefCell::default(),
        })
    }

    pub(crate) fn param(&self, index: usize) -> &str {
        self.params.get(index).map_or("", String::as_str)
    }

    /// The app that the path names.
    pub(crate) fn app(&self) -> Option<&str> {
        self.call.path().starts_with("/apps/").then(|| self.param(0))
    }

    /// A value of the query; empty if it is absent.
    pub(crate) fn query(&self, name: &str) -> &str {
        self.call.query(name).unwrap_or("").trim()
    }

    pub(crate) fn has_role(&self, role: Role) -> bool {
        self.role.get() >= role
    }

    /// Reads the app that the path names, if any. The user's role is from then on the one for that app.
    pub(crate) fn enter_app(&self) -> Result<Option<App>, ApiError> {
        let app = self.app().map(|name| self.api.call(&endpoints::APP, &[name], &())).transpose()?;
        app.iter().for_each(|app| self.role.set(self.user.grant.role_for(app).unwrap_or(Role::AppRead)));
        Ok(app)
    }

    /// The origin at which the browser sees the dashboard.
    pub(crate) fn origin(&self) -> String {
        security::secure_origin(self.call.header("x-forwarded-proto"), self.call.header("host").unwrap_or(""))
            .unwrap_or_default()
    }

    /// Refuses a page or an action that is not offered to the user.
    pub(crate) fn need_role(&self, role: Role) -> Result<(), ApiError> {
        let (name, own) = (&self.user.name, self.role.get());
        let error = || Fault::RoleTooSmall.error(format!("this needs the role {role}, and {name} has {own}"));
        self.has_role(role).then_some(()).ok_or_else(error)
    }

    /// Reads an endpoint for a template, which needs no types.
    pub(crate) fn get<R>(
        &self,
        endpoint: &Endpoint<(), R>,
        params: &[&str],
        query: Query<'_>,
    ) -> Result<Value, ApiError> {
        self.get_path(endpoint.path, params, query)
    }

    fn get_path(&self, path: &'static str, params: &[&str], query: Query<'_>) -> Result<Value, ApiError> {
        let api = self.api.clone().header("Accept", "application/json".to_owned());
        Ok(api.call_query(&Endpoint::<(), Value>::get(path), params, query, &())?)
    }

    /// Reads an endpoint of the app that the path names.
    pub(crate) fn of_app<R>(&self, endpoint: &Endpoint<(), R>) -> Result<Value, ApiError> {
        self.get_path(endpoint.path, &[self.param(0)], &[])
    }

    /// Data that is too slow to get for every change of a live page. A failure becomes `{error}`, and spoils only its own section.
    pub(crate) fn reused(&self, name: &'static str, load: impl FnOnce() -> Result<Value, ApiError>) -> Value {
        let is_fresh = |(time, _): &(Instant, Value)| os::clock::now().since(*time) < SLOW_DATA_REUSE;
        if let Some((_, value)) = self.slow_data.borrow().get(name).filter(|entry| is_fresh(entry)) {
            return value.clone();
        }
        let value = load().unwrap_or_else(|error| json!({ "error": crate::render::error_data(&error) }));
        self.slow_data.borrow_mut().insert(name, (os::clock::now(), value.clone()));
        value
    }

    /// Renders a template with `data`, which is an object, and with the values that every page has.
    pub(crate) fn render(&self, template: &str, mut data: Value) -> Result<String, ApiError> {
        data["user"] = json!(self.user);
        data["csrf"] = json!(self.csrf_token);
        data["path"] = json!(self.call.path());
        data["query"] = json!(self.call.queries().into_map());
        data["is_live"] = json!(self.is_live);
        data["can"] = json!({
            "preview": self.has_role(Role::AppPreview),
            "team": self.user.grant.role >= Role::AppAdmin,
            "deploy": self.has_role(Role::AppDeploy),
            "admin": self.has_role(Role::AppAdmin),
            "create": self.user.grant.role >= Role::AppAdmin && self.user.grant.apps.is_empty(),
            "cluster": self.has_role(Role::ClusterAdmin),
        });
        render(template, &data)
    }
}

/// `None` for an object that does not exist.
pub(crate) fn optional<T>(result: Result<T, impl Into<ApiError>>) -> Result<Option<T>, ApiError> {
    match result.map_err(Into::into) {
        Err(error) if error.code == Code::NotFound => Ok(None),
        result => result.map(Some),
    }
}
