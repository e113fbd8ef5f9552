//! The visitors that an app admits, and the exceptions of its routes.
//!
//! Routers enforce [`Admission::of`], and the controller shows and compares the same value.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ApiError;
use crate::access::Role;
use crate::ranges::Ranges;
use crate::route::{Policy, Route, RouteKind};

/// The visitors that all routes of an app admit. A visitor must pass every part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Audience {
    /// Whether only users and tokens with a role for the app are admitted.
    pub login: bool,
    /// The paths that need no login, each with the paths below it.
    pub login_exempt: Vec<String>,
    /// The least role that passes a login, also that of a single route. Default: every role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login_role: Option<Role>,
    /// The hexadecimal SHA-256 of a long, random password for basic authentication.
    pub password_sha256: Option<String>,
    /// The only addresses that are admitted. Default: all.
    pub allow: Ranges,
    /// The addresses that are refused, also within `allow`.
    pub deny: Ranges,
}

/// A change of the visitors that an app admits. Absent fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AudienceSettings {
    /// Whether only users and tokens with a role for the app are admitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<bool>,
    /// The paths that need no login, each with the paths below it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login_exempt: Option<Vec<String>>,
    /// The least role that passes a login, also that of a single route; `app-read` for every role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login_role: Option<Role>,
    /// The hexadecimal SHA-256 of a long, random password for basic authentication; empty for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_sha256: Option<String>,
    /// The only addresses that are admitted; empty for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow: Option<Ranges>,
    /// The addresses that are refused, also within `allow`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deny: Option<Ranges>,
}

impl AudienceSettings {
    /// The visitors after this change.
    #[must_use]
    pub fn over(&self, before: &Audience) -> Audience {
        let (change, mut before) = (self.clone(), before.clone());
        if change.login == Some(false) {
            before.login_exempt.clear();
        }
        Audience {
            login: change.login.unwrap_or(before.login),
            login_exempt: change.login_exempt.unwrap_or(before.login_exempt),
            login_role: change.login_role.or(before.login_role).filter(|role| *role > Role::AppRead),
            password_sha256: change.password_sha256.or(before.password_sha256).filter(|digest| !digest.is_empty()),
            allow: change.allow.unwrap_or(before.allow),
            deny: change.deny.unwrap_or(before.deny),
        }
    }
}

/// The change that sets every field.
impl From<Audience> for AudienceSettings {
    fn from(visitors: Audience) -> AudienceSettings {
        AudienceSettings {
            login: Some(visitors.login),
            login_role: Some(visitors.least_role()),
            login_exempt: Some(visitors.login_exempt),
            password_sha256: Some(visitors.password_sha256.unwrap_or_default()),
            allow: Some(visitors.allow),
            deny: Some(visitors.deny),
        }
    }
}

impl Audience {
    /// The settings of the same names in a route's policy.
    #[must_use]
    pub fn of_policy(policy: &Policy) -> Audience {
        Audience {
            login: policy.login,
            login_exempt: policy.login_exempt.clone(),
            login_role: None,
            password_sha256: policy.password_sha256.clone(),
            allow: policy.allow.clone(),
            deny: policy.deny.clone(),
        }
    }

    /// A policy with these settings, and the others of `rest`. A route has no role of its own for its login.
    #[must_use]
    pub fn into_policy(self, rest: Policy) -> Policy {
        let Audience { login, login_exempt, login_role: _, password_sha256, allow, deny } = self;
        Policy { password_sha256, login, login_exempt, allow, deny, ..rest }
    }

