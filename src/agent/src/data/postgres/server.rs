//! Connects to a running PostgreSQL through its own `psql`, as a superuser.
//!
//! No session stays open between two uses, because it would keep the server from shutting down.

use std::{path::Path, str::FromStr, time::Duration};

use super::{cluster::Cluster, lsn::SegmentSize};
use crate::data::{
    beside::{Beside, Program},
    error::DataError,
};
use swell_system::clock::unix_ms;

/// The replication slot that keeps the WAL until the servers have it.
pub(super) const SLOT: &str = "groundswell";
/// The first version that can limit the WAL of a slot.
const VERSION_MIN: u32 = 13;
/// The timeout of a session that asks a few questions.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// For how many seconds a server without a port counts as an entry point's temporary one.
const TEMPORARY_SECS: u64 = 300;
/// Settings that a database or a role may have changed, and that our statements rely on.
const SESSION_OPTIONS: &str = "-c search_path=pg_catalog -c statement_timeout=0 \
    -c synchronous_commit=local -c default_transaction_read_only=off";

/// Why no base backup can be taken, and no WAL be saved.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotUsable {
    #[error("the data holds no PostgreSQL")]
    Absent,
    #[error("the server is not running")]
    Stopped,
    #[error("the server has not finished starting")]
    Starting,
    #[error("{0}")]
    Because(String),
    /// No other method would work either.
    #[error(transparent)]
    Failed(#[from] DataError),
}

impl From<NotUsable> for DataError {
    fn from(why: NotUsable) -> Self {
        match why {
            NotUsable::Failed(error) => error,
            _ => Self::other(format!("failed to connect to PostgreSQL: {why}")),
        }
    }
}

/// A running server that accepts us, and whose WAL can be saved.
pub(crate) struct Server {
    beside: Beside,
    /// The command that opens a session.
    psql: Vec<String>,
    pub(super) cluster: Cluster,
    pub(super) segments: SegmentSize,
}

impl Server {
    /// Connects to the server of `cluster`. `roles` may name superusers besides the first one.
    pub(super) fn connect(
        beside: Beside,
        cluster: Cluster,
        roles: impl IntoIterator<Item = String>,
    ) -> Result<Self, NotUsable> {
        check_files(&cluster)?;
        let address = address_of(&cluster)?;
        let mut candidates = Vec::from_iter(cluster.first_superuser());
        for role in roles.into_iter().chain(["postgres".to_owned()]) {
            if !candidates.contains(&role) {
                candidates.push(role);
            }
        }

        let mut first_failure = None;
        // A session in `template1` makes `CREATE DATABASE` fail, so that one comes last.
        for database in ["postgres", "template1"] {
            for role in &candidates {
                let psql = psql_command(&cluster, &address, role, database);
                match Facts::ask(&beside, &psql) {
                    Ok(facts) => {
                        let segments = facts.check(&cluster).map_err(NotUsable::Because)?;
                        return Ok(Self { beside, psql, cluster, segments });
                    }
                    Err(error) => first_failure = first_failure.or(Some(error.why)),
                }
            }
        }
        Err(NotUsable::Because(format!(
            "it accepts no superuser on its local socket; allow one in pg_hba.conf ({})",
            first_failure.unwrap_or_default()
        )))
    }

    /// Opens a session that must end within `timeout`.
    pub(super) fn session(&self, timeout: Duration) -> Result<Session, DataError> {
        Session::open(&self.beside, &self.psql, timeout)
    }

    /// Like [`Session::ask`], in a session of its own.
    pub(super) fn ask<const N: usize>(&self, sql: &str) -> Result<[String; N], DataError> {
        self.session(QUERY_TIMEOUT)?.ask_last(sql)
    }
}

/// One connection. The first error ends it.
pub(super) struct Session(Program);

impl Session {
    fn open(beside: &Beside, psql: &[String], timeout: Duration) -> Result<Self, DataError> {
        beside.start("psql", psql, timeout).map(Self)
    }

    /// Runs `sql`, which must print exactly one row, and returns the `N` values of that row.
    pub fn ask<const N: usize>(&mut self, sql: &str) -> Result<[String; N], DataError> {
        self.0.feed(format!("{sql};\n").as_bytes())?;
        let values: Vec<_> = self.0.line()?.split('|').map(str::to_owned).collect();
        values.try_into().map_err(|_| unexpected())
    }

    /// Runs `script`, and visits the lines that it prints. Fails if there are more than `most`.
    pub fn for_each_line(
        &mut self,
        script: &str,
        most: usize,
        mut visit: impl FnMut(&str),
    ) -> Result<(), DataError> {
        // `COPY` escapes backslashes, so no row looks like this.
        const END: &str = r"\end";
        self.0.feed(format!("{script}\n\\echo '\\{END}'\n").as_bytes())?;
        for _ in 0..=most {
            match self.0.line()?.as_str() {
                END => return Ok(()),
                line => visit(line),
            }
        }
        Err(DataError::other("psql printed too many rows"))
    }

    /// Like [`Self::ask`], and then disconnects, so that the server logs no broken connection.
    pub fn ask_last<const N: usize>(mut self, sql: &str) -> Result<[String; N], DataError> {
        let values = self.ask(sql)?;
        self.0.finish()?;
        Ok(values)
    }
}

/// The error for an answer that a real PostgreSQL would not give.
pub(super) fn unexpected() -> DataError {
    DataError::other("psql gave an answer that is not PostgreSQL's")
}

