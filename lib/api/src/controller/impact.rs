//! The last column of the table of endpoints: what a request destroys or exposes, and its words in the audit log.
//!
//! In these texts, `{0}` is a parameter of the path, `{app}` the app, and `{}` the name of the changed object.

use types::harm::HarmKind;

/// The consequences of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Impact {
    /// The harm that it can do.
    pub risk: Risk,
    /// The phrase of its audit entries; empty if it has none.
    pub phrase: &'static str,
    /// The secrets or the data that its caller always gets; empty for none.
    pub secret: &'static str,
}

/// The harm that an endpoint can do. The controller has an assessment for each variant, which runs before the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// None.
    None,
    /// Always this action, on the app in the path or else on the cluster.
    Always(HarmKind, &'static str),
    /// An app keeps fewer releases, or changes its project.
    AppSettings,
    /// The same through its metadata.
    AppMeta,
    /// A release is deleted.
    ReleaseRemoval,
    /// A release changes the platform, or publishes a host port of a private app.
    Release,
    /// An earlier release publishes such a port again.
    ReleaseChoice,
    /// The same through the jobs of a release that is not current.
    Scale,
    /// An app loses its protection.
    Protection,
    /// The cluster returns to the permissions of earlier versions.
    Strictness,
    /// Any harm of a project's plan. The handler makes the plan, and has it decided before its first step.
    Plan,
    /// An app admits more visitors.
    Audience,
    /// A new route admits more than the app's others.
    NewRoute,
    /// A route admits more.
    RouteChange,
    /// Requests fall to a route that admits more, or people lose the page at which they sign in.
    RouteRemoval,
    /// Another app's jobs reach a private app.
    Links,
    /// The same through the links of an import.
    Import,
    /// More peers can state a visitor's address.
    Proxies,
    /// The same by a return to the proxies of `slipway init`.
    ProxiesReset,
    /// Previews admit more visitors, or get more data.
    PreviewSettings,
    /// Previews end with their data.
    PreviewEnd,
    /// Those of pull requests do.
    Disconnection,
    /// The page at which people sign in moves.
    Domain,
    /// The cluster keeps less history.
    Retention,
    /// The cluster keeps less of the logs.
    LogRetention,
    /// An entry of the trash is deleted.
    Purge,
    /// A resource leaves the trash for another app.
    Undelete,
    /// A resource gets a second record, which could be purged in place of the first.
    ResourceRecord,
    /// A resource is deleted.
    ResourceRemoval,
    /// A further app gets a resource.
    Attach,
    /// An app loses a resource.
    Detach,
    /// One of those three.
    ResourceOperation,
    /// A datastore loses data or backups.
    Datastore,
    /// A dump or a backup is about to replace a datastore's data.
    Dump,
    /// A snapshot replaces a volume's files.
    VolumeReplacement,
    /// A backup does.
    VolumeRestore,
    /// The scheduled backups change, or replace data.
    Backups,
    /// A backup file brings objects, including users.
    Restore,
    /// A link signs in as an admin.
    Invitation,
    /// A user becomes an admin, or the last admin stops being one.
    Role,
    /// A user is removed, who may be the last admin.
    UserRemoval,
    /// The last admin loses a way to sign in.
    SignInRemoval,
    /// Another identity provider decides who signs in.
    Provider,
    /// A rule of the provider makes admins, or the last admin loses theirs.
    ProviderRule,
    /// People lose the provider through which they sign in.
    ProviderRemoval,
}

/// It only reads.
pub(super) const READS: Impact = changes("");

/// It computes a response or keeps the platform's own books, and has no audit entry.
pub(super) const UNRECORDED: Impact = changes("");

/// It changes something, and destroys and exposes nothing.
pub(super) const fn changes(phrase: &'static str) -> Impact {
    risks(Risk::None, phrase)
}

/// Its caller gets secrets or data.
pub(super) const fn reveals(secret: &'static str, phrase: &'static str) -> Impact {
    Impact { secret, ..changes(phrase) }
}

/// It always destroys something.
pub(super) const fn destroys(action: &'static str, phrase: &'static str) -> Impact {
    risks(Risk::Always(HarmKind::Destroys, action), phrase)
}

/// It always weakens the protection of apps.
pub(super) const fn controls(action: &'static str, phrase: &'static str) -> Impact {
    risks(Risk::Always(HarmKind::Controls, action), phrase)
}

/// Its harm depends on the request and on the cluster's state.
pub(super) const fn risks(risk: Risk, phrase: &'static str) -> Impact {
    Impact { risk, phrase, secret: "" }
}
