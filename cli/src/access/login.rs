//! `login`, `logout` and `whoami`.

use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::controller::{self as endpoints, InvitationLink, SignInOptions, Whoami};
use api::dashboard::INVITATION_PATH;
use clap::Args;
use rpc::remote::Remote;
use types::access::Role;
use types::app::App;
use types::compose::{META_PROJECT, home_of};
use types::{ApiError, Fault};

use crate::access::{browser, grant, key};
use crate::support::context::Context;
use crate::support::git_remote::{self, Receiver};
use crate::support::local_user::LocalUser;
use crate::support::logins::{self, Cluster, Clusters};
use crate::support::term::{self, Format};
use crate::support::{barrier, input};

/// Time for a cluster to check a token.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The apps for which a login prints the command that pushes.
const PUSH_HINTS_MAX: usize = 5;

#[derive(Debug, Args)]
pub(crate) struct Login {
    /// An invitation link, or ADDRESS[:PORT] of a host, or several separated by commas; default: the current cluster
    address: Option<String>,
    /// The pin of the cluster's certificate, as `slipway token create` prints it; without it you are asked to confirm the certificate
    #[arg(long, value_name = "DIGEST")]
    pin: Option<String>,
    /// The cluster's name on this machine; default: its address
    #[arg(long)]
    name: Option<String>,
    /// Approve the login in a browser, and read no token
    #[arg(long)]
    browser: bool,
    /// Register your SSH key without asking; one is created if you have none
    #[arg(long)]
    add_key: bool,
}

/// Read a token from standard input, and check it with the cluster.
pub(crate) fn authenticate(address: String, pin: String) -> Result<(Cluster, Whoami)> {
    with_token(address, pin, input::asked("the token")?.trim().to_owned())
}

fn with_token(address: String, pin: String, token: String) -> Result<(Cluster, Whoami)> {
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        let error = Fault::Validation.error("standard input must have the token's secret, and nothing else");
        bail!(error.hint(
            "`slipway token create` prints it; type it when asked, or add `< FILE`; a user adds --browser instead"
        ));
    }
    let cluster = Cluster { address, pin, token, owns_token: false };
    let who = cluster.controller().timeout(Some(LOGIN_TIMEOUT)).call(&endpoints::WHOAMI, &[], &());
    let who = who.with_context(|| format!("log in to {}", cluster.address))?;
    Ok((cluster, who))
}

/// The name and address that a login is for. Logging in to a known address again keeps its name, also with more or fewer hosts.
fn choose(
    known: &Clusters,
    name: Option<&str>,
    address: Option<&str>,
    pin: Option<&str>,
) -> Result<(String, String), ApiError> {
    let Some(address) = address.map(logins::with_port) else {
        let found = name.or(known.default.as_deref()).and_then(|name| known.clusters.get_key_value(name));
        let missing = Fault::Validation.error("login needs the address of a cluster");
        let (name, cluster) =
            found.ok_or(missing.hint("`slipway token create NAME` on a host prints the whole command"))?;
        return Ok((name.clone(), cluster.address.clone()));
    };
    let is_same = |cluster: &Cluster| {
        let shares_host = cluster.address.split(',').any(|known| address.split(',').any(|new| new == known));
        // One of a cluster's machines may have been reused for another cluster, which has another pin.
        cluster.address == address || (shares_host && pin.is_none_or(|pin| pin == cluster.pin))
    };
    let existing = known.clusters.iter().find(|(_, cluster)| cluster.address == address);
    let existing = existing.or_else(|| known.clusters.iter().find(|(_, cluster)| is_same(cluster)));
    let existing = existing.map(|(name, _)| name.as_str());
    let first = address.split(',').next().unwrap_or_default();
    let name = name.or(existing).unwrap_or(first.strip_suffix(&format!(":{}", api::paths::PORT)).unwrap_or(first));
    match known.clusters.get(name) {
        Some(other) if !is_same(other) => {
            let error = Fault::ObjectExists.error(format!("{name} is the name of the cluster at {}", other.address));
            Err(error.hint(format!("choose another with --name, or run `slipway logout --cluster {name}` first")))
        }
        _ => Ok((name.to_owned(), address)),
    }
}

/// Show the certificate's pin and let the user accept it, as ssh does with an unknown host key.
fn confirm_pin(address: &str) -> Result<String> {
    if !std::io::stdin().is_terminal() {
        let error = Fault::Validation.error("--pin is required without a terminal");
        bail!(error.hint("`slipway token create NAME` on a host prints it"));
    }
    let pin = Remote::presented_pin(&Vec::from_iter(address.split(',')))
        .map_err(|error| Fault::Unavailable.error(format!("connect to {address}: {error}")))?;
    term::note(&format!(
        "{address} has a certificate with the pin {pin}\nCompare it with the output of `slipway token create`."
    ));
    input::confirm("trusting this certificate", "yes")?;
    Ok(pin)
}