/// Parses a number in an answer.
pub(super) fn number<T: FromStr>(text: &str) -> Result<T, DataError> {
    text.parse().map_err(|_| unexpected())
}

/// Fails if the WAL or a tablespace of `cluster` is in no directory of the volume.
pub(super) fn check_links(
    cluster: &Cluster,
    is_in_volume: impl Fn(&Path) -> bool,
) -> Result<(), DataError> {
    match cluster.links().into_iter().find(|(_, target)| !is_in_volume(target)) {
        None => Ok(()),
        Some((link, target)) => Err(DataError::other(format!(
            "PostgreSQL's {link:?} leads to {target:?}, which is outside the service's `data`, so \
             no snapshot would be whole; move it into `data`, or set `backup.command`"
        ))),
    }
}

fn check_files(cluster: &Cluster) -> Result<(), NotUsable> {
    if cluster.version < VERSION_MIN {
        let version = cluster.version;
        let why = format!("it has version {version}; upgrade it to {VERSION_MIN} or later");
        return Err(NotUsable::Because(why));
    }
    if let Some((link, _)) = cluster.links().first() {
        let why = format!("{link:?} is a link; keep the WAL and all tables in one directory");
        return Err(NotUsable::Because(why));
    }
    Ok(())
}

/// The host and the port of the server, as part of a connection string.
fn address_of(cluster: &Cluster) -> Result<String, NotUsable> {
    let text = cluster.text("postmaster.pid").map_err(|_| NotUsable::Stopped)?;
    let lines: Vec<_> = text.lines().map(str::trim).collect();
    let [_, _, started, port, socket, listens, _, "ready" | "standby", ..] = lines[..] else {
        return Err(NotUsable::Starting);
    };

    // The official images create the database with a server that has no port, and then stop it.
    let has_no_port = cluster.start_command().settings.iter().any(|it| it == "listen_addresses=");
    let age = (unix_ms() / 1000).saturating_sub(started.parse().unwrap_or_default());
    if has_no_port && age < TEMPORARY_SECS {
        return Err(NotUsable::Starting);
    }

    let host = match (socket, listens) {
        ("", "*" | "0.0.0.0") => "127.0.0.1".to_owned(),
        ("", _) => listens.to_owned(),
        _ if socket.starts_with('@') => socket.to_owned(),
        _ => cluster.path.join(socket).display().to_string(),
    };
    Ok(format!("host={} hostaddr='' port={}", quoted(&host), quoted(port)))
}

fn psql_command(cluster: &Cluster, address: &str, role: &str, database: &str) -> Vec<String> {
    let connection = format!(
        "{address} user={} dbname={database} application_name={SLOT} connect_timeout=10 \
         options='{SESSION_OPTIONS}'",
        quoted(role)
    );
    // No start-up file, no messages, bare values, no prompt for a password.
    let words = ["psql", "-XqAtw", "-v", "ON_ERROR_STOP=1", "-d", &connection];
    cluster.command(&cluster.path, words.map(str::to_owned))
}

/// Quotes a value of a connection string.
fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', r"\\").replace('\'', r"\'"))
}

/// What decides whether the WAL of a server can be saved.
struct Facts {
    identifier: i64,
    is_standby: bool,
    has_full_wal: bool,
    has_room_for_slot: bool,
    forces_no_limit: bool,
    segment_bytes: u64,
}

impl Facts {
    /// Fails unless `psql` connects as a superuser.
    fn ask(beside: &Beside, psql: &[String]) -> Result<Self, DataError> {
        let sql = format!(
            "SELECT current_setting('is_superuser'), system_identifier, pg_is_in_recovery(),
                current_setting('wal_level') <> 'minimal',
                (SELECT count(*) FROM pg_replication_slots WHERE slot_name <> '{SLOT}')
                    < current_setting('max_replication_slots')::int,
                (SELECT setting = '-1' AND source = 'command line' FROM pg_settings
                    WHERE name = 'max_slot_wal_keep_size'),
                pg_size_bytes(current_setting('wal_segment_size'))
            FROM pg_control_system()"
        );
        let [superuser, identifier, standby, full_wal, room, no_limit, segment_bytes] =
            Session::open(beside, psql, QUERY_TIMEOUT)?.ask_last(&sql)?;
        if superuser != "on" {
            return Err(DataError::other("the role is not a superuser"));
        }
        Ok(Self {
            identifier: number(&identifier)?,
            is_standby: standby == "t",
            has_full_wal: full_wal == "t",
            has_room_for_slot: room == "t",
            forces_no_limit: no_limit == "t",
            segment_bytes: number(&segment_bytes)?,
        })
    }

    /// Returns the size of the segments, or why the WAL cannot be saved.
    fn check(&self, cluster: &Cluster) -> Result<SegmentSize, String> {
        let why = if cluster.identifier() != Some(self.identifier) {
            "the server that answers uses another data directory"
        } else if self.is_standby {
            "the server is a standby; back up its primary"
        } else if !self.has_full_wal {
            "its `wal_level` is `minimal`; set it to `replica`"
        } else if !self.has_room_for_slot {
            "it has no free replication slot; raise `max_replication_slots`"
        } else if self.forces_no_limit {
            "its command sets `max_slot_wal_keep_size` to -1, which could fill the disk; omit it"
        } else {
            return SegmentSize::new(self.segment_bytes).ok_or_else(|| {
                format!("its WAL files are larger than {} MiB", SegmentSize::BYTES_MAX >> 20)
            });
        };
        Err(why.to_owned())
    }
}
