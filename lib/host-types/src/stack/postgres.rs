//! PostgreSQL servers by major version.

use alloc::format;
use core::fmt;
use core::ops::RangeInclusive;

use crate::{ApiError, Fault};

/// A PostgreSQL server with its extensions, written as `postgresql-18`, or `postgis-18` with PostGIS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PostgresServer {
    /// The major version.
    pub major: u32,
    /// Whether it includes PostGIS, which doubles its size.
    pub has_postgis: bool,
}

impl PostgresServer {
    /// The major versions that can be chosen.
    pub const MAJORS: RangeInclusive<u32> = 15..=18;

    /// The server of a new database, unless another is chosen.
    pub const DEFAULT: PostgresServer = PostgresServer { major: *PostgresServer::MAJORS.end(), has_postgis: false };

    /// Parse a major version that a user has typed.
    ///
    /// # Errors
    /// If it is not one of [`PostgresServer::MAJORS`].
    pub fn parse_major(text: &str) -> Result<u32, ApiError> {
        let major = text.trim().parse().ok().filter(|major| PostgresServer::MAJORS.contains(major));
        major.ok_or_else(|| {
            let (oldest, newest) = PostgresServer::MAJORS.into_inner();
            ApiError::invalid("version", &format!("must be a major version from {oldest} to {newest}, not {text:.20}"))
        })
    }

    /// The error for a server that the hosts cannot get.
    #[must_use]
    pub fn unavailable(self) -> ApiError {
        Fault::PackageUnavailable
            .error(format!("conda-forge has no PostgreSQL {} for the hosts' architecture", self.major))
    }

    /// The server of this layer name.
    #[must_use]
    pub fn parse(text: &str) -> Option<PostgresServer> {
        let all = PostgresServer::MAJORS
            .flat_map(|major| [false, true].map(|has_postgis| PostgresServer { major, has_postgis }));
        all.into_iter().find(|server| format!("{server}") == text)
    }
}

impl fmt::Display for PostgresServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", if self.has_postgis { "postgis" } else { "postgresql" }, self.major)
    }
}
