//! The scripts that load a dump into a datastore. They run in a job of the app, under `bash -e`, with the datastore's address in `URL`.
//!
//! Each reads the dump from standard input, and ends with the call of its main function, to which a caller may append arguments.

/// Loads a dump of PostgreSQL, in the custom format or as SQL, in one transaction.
pub const POSTGRES_RESTORE: &str = concat!(include_str!("dumps/plain_dump.sh"), include_str!("dumps/restore.sh"));

/// Writes the option file `/tmp/login.cnf` for MariaDB's clients.
pub const MYSQL_LOGIN: &str = include_str!("dumps/mysql_login.sh");

/// Loads an SQL dump of MySQL or MariaDB, after [`MYSQL_LOGIN`].
pub const MYSQL_RESTORE: &str = include_str!("dumps/mysql_restore.sh");

/// Loads an RDB file. Its argument is the members' status port.
pub const REDIS_RESTORE: &str = include_str!("dumps/redis_restore.sh");

/// A Lua script for a Redis server, which returns the next cursor and the commands that recreate one page of its keys.
pub const REDIS_PAGE: &str = include_str!("dumps/redis_page.lua");