pub(crate) fn login(context: &Context, args: Login) -> Result<()> {
    let user = LocalUser::here()?;
    let mut known = logins::read(&user)?;
    let invitation = args.address.as_deref().map(invitation).transpose()?.flatten();
    let address = invitation.as_ref().map(|link| link.address.as_str()).or(args.address.as_deref());
    let pin =
        args.pin.clone().or_else(|| invitation.as_ref().map(|link| link.pin.clone()).filter(|pin| !pin.is_empty()));
    let (name, address) = choose(&known, args.name.as_deref().or(context.cluster_if_named()), address, pin.as_deref())?;
    let pin = pin.or_else(|| known.clusters.get(&name).map(|cluster| cluster.pin.clone()));
    let pin = pin.map_or_else(|| confirm_pin(&address), Ok)?;
    let (cluster, who) =
        sign_in(Cluster { address, pin, token: String::new(), owns_token: true }, &args, invitation.as_ref())?;
    let replaced = known.clusters.insert(name.clone(), cluster.clone());
    known.default = Some(name.clone());
    logins::save(&user, &known)?;
    if let Some(old) = replaced.filter(|old| old.owns_token && old.token != cluster.token) {
        // The earlier addresses may all be lost.
        revoke(&Cluster { address: cluster.address.clone(), ..old });
    }
    if cluster.owns_token {
        // The logins of apps learn of the new token, and of the end of the old one.
        barrier::await_cluster(&cluster.controller());
    }
    if context.format == Format::Json {
        term::json(&serde_json::json!({ "cluster": name, "address": cluster.address, "identity": who }))?;
    } else {
        term::out(&format!("Logged in to {name} as {}: {}", who.name, permissions(&cluster.controller(), &who)));
    }
    if context.elsewhere()?.as_ref() != Some(&cluster) {
        term::note(&format!("commands here use another cluster unless you add --cluster {name}"));
    }
    if args.add_key || cluster.owns_token {
        set_up_git(&context.with_cluster(&name), &who, args.add_key)
            .context("you are logged in, but git is not set up")?;
    }
    Ok(())
}

/// The parts of an argument that is an invitation link.
fn invitation(text: &str) -> Result<Option<InvitationLink>, ApiError> {
    let cut =
        || Fault::Validation.error("the invitation link is incomplete").hint("copy all of it, with the part after #");
    text.contains(INVITATION_PATH).then(|| InvitationLink::parse(text.trim()).ok_or_else(cut)).transpose()
}

/// Get a token from standard input or through a browser. A terminal offers both, if the cluster has users.
fn sign_in(cluster: Cluster, args: &Login, invitation: Option<&InvitationLink>) -> Result<(Cluster, Whoami)> {
    let controller = cluster.controller().timeout(Some(LOGIN_TIMEOUT));
    if !args.browser && invitation.is_none() {
        let options = || controller.call(&endpoints::SIGN_IN_OPTIONS, &[], &()).unwrap_or_default();
        let has_browser = |options: SignInOptions| {
            options.dashboard.is_some() && (options.has_users || options.oidc_issuer.is_some())
        };
        if !std::io::stdin().is_terminal() || !has_browser(options()) {
            return authenticate(cluster.address, cluster.pin);
        }
        let typed = input::asked("the token, or press Enter to sign in with a browser")?;
        if !typed.trim().is_empty() {
            return with_token(cluster.address, cluster.pin, typed.trim().to_owned());
        }
    }
    let (cluster, who) = with_token(cluster.address, cluster.pin, browser::token(&controller, invitation)?)?;
    Ok((Cluster { owns_token: true, ..cluster }, who))
}

/// Offer to register the user's SSH key, and print the commands that push.
fn set_up_git(context: &Context, who: &Whoami, is_wanted: bool) -> Result<()> {
    let controller = context.controller()?;
    if !key::is_registered(&controller)? {
        if !is_wanted && !input::offer("Register your SSH key for git push?")? {
            term::note("`slipway key add` registers your SSH key for git push");
            return Ok(());
        }
        // A key reaches only the git receiver, where a project needs app-admin.
        key::add_own(&controller, who.ownership.role_max.unwrap_or(who.grant.role).min(Role::AppAdmin))?;
    }
    let receiver = Receiver::of(&context.front()?);
    git_remote::trust(context, &receiver);
    let apps = controller.call_query(&endpoints::APPS, &[], &[("system", "none")], &())?;
    let is_pushed =
        |app: &&App| app.preview.is_none() && (!app.meta.contains_key(META_PROJECT) || home_of(app).is_some());
    let pushed = apps.iter().filter(is_pushed).filter(|app| who.grant.allows(Role::AppPreview, *app));
    for app in pushed.take(PUSH_HINTS_MAX) {
        let branch = if who.grant.allows(Role::AppDeploy, app) { "main" } else { "refs/heads/BRANCH" };
        term::note(&format!("next: git push {} HEAD:{branch}", receiver.url(app.name.as_str())));
    }
    Ok(())
}