    /// Whether nothing is set.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Audience::default()
    }

    /// Whether a stranger is refused. A list of denied addresses alone leaves an app public.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.needs_http() || !self.allow.is_empty()
    }

    /// Whether a visitor has to present a login or a password.
    #[must_use]
    pub fn needs_http(&self) -> bool {
        self.login || self.password_sha256.is_some()
    }

    /// The least role that passes a login.
    #[must_use]
    pub fn least_role(&self) -> Role {
        self.login_role.unwrap_or(Role::AppRead)
    }

    /// Validate the settings.
    ///
    /// # Errors
    /// Names the first invalid field.
    pub fn check(&self) -> Result<(), ApiError> {
        if self.least_role() > Role::AppAdmin {
            return Err(ApiError::invalid("visitors.login_role", "can be app-admin at most"));
        }
        self.clone().into_policy(Policy::default()).check_as("visitors", RouteKind::Http)
    }

    /// The ways in which `after` admits more, each as the end of a sentence about an app or a route.
    #[must_use]
    pub fn lost_in(&self, after: &Audience) -> Vec<String> {
        let mut lost = Vec::new();
        let has_password = |visitors: &Audience| visitors.password_sha256.is_some();
        // A login takes the place of a password, except on its exempt paths.
        let is_replaced = has_password(self) && !has_password(after) && after.login && !self.login;
        if self.login && !after.login {
            lost.push("needs no login".into());
        } else if self.login || is_replaced {
            let paths =
                Vec::from_iter(after.login_exempt.iter().map(String::as_str).filter(|path| !self.exempts(path)));
            if !paths.is_empty() {
                lost.push(format!("needs no login for {}", paths.join(", ")));
            }
        }
        if after.least_role() < self.least_role() {
            lost.push(format!("lets {} pass a login", after.least_role()));
        }
        if has_password(self) && !has_password(after) && !is_replaced {
            lost.push("needs no password".into());
        }
        let more = after.allow.beyond(&self.allow);
        if !self.allow.is_empty() && after.allow.is_empty() {
            lost.push("admits every address".into());
        } else if !self.allow.is_empty() && !more.is_empty() {
            lost.push(format!("also admits {more}"));
        }
        let fewer = self.deny.beyond(&after.deny);
        if !fewer.is_empty() {
            lost.push(format!("does not deny {fewer}"));
        }
        lost
    }

    /// Whether a path is at or below one that needs no login.
    #[must_use]
    pub fn exempts(&self, path: &str) -> bool {
        self.login_exempt.iter().any(|prefix| is_below(path, prefix))
    }
}

/// Whether a path is `prefix`, or lies below it.
#[must_use]
pub fn is_below(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix.trim_end_matches('/')).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl fmt::Display for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<String> = Vec::new();
        if !self.is_private() {
            parts.push("everybody".into());
        }
        let login = self.login_role.map_or("login".into(), |role| format!("login as {role} or higher"));
        if self.login && self.login_exempt.is_empty() {
            parts.push(login);
        } else if self.login {
            parts.push(format!("{login}, except for {}", self.login_exempt.join(", ")));
        } else if let Some(role) = self.login_role {
            parts.push(format!("{role} or higher where a route has a login"));
        }
        if self.password_sha256.is_some() {
            parts.push("password".into());
        }
        if !self.allow.is_empty() {
            parts.push(format!("only from {}", self.allow));
        }
        if !self.deny.is_empty() {
            parts.push(format!("not from {}", self.deny));
        }
        f.write_str(&parts.join("; "))
    }
}

/// The visitors that one route admits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admission {
    /// The app's settings, with the route's own in their place.
    pub visitors: Audience,
    /// Whether it admits nobody.
    pub is_closed: bool,
}

impl Admission {
    /// A route's own setting replaces the app's of the same name, but denied addresses add up, and every login asks for the app's
    /// role. A TCP route can ask for no login or password, so it is closed until it has an exception.
    #[must_use]
    pub fn of(route: &Route, app: &Audience) -> Admission {
        let own = &route.policy;
        let mut visitors = if own.public { Audience::default() } else { app.clone() };
        visitors.deny = app.deny.with(&own.deny);
        visitors.login_role = app.login_role;
        if own.login {
            visitors.login = true;
            visitors.login_exempt.clone_from(&own.login_exempt);
        }
        if own.password_sha256.is_some() {
            visitors.password_sha256.clone_from(&own.password_sha256);
        }
        if !own.allow.is_empty() {
            visitors.allow = own.allow.clone();
        }
        if route.kind == RouteKind::Http {
            return Admission { visitors, is_closed: false };
        }
        Admission {
            is_closed: visitors.needs_http() && own.allow.is_empty(),
            visitors: Audience { login: false, login_exempt: Vec::new(), password_sha256: None, ..visitors },
        }
    }

    /// Whether a client's address passes. One that is not known passes no list.
    #[must_use]
    pub fn admits(&self, address: Option<IpAddr>) -> bool {
        let Audience { allow, deny, .. } = &self.visitors;
        match address {
            _ if self.is_closed => false,
            Some(address) => (allow.is_empty() || allow.contains(address)) && !deny.contains(address),
            None => allow.is_empty() && deny.is_empty(),
        }
    }

    /// Whether a stranger is refused.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.is_closed || self.visitors.is_private()
    }

    /// As [`Audience::lost_in`].
    #[must_use]
    pub fn lost_in(&self, after: &Admission) -> Vec<String> {
        match (self.is_closed, after.is_closed) {
            (_, true) => Vec::new(),
            (true, false) => [format!("takes connections ({after})")].into(),
            (false, false) => self.visitors.lost_in(&after.visitors),
        }
    }
}

impl fmt::Display for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_closed {
            f.write_str("nobody")
        } else if self.visitors.login {
            self.visitors.fmt(f)
        } else {
            Audience { login_role: None, ..self.visitors.clone() }.fmt(f)
        }
    }
}

#[cfg(test)]
mod tests;
