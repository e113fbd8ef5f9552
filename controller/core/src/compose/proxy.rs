//! Advice on a service that ends TLS itself, which behind the router gets only plain HTTP.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::compose::{ComposePort, ComposeService};

use super::names::app_name;
use super::ports::{NOT_HTTP, http_port};
use super::target::Inputs;

/// The images whose only work is to pass requests on.
const PROXIES: [&str; 9] =
    ["caddy", "envoy", "haproxy", "httpd", "https-portal", "nginx", "nginx-proxy", "swag", "traefik"];

fn publishes(service: &ComposeService, number: u16) -> bool {
    service
        .ports
        .iter()
        .any(|port: &ComposePort| !port.is_private && (port.target == number || port.published == Some(number)))
}

fn is_proxy(name: &str, service: &ComposeService) -> bool {
    let image = service.image.rsplit('/').next().and_then(|last| last.split([':', '@']).next()).unwrap_or_default();
    name.contains("proxy") || PROXIES.iter().any(|known| [image, name].contains(known))
}

/// The port on which a service may answer HTTP: one of the file, or else of its image.
fn port_of(inputs: Inputs<'_>, service: &ComposeService) -> Option<u16> {
    let image = service.artifact.as_ref().and_then(|id| inputs.cluster.images.get(id));
    let mut others = service.expose.iter().chain(image.into_iter().flat_map(|image| &image.ports)).copied();
    http_port(service).map(|port| port.target).or_else(|| others.find(|port| !NOT_HTTP.contains(port)))
}

/// Nothing, unless the service publishes both 80 and 443.
pub(super) fn notes(inputs: Inputs<'_>) -> Vec<String> {
    let (name, own) = (inputs.service, inputs.own());
    if !publishes(own, 80) || !publishes(own, 443) {
        return Vec::new();
    }
    let warning = "warning: publishes 80 and 443, but the router ends TLS and sends plain HTTP, so a redirect to HTTPS never ends";
    let is_behind = |other: &String| other != name && (own.depends_on.is_empty() || own.depends_on.contains_key(other));
    let behind = inputs.project.services.iter().filter(|(other, _)| is_proxy(name, own) && is_behind(other));
    let behind = Vec::from_iter(behind.map(|(other, service)| (other, port_of(inputs, service))));
    // Without a known port, only a single candidate is worth naming.
    let backends = Vec::from_iter(behind.iter().filter(|(_, port)| port.is_some() || behind.len() == 1));
    if backends.is_empty() {
        return [warning.into(), "configure it to serve plain HTTP on port 80, and to trust X-Forwarded-Proto".into()]
            .into();
    }
    let mut notes: Vec<String> =
        [warning.into(), "to replace it with routes, add this to compose.override.yaml:".into(), "  services:".into()]
            .into();
    notes.push(format!("    {name}: !reset null"));
    for (other, service) in inputs.project.services.iter().filter(|(other, _)| *other != name) {
        let port = backends.iter().find(|(backend, _)| *backend == other).map(|(_, port)| match port {
            Some(port) => format!("ports: [\"{port}\"]"),
            None => "ports: [\"PORT\"]".into(),
        });
        let dependency = service.depends_on.contains_key(name).then(|| format!("depends_on: {{{name}: !reset null}}"));
        let keys = Vec::from_iter(port.into_iter().chain(dependency));
        notes.extend((!keys.is_empty()).then(|| format!("    {other}: {{{}}}", keys.join(", "))));
    }
    let apps = backends.iter().filter_map(|(other, _)| app_name(inputs.name, other).ok());
    notes.extend(apps.map(|app| format!("and then: slipway route add DOMAIN --app {app}")));
    notes
}
