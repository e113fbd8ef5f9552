//! The source's schema and settings, and the move's records in the new database.

use api::dumps::POSTGRES_RESTORE;
use pg_appliance_core::move_in::{identifier, literal};
use ring::digest::{Context as Digest, SHA256};

use super::psql::{Psql, client, programs};
use crate::move_in::program::{Program, bash};
use crate::move_in::{Context, Result, TaskError};

/// The tables of the records: one row about the copy, and one for each table that has been copied.
pub(super) const STATE: &str = "slipway_move_in.state";
pub(super) const COPIES: &str = "slipway_move_in.copies";

const ARCHIVE: &str = "/tmp/schema.dump";

/// Prints the three parts of the schema, with a NUL after each. Its arguments are the installed and the allowed extensions.
///
/// A comment may be on a foreign key, so all of them come last.
const SPLIT: &str = r#"
set -o pipefail
pg_restore --list /tmp/schema.dump >/tmp/all
choose "$1" "$2" >/tmp/list
late='^[0-9]+; [0-9]+ [0-9]+ (FK CONSTRAINT|COMMENT) '
{ grep -vE "$late" /tmp/list || true; } >/tmp/early
{ grep -E "$late" /tmp/list || true; } >/tmp/late
part() { pg_restore --file=- --no-owner --no-acl --no-tablespaces --section="$1" --use-list="$2" /tmp/schema.dump | for_any_server; printf '\0'; }
part pre-data /tmp/list
part post-data /tmp/early
part post-data /tmp/late
"#;

const EXTENSIONS: &str = "select (select string_agg(extname, ' ') from pg_extension where extowner = 10), string_agg(name, ' ') \
    from pg_available_extensions join pg_available_extension_versions using (name) \
    where version = default_version and (trusted or not superuser)";

/// Settings that belong to the old server's roles or durability, and that the new database decides for itself.
const NOT_CARRIED: [&str; 6] = [
    "role",
    "session_authorization",
    "session_replication_role",
    "synchronous_commit",
    "default_transaction_read_only",
    "client_encoding",
];

/// The parts of a schema, in the order in which they are loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// All that the rows need.
    Tables = 1,
    /// Indexes, triggers and policies, which hold for each table by itself.
    Indexes = 2,
    /// The constraints that need all tables at one snapshot.
    ForeignKeys = 3,
}

pub(super) struct Schema {
    /// The SQL of each part.
    parts: Vec<String>,
    /// A digest of them, which changes with every change of the schema.
    pub(super) digest: String,
    /// The lists of the installed and the allowed extensions of the new database.
    extensions: Vec<String>,
}

impl Schema {
    /// Dump the source's schema, without the objects that a dump leaves out as well.
    pub(super) fn read(context: &Context, target: &mut Psql) -> Result<Schema> {
        Schema::dump(context, target.rows(EXTENSIONS)?.concat())
    }

    fn dump(context: &Context, extensions: Vec<String>) -> Result<Schema> {
        let mut dump = client(context, "pg_dump", &context.source()?);
        dump.args(["--format=custom", "--schema-only", "--no-owner", "--no-acl", "--encoding=UTF8", "--file", ARCHIVE]);
        Program::run("the source", &mut dump, b"")?;
        let functions = POSTGRES_RESTORE.trim_end().strip_suffix("restore").expect("the script ends with its call");
        let mut split = bash(&[functions, SPLIT].concat(), "");
        split.env("PATH", format!("{}:/usr/bin:/bin", programs().display())).args(&extensions);
        let (output, notes) = Program::run("the source's schema", &mut split, b"")?;
        notes.into_iter().for_each(|note| context.report.note(note));
        let parts = Vec::from_iter(String::from_utf8_lossy(&output).split_terminator('\0').map(str::to_owned));
        let mut digest = Digest::new(&SHA256);
        // Each dump has a random key in those commands.
        let is_stable =
            |line: &&str| !["\\restrict ", "\\unrestrict ", "-- Dumped "].iter().any(|start| line.starts_with(start));
        parts.iter().flat_map(|part| part.lines()).filter(is_stable).for_each(|line| digest.update(line.as_bytes()));
        Ok(Schema { parts, digest: data_encoding::HEXLOWER.encode(digest.finish().as_ref()), extensions })
    }

    /// Whether the source still has this schema.
    pub(super) fn is_current(&self, context: &Context) -> Result<bool> {
        Ok(Schema::dump(context, self.extensions.clone())?.digest == self.digest)
    }