/// Revoke the token of a login. Returns whether it no longer works.
fn revoke(cluster: &Cluster) -> bool {
    let id = cluster.token.split('_').nth(1).unwrap_or_default();
    let revoked = cluster.controller().timeout(Some(LOGIN_TIMEOUT)).call(&endpoints::TOKEN_DELETE, &[id], &());
    revoked.map_err(ApiError::from).map_or_else(|error| error.fault() == Fault::TokenUnknown, |_| true)
}

pub(crate) fn logout(context: &Context) -> Result<()> {
    let user = LocalUser::here()?;
    let mut known = logins::read(&user)?;
    let Some(name) = context.cluster_if_named().map(str::to_owned).or(known.default.clone()) else {
        if !known.clusters.is_empty() {
            bail!(
                Fault::Validation
                    .error("no cluster is the default")
                    .hint("name one with --cluster; `slipway cluster` lists them")
            );
        }
        term::note("you are not logged in");
        return Ok(());
    };
    let cluster = known.clusters.remove(&name).ok_or_else(|| ApiError::not_found("cluster", &name))?;
    known.default = known.default.filter(|default| *default != name);
    logins::save(&user, &known)?;
    term::out(&format!("Logged out of {name}"));
    term::note(match cluster.owns_token && revoke(&cluster) {
        true => "its token is revoked",
        false => "the token is deleted from this machine, but stays valid until `slipway token remove` revokes it",
    });
    Ok(())
}

pub(crate) fn whoami(context: &Context) -> Result<()> {
    let controller = context.controller()?;
    let who = controller.call(&endpoints::WHOAMI, &[], &())?;
    if context.format == Format::Json {
        return term::json(&who);
    }
    term::out(&who.name);
    let cluster = context.elsewhere()?.map_or_else(|| "this host".to_owned(), |cluster| cluster.address);
    term::out(&format!("on {cluster}: {}", permissions(&controller, &who)));
    if let Some(end) = &who.lapses_at {
        term::out(&format!("access from the identity provider lapses {end}, unless you sign in there again"));
    }
    Ok(())
}

fn permissions(controller: &rpc::Client, who: &Whoami) -> String {
    // Without the list, apps are shown by id.
    let apps = controller.call(&endpoints::APPS, &[], &()).unwrap_or_default();
    grant::summary(&who.grant, who.expires_at.as_deref(), &apps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_keeps_the_name_of_a_known_address_and_never_takes_that_of_another() {
        let home =
            Cluster { address: "a:7400".to_owned(), pin: String::new(), token: String::new(), owns_token: false };
        let known = Clusters { default: Some("home".to_owned()), clusters: [("home".to_owned(), home)].into() };
        let chosen =
            |name, address| choose(&known, name, address, None).map(|(name, address)| format!("{name} {address}"));
        assert_eq!(chosen(None, None).unwrap(), "home a:7400");
        assert_eq!(chosen(None, Some("a")).unwrap(), "home a:7400");
        assert_eq!(chosen(None, Some("b,a")).unwrap(), "home b:7400,a:7400");
        assert_eq!(chosen(None, Some("b,c")).unwrap(), "b b:7400,c:7400");
        assert_eq!(chosen(Some("home"), Some("b")).unwrap_err().fault(), Fault::ObjectExists);
        assert_eq!(chosen(Some("work"), None).unwrap_err().fault(), Fault::Validation);
    }

    #[test]
    fn reused_machine_of_a_cluster_does_not_replace_its_login() {
        let address = "a:7400,b:7400".to_owned();
        let home = Cluster { address, pin: "old".to_owned(), token: String::new(), owns_token: false };
        let known = Clusters { default: None, clusters: [("home".to_owned(), home)].into() };
        assert_eq!(choose(&known, None, Some("b"), Some("old")).unwrap().0, "home");
        assert_eq!(choose(&known, None, Some("b"), Some("new")).unwrap().0, "b");
        assert_eq!(choose(&known, Some("home"), Some("b"), Some("new")).unwrap_err().fault(), Fault::ObjectExists);
    }
}
