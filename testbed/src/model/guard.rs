//! The guards of an app, and the mistaken commands that must be refused as a whole.

/// A part of the visitors that an app admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guard {
    /// A login.
    Login,
    /// A password.
    Password,
    /// A list that allows only loopback.
    Addresses,
}

impl Guard {
    pub(super) const ALL: [Guard; 3] = [Guard::Login, Guard::Password, Guard::Addresses];

    /// The setting that turns it on, or off if it `is_on`.
    pub(super) fn toggle(self, is_on: bool) -> &'static str {
        match (self, is_on) {
            (Guard::Login, false) => "login=on",
            (Guard::Login, true) => "login=off --yes",
            (Guard::Password, false) => {
                "password_sha256=b6fe5c8c006e5fa28996d45e619764cee8912840fdb58e521a46f0e312406c4b"
            }
            (Guard::Password, true) => "password=off --yes",
            (Guard::Addresses, false) => "allow=127.0.0.1,::1",
            (Guard::Addresses, true) => "allow=default --yes",
        }
    }

    pub(super) fn is_in(self, visitors: &types::audience::Audience) -> bool {
        match self {
            Guard::Login => visitors.login,
            Guard::Password => visitors.password_sha256.is_some(),
            Guard::Addresses => !visitors.allow.is_empty(),
        }
    }
}

/// Commands whose first part is right, and whose last is not.
pub(super) const MISTAKES: [&str; 8] = [
    "env set GOOD=1 =2",
    "scale web=2 nothing=1",
    "route add mistake.example.test body_bytes=nonsense",
    "route visitors login=on allow=nonsense",
    "volume attach extra nothing /extra",
    "process set web memory=150M cpu=nonsense",
    "deploy box:1 --preview mistake --env-file missing",
    "user invite mistake --role app-read --for nothing",
];
