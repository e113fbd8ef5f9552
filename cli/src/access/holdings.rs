//! Prints the credentials that descend from a user or a token, and the things that outlast them.

use api::controller::Holdings;
use api::users::Trace;
use types::access::Token;
use types::app::SshKey;

use crate::support::term;

fn section(title: &str, lines: impl Iterator<Item = String>) {
    let mut lines = lines.peekable();
    if lines.peek().is_some() {
        term::out(&format!("{title}:"));
        lines.for_each(|line| term::out(&format!("  {}", term::field(&line))));
    }
}

fn token(token: &Token) -> String {
    format!("token {} ({})", token.name, token.id)
}

fn key(key: &SshKey) -> String {
    format!("key {} {}", key.fingerprint, key.comment)
}

/// Print the tokens, keys and sessions, if there are any.
pub(super) fn credentials(title: &str, holdings: &Holdings) {
    let sessions = holdings.sessions.iter().map(|session| format!("session {} {}", session.id, session.client));
    section(title, holdings.tokens.iter().map(token).chain(holdings.keys.iter().map(key)).chain(sessions));
}

/// Print everything else, each with the command that ends it.
pub(super) fn remains(holdings: &Holdings) {
    section("Stopping", holdings.stopped.iter().cloned());
    let tokens = holdings.service_tokens.iter().map(|one| format!("{}: slipway token remove {}", token(one), one.name));
    let keys = holdings.service_keys.iter().map(|one| format!("{}: slipway key remove {}", key(one), one.fingerprint));
    section("Created for the team, and still valid", tokens.chain(keys));
    section("Invited", holdings.invited.iter().map(|name| format!("user {name}: slipway user remove {name}")));
    let (secrets, objects): (Vec<_>, Vec<_>) = holdings.traces.iter().partition(|trace| trace.kind == "secret");
    let set_up = |trace: &Trace| {
        let app = trace.app_name.as_ref().map(|name| format!(" --app {name}")).unwrap_or_default();
        let owner = trace.app_name.as_ref().map_or("the cluster", |name| name.as_str());
        match trace.kind.as_str() {
            "sink" => format!("a log sink of {owner}: slipway sink remove {}", trace.object),
            "connection" => format!("the repository connection of {owner}: slipway repo{app}"),
            _ => format!("an alert destination of {owner}: slipway alert remove {}", trace.object),
        }
    };
    // An earlier controller sends only the traces.
    if holdings.objects.is_empty() {
        section("Set up, and still in use", objects.into_iter().map(set_up));
    }
    for (title, is_in_trash) in
        [("Set up, and still in use", false), ("In the trash, and in use again after an undelete", true)]
    {
        let listed = holdings.objects.iter().filter(|one| one.is_in_trash == is_in_trash);
        section(title, listed.map(|one| format!("{}: {}", one.description, one.command)));
    }
    let read = |trace: &Trace| {
        format!(
            "{}: {}, last at {}",
            trace.app_name.as_ref().map_or("the cluster", |name| name.as_str()),
            trace.object,
            trace.at
        )
    };
    section("Secrets read, which stay known until you change them", secrets.into_iter().map(read));
}
