//! The settings of an app that one command turns on and another off, and that its listing shows.

use super::step::Caller;

/// The effect on a setting of returning its app to a backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Restore {
    /// It is a part of the release, and as it was then.
    Returns,
    /// It comes back if it was deleted.
    Revives,
    Stays,
}

pub(super) struct Setting {
    pub(super) on: &'static str,
    pub(super) off: &'static str,
    pub(super) role: Caller,
    /// The path below the app's whose response has `mark` while it is on.
    pub(super) path: &'static str,
    pub(super) mark: &'static str,
    pub(super) restore: Restore,
    /// Whether turning it off erases history.
    pub(super) keeps_history: bool,
}

const fn of_release(on: &'static str, off: &'static str, mark: &'static str) -> Setting {
    Setting { on, off, role: Caller::Deployer, path: "/release", mark, restore: Restore::Returns, keeps_history: false }
}

const fn of_app(on: &'static str, off: &'static str, (path, mark): (&'static str, &'static str)) -> Setting {
    Setting { on, off, role: Caller::Admin, path, mark, restore: Restore::Stays, keeps_history: false }
}

pub(super) const SETTINGS: [Setting; 7] = [
    of_release("env set EXTRA=1", "env unset EXTRA", "\"EXTRA\""),
    of_release("secrets set HIDDEN --file Procfile", "secrets unset HIDDEN", "\"HIDDEN\""),
    of_release("process set web memory=200M", "process set web memory=default", "209715200"),
    of_app("meta set team=marked", "meta unset team", ("", "\"marked\"")),
    Setting {
        restore: Restore::Revives,
        ..of_app("host-timeout set 7s", "host-timeout unset", ("/host-timeout", "\":7"))
    },
    Setting {
        keeps_history: true,
        ..of_app("releases keep releases=77", "releases keep releases=default", ("", "\"releases\":77"))
    },
    Setting {
        role: Caller::Deployer,
        restore: Restore::Revives,
        ..of_app("task set report -- true", "task remove report", ("/tasks", "\"report\""))
    },
];
