//! Renders services through a Jinja-style template, for programs that are configured by files.
//!
//! ```text
//! {% for one in up("blog-web") %}
//!     server {{ one.id }} {{ one.address }} check
//! {% endfor %}
//! ```
//! `up(SERVICE)` lists the instances that take new requests, `all(SERVICE)` adds those that drain, `leader(SERVICE)` is one
//! instance or none, and `services` lists all names. Each instance has `id`, `address`, `host`, `port`, `state` and `meta`.
//! Instances are sorted by id, so the text changes only when the services do.

use std::collections::BTreeMap;
use std::sync::Arc;

use host_api::discovery::InstanceState;
use host_types::ServiceName;
use minijinja::value::Value;
use minijinja::{Environment, UndefinedBehavior};

use super::registry::{Entry, Registry};

/// A template error.
#[derive(Debug, thiserror::Error)]
#[error("the template is invalid")]
pub struct RenderError(#[from] minijinja::Error);

/// Renders `template` with the services in `registry`.
///
/// # Errors
/// When the template is malformed or uses an undefined name.
pub fn render(template: &str, registry: &Registry) -> Result<String, RenderError> {
    let registry = Arc::new(registry.clone());
    let mut environment = Environment::new();
    // A misspelt name must not become an empty line in somebody's configuration.
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_keep_trailing_newline(true);
    environment.set_trim_blocks(true);
    environment.set_lstrip_blocks(true);
    let known = Arc::clone(&registry);
    environment.add_function("up", move |service: String| {
        list(ServiceName::parse(&service).map(|service| known.up(&service).map(describe).collect()))
    });
    let known = Arc::clone(&registry);
    environment.add_function("all", move |service: String| {
        list(ServiceName::parse(&service).map(|service| known.instances(&service).map(describe).collect()))
    });
    let known = Arc::clone(&registry);
    environment.add_function("leader", move |service: String| {
        let service = ServiceName::parse(&service).map_err(refused)?;
        Ok(known.leader(&service).map_or(Value::from(()), describe))
    });
    let services: Vec<String> = registry.services().map(ToString::to_string).collect();
    Ok(environment.render_str(template, BTreeMap::from([("services", services)]))?)
}

fn list(found: Result<Vec<Value>, host_types::IdError>) -> Result<Vec<Value>, minijinja::Error> {
    found.map_err(refused)
}

fn refused(error: host_types::IdError) -> minijinja::Error {
    minijinja::Error::new(minijinja::ErrorKind::InvalidOperation, error.to_string())
}

fn describe(entry: &Entry) -> Value {
    let instance = &entry.instance;
    let (host, port) = instance.address.rsplit_once(':').unwrap_or((&instance.address, ""));
    let state = match instance.state {
        InstanceState::Up => "up",
        InstanceState::Draining => "draining",
    };
    let fields = [
        ("id", Value::from(instance.job.as_str())),
        ("address", Value::from(instance.address.as_str())),
        ("host", Value::from(host.trim_matches(['[', ']']))),
        ("port", Value::from(port)),
        ("state", Value::from(state)),
        ("meta", Value::from_serialize(&instance.meta)),
    ];
    fields.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use host_api::discovery::Instance;

    use super::*;
    use crate::core::registry::Event;

    fn registry() -> Registry {
        let mut registry = Registry::new();
        for (id, address, state, since) in [
            ("b", "10.0.0.2:80", InstanceState::Up, 1),
            ("a", "[fd00::1]:81", InstanceState::Up, 2),
            ("c", "10.0.0.3:80", InstanceState::Draining, 3),
        ] {
            let meta = BTreeMap::from([("rack".to_owned(), format!("r-{id}"))]);
            let (service, job) = ("web".parse().unwrap(), id.parse().unwrap());
            let instance = Instance { state, meta, ..Instance::up(service, job, address.to_owned()) };
            registry.apply(Event::Put(Entry { instance, since }));
        }
        registry
    }

    #[test]
    fn templates_list_instances_in_a_steady_order() {
        let template = "{% for one in up('web') %}\n{{ one.id }} {{ one.host }} {{ one.port }} {{ one.meta.rack }}\n{% endfor %}\n\
             {{ leader('web').id }} {{ all('web')|length }} {{ up('other')|length }} {{ services|join(' ') }}\n";
        let text = render(template, &registry()).unwrap();
        assert_eq!(text, "a fd00::1 81 r-a\nb 10.0.0.2 80 r-b\nb 3 0 web\n");
    }

    #[test]
    fn templates_with_mistakes_give_no_text() {
        for wrong in
            ["{{ nothing }}", "{% for one in up('web') %}{{ one.adress }}{% endfor %}", "{{ up('NO NAME') }}", "{% if"]
        {
            assert!(render(wrong, &registry()).is_err(), "{wrong}");
        }
    }
}
