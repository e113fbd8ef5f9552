//! The desired state that only PostgreSQL datastores have.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ApiError;
use crate::stack::{Layer, LayerName, Packages, PostgresServer};

/// The desired state that only PostgreSQL has. The defaults describe a datastore from before these could be chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PostgresSpec {
    /// The major version of new and upgraded data. Default: the newest that is installed.
    pub version: Option<u32>,
    /// The locale of new data. Default: `C.UTF-8`.
    pub locale: Option<String>,
    /// The value of `max_connections`. Default: 500.
    pub max_connections: Option<u32>,
    /// The scheme of its URLs. Default: `postgres`.
    pub scheme: Option<String>,
    /// The logins besides those of its apps, by name.
    pub logins: BTreeMap<String, Login>,
}

impl PostgresSpec {
    /// The default of the setting `pool_size`.
    pub const POOL_SIZE: u32 = 20;

    /// The locale whose order does not depend on a library.
    pub const DEFAULT_LOCALE: &'static str = "C.UTF-8";

    /// The connections of `max_connections` that only the platform can use.
    pub const RESERVED_CONNECTIONS: u32 = 3;

    /// The name under which the pool offers the database on standbys.
    pub const READ_DATABASE: &'static str = "app_read";

    /// Whether every field has its default.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == PostgresSpec::default()
    }

    /// The canonical name of a locale that a user has typed.
    ///
    /// # Errors
    /// If it is not the name of a UTF-8 locale.
    pub fn parse_locale(text: &str) -> Result<String, ApiError> {
        match text.trim().to_ascii_lowercase().as_str() {
            "c" | "posix" => Ok("C".to_string()),
            "c.utf-8" | "c.utf8" => Ok(PostgresSpec::DEFAULT_LOCALE.to_string()),
            name => {
                let mut packages = Packages::on(LayerName::Run);
                let error = |_| ApiError::invalid("locale", "must be C, C.UTF-8 or a UTF-8 locale such as de_DE.UTF-8");
                packages.add_locale(name).map_err(error)?;
                Ok(packages.locales().iter().map(|locale| format!("{locale}.UTF-8")).collect())
            }
        }
    }

    /// The stack layers that run this server with the datastore's locale, lowest first.
    #[must_use]
    pub fn layers(&self, server: PostgresServer) -> Vec<Layer> {
        let mut layers = vec![LayerName::Run.into(), LayerName::Pgbouncer.into()];
        let mut packages = Packages::on(LayerName::Run);
        // The base layer has the English locales, and the C library has C.
        let locale = self.locale.as_deref().filter(|locale| !locale.starts_with("en_"));
        if locale.is_some_and(|locale| packages.add_locale(locale).is_ok()) {
            layers.extend(packages.into_layer());
        }
        layers.push(Layer::Postgres(server));
        layers
    }
}

/// An additional login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Login {
    /// Its permissions.
    pub access: LoginAccess,
    /// A random input to its password, so that a name that is used again gets a new password.
    pub salt: String,
}

/// The permissions of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LoginAccess {
    /// The same as the app's.
    ReadWrite,
    /// Reading all tables.
    ReadOnly,
    /// Reading all tables, and logical replication.
    Replication,
}

impl LoginAccess {
    /// Its name in JSON and output.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            LoginAccess::ReadWrite => "read-write",
            LoginAccess::ReadOnly => "read-only",
            LoginAccess::Replication => "replication",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locale_has_one_form_and_a_layer_unless_the_base_has_it() {
        for (typed, stored, layers) in [
            ("de-de", "de_DE.UTF-8", "run,pgbouncer,run:@de_DE,postgresql-18"),
            ("en_US.utf8", "en_US.UTF-8", "run,pgbouncer,postgresql-18"),
            ("c.UTF8", "C.UTF-8", "run,pgbouncer,postgresql-18"),
        ] {
            let spec = PostgresSpec { locale: PostgresSpec::parse_locale(typed).ok(), ..PostgresSpec::default() };
            assert_eq!(spec.locale.as_deref(), Some(stored));
            assert_eq!(Layer::join(&spec.layers(PostgresServer::DEFAULT)), layers);
        }
        for bad in ["", "de", "de_DE.latin1", "de_DE' --x"] {
            assert!(PostgresSpec::parse_locale(bad).is_err(), "{bad}");
        }
    }
}
