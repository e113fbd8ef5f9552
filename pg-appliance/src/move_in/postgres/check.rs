//! Examines a PostgreSQL source before anything is created.

use api::move_in::Facts;
use pg_appliance_core::move_in::literal;
use serde::Deserialize;
use types::datastore::PostgresSpec;
use types::stack::PostgresServer;
use types::units::format_size;

use super::psql::Psql;
use super::tables::Catalog;
use crate::move_in::{Context, Result, TaskError, counted, listed};

/// The first version whose catalog and text forms the copy knows.
const MAJOR_MIN: u32 = 12;

/// The code of a statement that has timed out.
const QUERY_CANCELED: &str = "57014";

const SERVER: &str = "select json_build_object(\
    'version', current_setting('server_version_num')::int, 'is_standby', pg_is_in_recovery(), 'bytes', pg_database_size(oid), \
    'locale', datcollate, 'has_libc_order', coalesce(to_jsonb(d) ->> 'datlocprovider', 'c') <> 'i', \
    'extensions', array(select extname from pg_extension)) from pg_database d where datname = current_database()";

/// Queries for the objects whose protection depends on the source's roles, which the new database lacks, each with its warning.
const ROLE_WARNINGS: [(&str, &str); 2] = [
    (
        "select distinct polrelid::regclass from pg_policy \
         where concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) ~* 'current_user|session_user|current_role|has_role'",
        "the app's user is called `app` here, so it may get other rows from the policies that test the user in",
    ),
    (
        "select oid::regproc from pg_proc own where prosecdef and not has_function_privilege('public', oid, 'execute') \
         and not exists (select from pg_depend where objid = own.oid and deptype = 'e')",
        "every login here, also a read-only one, can run these SECURITY DEFINER functions until you revoke EXECUTE from PUBLIC again",
    ),
];

const HAS_HIDDEN_LARGE_OBJECT: &str = "select exists (select from pg_largeobject_metadata \
    where not pg_has_role(lomowner, 'usage') and not exists (select from aclexplode(lomacl) \
    where privilege_type = 'SELECT' and (grantee = 0 or pg_has_role(grantee, 'usage')))) \
    and not current_setting('lo_compat_privileges')::bool";

/// The tables of extensions in which users keep rows, with the condition that selects those.
const EXTENSION_TABLES: &str = "select name::regclass, condition from pg_extension, unnest(extconfig, extcondition) as own(name, condition) \
     where has_table_privilege(name, 'select')";

#[derive(Deserialize)]
struct Server {
    version: u32,
    is_standby: bool,
    bytes: u64,
    locale: String,
    has_libc_order: bool,
    extensions: Vec<String>,
}

