//! Prepares a running server for a migration, and reads the schemas and the locks of its databases.
//!
//! The statements run as a superuser, so they must call no function that the application could have
//! defined. Even planning a query on one of its tables does that, for an index with an expression.
//! So only catalogs are queried, and its tables are read with `COPY`, which needs no plan. A row's
//! `xmin` changes whenever the row is written.

use std::time::Duration;

use super::server::{Server, Session, number};
use crate::data::{error::DataError, migration_tools::LISTS_OF_STEPS, schema::Column};
use swell_records::data::Fingerprint;
use swell_values::digest::Digest;

/// The timeout of a session.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The most databases of one server that are compared.
const DATABASES_MAX: usize = 16;
/// The most rows in the lists of applied steps of one database.
const STEPS_MAX: usize = 50_000;
/// The most columns of one database that are compared.
const COLUMNS_MAX: usize = 50_000;
/// Objects with a lower id are part of PostgreSQL itself.
const FIRST_USER_ID: u32 = 16384;
/// The catalogs of the parts of a schema other than tables, indexes and their columns.
const CATALOGS: [&str; 8] = [
    "pg_attrdef",
    "pg_constraint",
    "pg_enum",
    "pg_extension",
    "pg_policy",
    "pg_proc",
    "pg_rewrite",
    "pg_trigger",
];

/// Makes the server notice within a second that a client is gone. Otherwise the statement of a
/// stopped migration would run to its end, and keep its locks until then. Does nothing if someone
/// has chosen a value, and before version 14, which lacks the setting.
pub(super) fn end_abandoned_queries(server: &Server) -> Result<(), DataError> {
    const SETTING: &str = "client_connection_check_interval";
    let [unset] = server.ask(&format!(
        "SELECT count(*) FROM pg_settings WHERE name = '{SETTING}' AND source = 'default'"
    ))?;
    if unset == "1" {
        let [_] =
            server.ask(&format!("ALTER SYSTEM SET {SETTING} = '1s'; SELECT pg_reload_conf()"))?;
    }
    Ok(())
}

/// The fingerprint of all databases of `server`.
pub(super) fn fingerprint(server: &Server) -> Result<Fingerprint, DataError> {
    let mut session = server.session(TIMEOUT)?;
    let mut schemas = String::new();
    let mut applied = String::new();
    for id in databases(&mut session)? {
        enter(&mut session, id)?;
        let [schema] = session.ask(&schema_query())?;
        schemas += &schema;
        applied += &applied_steps(&mut session)?;
    }
    // Only a transaction that writes gets an id.
    let [next_id] = session.ask_last("SELECT pg_snapshot_xmax(pg_current_snapshot())")?;

    let digest = |text: String| (!text.is_empty()).then(|| Digest::of(text.as_bytes()));
    Ok(Fingerprint { schema: digest(schemas), applied: digest(applied), contents: digest(next_id) })
}

/// The columns of all tables and views of `server`, table by table.
pub(super) fn columns(server: &Server) -> Result<Vec<Column>, DataError> {
    // A partition has the columns of its table, and comes and goes with the data.
    let query = format!(
        "SELECT json_build_array(class.oid::int8, class.oid::regclass::text, attnum, attname,
            format_type(atttypid, atttypmod),
            attnotnull AND NOT atthasdef AND attidentity = '')
        FROM pg_class AS class JOIN pg_attribute ON attrelid = class.oid
        WHERE class.oid >= {FIRST_USER_ID} AND relkind IN ('r', 'p', 'v', 'm')
            AND relpersistence <> 't' AND NOT relispartition AND attnum > 0 AND NOT attisdropped
        ORDER BY class.oid, attnum;"
    );
    let mut session = server.session(TIMEOUT)?;
    let mut columns = Vec::new();
    for id in databases(&mut session)? {
        enter(&mut session, id)?;
        session.for_each_line(&query, COLUMNS_MAX, |line| columns.extend(column_of(id, line)))?;
    }
    Ok(columns)
}