    /// Load all of it without rows, and roll that back, so that an object which cannot be created is found before a long copy.
    pub(super) fn try_out(&self, context: &Context) -> Result<()> {
        context.report.working("trying the schema");
        let loaded =
            Psql::target(context)?.run(&format!("\\set ECHO errors\nbegin;\n{}\nrollback;", self.parts.concat()));
        loaded.map_err(|error| match error {
            TaskError::Failed(text) => TaskError::Failed(format!("the source's schema cannot be created in {text}")),
            other => other,
        })
    }

    /// Load a part, and record that in the same transaction. It has a session of its own, because it changes settings.
    pub(super) fn load(&self, context: &Context, part: Part) -> Result<()> {
        let number = part as usize;
        context.report.working(match part {
            Part::Tables => "creating the tables",
            Part::Indexes => "building the indexes",
            Part::ForeignKeys => "checking the foreign keys",
        });
        let record = match part {
            Part::Tables => format!(
                "create schema slipway_move_in; create table {COPIES} (name text primary key, snapshot text not null); \
                 create table {STATE} as select {number} as part, text {} as digest, null::pg_lsn as position;",
                literal(&self.digest)
            ),
            Part::Indexes | Part::ForeignKeys => format!("update {STATE} set part = {number};"),
        };
        let sql = self.parts.get(number - 1).map_or("", String::as_str);
        let loaded = Psql::target(context)?.run(&format!("\\set ECHO errors\nbegin;\n{sql}\n{record}\ncommit;"));
        loaded.map_err(|error| if part == Part::Indexes { super::computing("an index", error) } else { error })
    }
}

pub(super) fn has_records(target: &mut Psql) -> Result<bool> {
    Ok(target.value(&format!("select to_regclass('{STATE}') is not null"))? == "t")
}

pub(super) fn drop_records(target: &mut Psql) -> Result<()> {
    target.run("drop schema if exists slipway_move_in cascade;")
}

/// Remove all that an earlier copy has created.
pub(super) fn empty(target: &mut Psql) -> Result<()> {
    if has_records(target)? {
        // From here on the copy cannot be continued.
        target.run(&format!("update {STATE} set position = null;"))?;
    }
    target.run(include_str!("empty.sql"))?;
    drop_records(target)
}

/// Give the new database the defaults that the app's sessions have on the source. Only the time zone is shown, because a value may be a secret.
pub(super) fn carry_settings(context: &Context) -> Result<()> {
    let (mut source, mut target) = (Psql::source(context)?, Psql::target(context)?);
    let mut theirs = source.pairs(include_str!("settings.sql"))?;
    let ours = target.pairs(include_str!("settings.sql"))?;
    let user_schema = source.value(
        "select nspname from pg_namespace where nspname = coalesce(nullif(current_setting('slipway.app_user'), ''), session_user)",
    )?;
    // "$user" would mean this schema here, and not on the source.
    let has_app_schema = source.value("select exists (select from pg_namespace where nspname = 'app')")? == "t";
    match theirs.get_mut("search_path") {
        // The app's user has another name here.
        Some(path) if !user_schema.is_empty() => *path = path.replace("\"$user\"", &identifier(&user_schema)),
        Some(path) if has_app_schema && path == "\"$user\", public" => {
            *path = "public, extensions, heroku_ext".to_owned()
        }
        Some(path) if has_app_schema => {
            *path = Vec::from_iter(path.split(',').map(str::trim).filter(|part| *part != "\"$user\"")).join(", ");
        }
        Some(path) if path == "\"$user\", public" => drop(theirs.remove("search_path")),
        _ => {}
    }
    target.run(include_str!("carry.sql"))?;
    for (name, value) in &theirs {
        let is_same = ours.get(name).is_some_and(|own| own == value || value.strip_prefix("Etc/") == Some(own));
        if is_same {
            continue;
        }
        let is_carried = !NOT_CARRIED.contains(&name.as_str())
            && target.value(&format!("select pg_temp.carry({}, {})", literal(name), literal(value)))? == "t";
        context.report.note(match (is_carried, name.as_str()) {
            (true, "TimeZone") => format!("the new database has its time zone, {value}"),
            (true, _) => format!("the new database has its setting {name}"),
            (false, _) => format!("left out: the setting {name} (the app cannot set it here)"),
        });
    }
    Ok(())
}
