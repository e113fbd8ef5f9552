//! Hints for a failed pull by the cluster. Each names the stored entry that the pull used.

use api::controller::{KnownRegistry, Registries};
use image::Reference;
use types::{ApiError, Fault};

/// The circumstances of a pull.
pub(super) struct Advice<'a> {
    pub(super) registries: &'a Registries,
    /// The image.
    pub(super) name: &'a Reference,
    /// The image at the server that was contacted, which may be a mirror.
    pub(super) location: &'a Reference,
    pub(super) app: &'a str,
    /// The command that pulls on the user's machine.
    pub(super) by_client: &'a str,
}

impl Advice<'_> {
    /// Replaces the hints for a pull by the CLI with those for a pull by the cluster.
    pub(super) fn add_to(&self, error: ApiError) -> ApiError {
        let hint = match error.fault() {
            Fault::RegistryUnauthorized => self.log_in(),
            Fault::RegistryCertificate if error.advice().contains("--ca") => self.trust("--ca FILE"),
            Fault::RegistryUnreachable => format!(
                "`slipway network` shows the addresses that jobs may reach; to pull from your machine: {}",
                self.by_client
            ),
            _ if error.advice().contains("--plain-http") => {
                let mirror = self.registries.mirror_for(&self.name.location());
                let command =
                    mirror.map(|url| format!("slipway registry mirror {}", url.replacen("https:", "http:", 1)));
                format!("on a trusted network: {}", command.unwrap_or_else(|| self.trust("--plain-http")))
            }
            _ => return error,
        };
        error.hint(hint)
    }

    fn used(&self) -> Option<&KnownRegistry> {
        self.registries.access(&self.name.location()).1
    }

    fn scope(&self, all_apps: bool) -> String {
        if all_apps { "--all-apps".to_owned() } else { format!("--app {}", self.app) }
    }

    fn login_command(&self, entry: &str, all_apps: bool) -> String {
        format!("slipway registry login {entry} --username NAME --password-stdin") + " " + &self.scope(all_apps)
    }

    fn log_in(&self) -> String {
        let used = self.used();
        if let Some(KnownRegistry { name, all_apps, has_login: true, .. }) = used {
            let by = if *all_apps { ", as a cluster admin" } else { "" };
            let command = self.login_command(name, *all_apps);
            return format!("check the name, and the login that is stored for {name}; to replace it{by}: {command}");
        }
        let entry = used.map_or(self.location.registry(), |one| &one.name);
        let hint = format!("check the name; for a private image: {}", self.login_command(entry, false));
        let location = self.location.location();
        match (used, self.registries.registries.iter().find(|one| one.has_login && one.covers(&location))) {
            (Some(used), Some(hidden)) => {
                let command = format!("slipway registry logout {entry}") + " " + &self.scope(used.all_apps);
                format!("{hint}\nthe entry {entry} hides the login for {}; to remove it: {command}", hidden.name)
            }
            _ => hint,
        }
    }

    /// The command that stores a CA or allows HTTP. An entry of the app would hide a login of the cluster.
    fn trust(&self, flag: &str) -> String {
        let all_apps = self.used().is_some_and(|one| one.all_apps && one.has_login);
        let deciding = self.registries.connection_for(&self.location.location(), all_apps);
        let entry = deciding.map_or(self.location.registry(), |one| &one.name);
        let is_login = |one: &KnownRegistry| one.has_login && one.all_apps == all_apps && one.name == entry;
        let by = if all_apps { "as a cluster admin: " } else { "" };
        match self.registries.registries.iter().any(is_login) {
            true => format!("{by}{} {flag}", self.login_command(entry, all_apps)),
            false => format!("{by}slipway registry trust {entry} {flag} {}", self.scope(all_apps)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hint for `r.example/acme/web`. An entry is its name, followed by any of `login`, `ca` and `all`.
    fn hint(entries: &[&str], error: &ApiError) -> String {
        let entry = |text: &&str| KnownRegistry {
            name: text.split(' ').next().unwrap().to_owned(),
            all_apps: text.contains(" all"),
            has_login: text.contains(" login"),
            ca: if text.contains(" ca") { "PEM".to_owned() } else { String::new() },
            ..KnownRegistry::default()
        };
        let registries = &Registries { registries: entries.iter().map(entry).collect(), ..Registries::default() };
        let name = &Reference::parse("r.example/acme/web").unwrap();
        let advice = Advice { registries, name, location: name, app: "blog", by_client: "" };
        advice.add_to(error.clone()).advice().replace(" --username NAME --password-stdin", "")
    }

    #[test]
    fn hints_name_the_entry_that_decides() {
        let denied = &Fault::RegistryUnauthorized.error("denied");
        let untrusted = &Fault::RegistryCertificate.error("untrusted");
        let expired = &untrusted.clone().hint("renew it");
        for (entries, error, end) in [
            (&[][..], denied, "login r.example --app blog"),
            (&["r.example login", "r.example/acme login"], denied, "login r.example/acme --app blog"),
            (&["r.example/acme login all"], denied, "login r.example/acme --all-apps"),
            (&["r.example ca", "r.example/acme login all"], denied, "logout r.example --app blog"),
            (&["r.example/acme login"], untrusted, "trust r.example --ca FILE --app blog"),
            (&["r.example/acme login ca"], untrusted, "login r.example/acme --app blog --ca FILE"),
            (&["r.example login"], untrusted, "login r.example --app blog --ca FILE"),
            (&["r.example/acme login all"], untrusted, "trust r.example --ca FILE --all-apps"),
            (&["r.example ca all"], untrusted, "trust r.example --ca FILE --app blog"),
            (&[], expired, "renew it"),
        ] {
            let hint = hint(entries, error);
            assert!(hint.ends_with(end), "{entries:?}: {hint}");
        }
    }
}