fn column_of(database: u32, line: &str) -> Option<Column> {
    let (table_id, table, number, name, kind, is_required): (_, String, _, _, _, _) =
        serde_json::from_str(line).ok()?;
    let table = table.strip_prefix("public.").unwrap_or(&table).to_owned();
    Some(Column {
        database: database.to_string(),
        table,
        table_id,
        number,
        name,
        kind,
        is_required,
    })
}

/// A session that looks at the locks of a server.
pub(crate) struct Locks(Session);

impl Locks {
    pub(super) fn watch(server: &Server) -> Result<Self, DataError> {
        server.session(Duration::MAX).map(Self)
    }

    /// The tables to which nobody can write now, each as its database and its id.
    pub fn held(&mut self) -> Result<Vec<(String, u32)>, DataError> {
        let query = format!(
            "SELECT DISTINCT database, relation FROM pg_locks
            WHERE granted AND locktype = 'relation' AND relation >= {FIRST_USER_ID} AND mode IN
                ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock');"
        );
        let table_of = |line: &str| {
            let (database, table) = line.split_once('|')?;
            Some((database.to_owned(), table.parse().ok()?))
        };
        let mut held = Vec::new();
        self.0.for_each_line(&query, COLUMNS_MAX, |line| held.extend(table_of(line)))?;
        Ok(held)
    }
}

/// The ids of the databases that applications may use.
fn databases(session: &mut Session) -> Result<Vec<u32>, DataError> {
    let [ids] = session.ask(
        "SELECT string_agg(oid::text, ' ' ORDER BY oid) FROM pg_database
        WHERE datallowconn AND NOT datistemplate",
    )?;
    if ids.split_whitespace().count() > DATABASES_MAX {
        return Err(DataError::other("PostgreSQL has too many databases to compare them"));
    }
    ids.split_whitespace().map(number).collect()
}

/// Moves `session` to the database `id`. Its name stays in a variable of `psql`, which quotes it.
/// Fails for a name that `psql` would take for a connection string.
fn enter(session: &mut Session, id: u32) -> Result<(), DataError> {
    let [_] = session.ask(&format!(
        "SELECT datname AS name FROM pg_database WHERE oid = {id} AND datname !~ '[=:]' \\gset
        \\connect :\"name\"
        SET search_path = pg_catalog; SET lock_timeout = '3s'; SELECT 1"
    ))?;
    Ok(())
}

/// Prints a digest of the schema, or an empty line if the database has none.
fn schema_query() -> String {
    let rows_of = |catalog| {
        format!(
            " UNION ALL SELECT concat_ws(' ', oid, xmin) FROM {catalog} WHERE oid >= {FIRST_USER_ID}"
        )
    };
    // `TRUNCATE` writes to a table's own row, so the values of that row count, and not its `xmin`.
    format!(
        "SELECT encode(sha256(textsend(string_agg(line, ',' ORDER BY line))), 'hex') FROM (
            SELECT concat_ws(' ', class.oid, relname, relnamespace, relowner, relacl,
                relrowsecurity, attnum, attribute.xmin) AS line
            FROM pg_class AS class JOIN pg_attribute AS attribute ON attrelid = class.oid
            WHERE class.oid >= {FIRST_USER_ID} AND relpersistence <> 't' AND attnum > 0
            {}
        ) AS lines",
        CATALOGS.map(rows_of).concat()
    )
}

/// The rows of the lists of applied steps, as sorted digests. Empty if the database has no list.
fn applied_steps(session: &mut Session) -> Result<String, DataError> {
    let lists = format!(
        "FROM pg_class WHERE relkind = 'r' AND relpersistence <> 't' AND lower(relname) IN ('{}')",
        LISTS_OF_STEPS.join("', '")
    );
    // Each list begins with a line of its own, so that an empty one counts too.
    let copy = format!(
        "SELECT 'SELECT ' || oid, format('COPY %s TO STDOUT', oid::regclass) {lists} \\gexec"
    );

    let mut rows = Vec::new();
    session.for_each_line(&copy, STEPS_MAX, |line| rows.push(Digest::of(line.as_bytes()).hex()))?;
    rows.sort();
    Ok(rows.iter().map(|row| row.as_str()).collect())
}