pub(in crate::move_in) fn check(context: &Context) -> Result<Facts> {
    let mut source = Psql::source(context)?;
    let server: Server = source.json(SERVER)?;
    let (major, newest) = (server.version / 10_000, PostgresServer::DEFAULT.major);
    if !(MAJOR_MIN..=newest).contains(&major) {
        return Err(TaskError::Refused(format!(
            "the source is PostgreSQL {major}, and only {MAJOR_MIN} to {newest} can be read; give --from the file that `pg_dump` writes"
        )));
    }
    if server.is_standby {
        let text = "the source is a standby, which may lack the app's last writes; give the URL of its primary";
        return Err(TaskError::Refused(text.to_owned()));
    }
    let catalog = Catalog::read(&mut source)?;
    let hidden = Vec::from_iter(catalog.details.iter().filter(|(_, table)| !table.is_readable).map(|(name, _)| name));
    if !hidden.is_empty() {
        let text =
            format!("the source's user cannot read all rows of {}; give the URL of one that can", listed(hidden));
        return Err(TaskError::Refused(text));
    }
    // Reading all tables, as `pg_read_all_data` permits, does not include these.
    if catalog.has_large_objects && source.value(HAS_HIDDEN_LARGE_OBJECT)? == "t" {
        let text = "the source's user cannot read all large objects; give the URL of their owner";
        return Err(TaskError::Refused(text.to_owned()));
    }
    let (tables, size) = (counted(catalog.tables.len(), "table"), format_size(server.bytes));
    context.report.note(format!("the source is PostgreSQL {major}, with {tables} in {size}"));
    context.report.note("left out: its roles, owners and grants (the app owns everything)".to_owned());
    note_row_security(context, &catalog);
    for (query, warning) in ROLE_WARNINGS {
        let names = source.rows(query)?.concat();
        if !names.is_empty() {
            context.report.note(format!("warning: {warning}: {}", listed(&names)));
        }
    }
    for row in source.rows(EXTENSION_TABLES)? {
        if let [table, condition] = row.as_slice()
            && source.value(&format!("select exists (select from {table} {condition})"))? == "t"
        {
            context
                .report
                .note(format!("left out: the rows that were added to {table}, which belongs to an extension"));
        }
    }
    let locale = PostgresSpec::parse_locale(&server.locale).ok();
    if locale.is_none() || !server.has_libc_order {
        let order = if server.has_libc_order { server.locale.as_str() } else { "ICU" };
        context
            .report
            .note(format!("warning: the source sorts text by {order}, so some queries will return another order"));
    }
    let obstacle = obstacle(context, &mut source, &catalog)?;
    match &obstacle {
        Some(why) => {
            context.report.note(format!("it cannot be followed, so it is copied while the app is stopped: {why}"))
        }
        None => note_long_pause(context, &catalog),
    }
    Ok(Facts {
        can_follow: obstacle.is_none(),
        bytes: server.bytes,
        major: Some(major),
        locale,
        has_postgis: server.extensions.iter().any(|name| name == "postgis"),
        ..Facts::default()
    })
}

/// The reason why the source's log cannot be followed. Providers grant the right in their own ways, so it is tried.
fn obstacle(context: &Context, source: &mut Psql, catalog: &Catalog) -> Result<Option<String>> {
    if let Some((name, _)) = catalog.details.iter().find(|(_, table)| table.has_replica_trigger) {
        return Ok(Some(format!("a trigger on {} would fire a second time", listed([name]))));
    }
    let slot = literal(&format!("{}_check", types::move_in::slot_name(&context.order.operation)));
    // The creation waits for open transactions, but only after all its checks.
    source.run("set statement_timeout = '2s';")?;
    match source.attempt(&format!("select pg_create_logical_replication_slot({slot}, 'test_decoding', true);"))? {
        None => source.run(&format!("select pg_drop_replication_slot({slot});")).map(|()| None),
        Some((code, _)) if code == QUERY_CANCELED => Ok(None),
        Some((_, message)) => Ok(Some(message)),
    }
}

fn note_row_security(context: &Context, catalog: &Catalog) {
    if !catalog.restricting.is_empty() {
        context.report.note(format!(
            "warning: row security restricts the app in {}, so it is forced there; it then also restricts the app's \
             migrations, views and SECURITY DEFINER functions, and makes `slipway pg dump` fail, but not backups",
            listed(&catalog.restricting)
        ));
    }
    let others = Vec::from_iter(catalog.unforced.iter().filter(|name| !catalog.restricting.contains(name)));
    if !others.is_empty() {
        context.report.note(format!(
            "warning: row security will not restrict the app, as their owner, in {}; if it must, run \
             `alter table NAME force row level security` on the source, and start the move again as a user that bypasses it",
            listed(others)
        ));
    }
}

/// Name the data that the log does not describe.
fn note_long_pause(context: &Context, catalog: &Catalog) {
    let note = |names: Vec<&String>, kind: &str, when: &str| {
        if !names.is_empty() {
            let size = format_size(names.iter().map(|name| catalog.details[*name].bytes).sum());
            context
                .report
                .note(format!("{kind} ({size}) are copied again while the app is stopped{when}: {}", listed(names)));
        }
    };
    let (logged, unlogged): (Vec<_>, Vec<_>) = catalog.tables.keys().partition(|name| catalog.details[*name].is_logged);
    let keyless = logged.into_iter().filter(|name| !catalog.tables[*name].has_key());
    note(keyless.collect(), "tables without a key", ", if rows in them are updated or deleted");
    note(unlogged, "unlogged tables", "");
    if catalog.has_large_objects {
        context.report.note("its large objects are copied again while the app is stopped".to_owned());
    }
}
