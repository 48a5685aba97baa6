//! Runs a migration in a clone while the old release answers requests, and sees what it does to the
//! data and to those requests. Blocking.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use super::{
    copy::{Copied, vain_attempts_of},
    replay,
};
use crate::data::{
    error::DataError,
    inspection,
    postgres::{self, Locks},
    schema::{Column, breaking_changes},
    stand_in::StandIn,
};
use swell_records::{
    clone::{Lock, SchemaChange},
    data::Fingerprint,
    task::{Effect, TaskExit},
};
use swell_system::crash;
use swell_values::units::Millis;
use swell_wire::clone::{Candidate, RecordedRequest};

const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A shorter lock or delay is not worth a word, and may be noise.
const LOCK_MIN: Duration = Duration::from_secs(1);

/// How the migration's command has ended.
pub(super) struct Run {
    pub exit: TaskExit,
    pub took: Duration,
    pub output: Vec<u8>,
    pub has_tried_outside: bool,
}

/// The schemas in the volumes that a migration may change.
pub(super) struct Schemas {
    /// None for a volume that could not be read.
    fingerprints: Vec<Option<Fingerprint>>,
    /// None if one could not be read.
    columns: Option<Vec<Column>>,
}

impl Schemas {
    pub fn read(copied: &Copied) -> Self {
        let sites = || copied.volumes.iter().filter(|it| it.holds_schema).map(|it| &it.site);
        let columns: Result<Vec<_>, _> = sites().map(inspection::columns).collect();
        Self {
            fingerprints: sites().map(|site| inspection::fingerprint(site).ok()).collect(),
            columns: columns.ok().map(|of_each| of_each.concat()),
        }
    }

    /// What has happened to the data until `after` was read. A tool lists each step that it applies
    /// in a table. Without such a list, only data that nobody has written to is unchanged.
    pub fn effect_until(&self, after: &Self) -> Effect {
        let pairs = self.fingerprints.iter().zip(&after.fingerprints);
        let pairs: Option<Vec<_>> = pairs.map(|(old, new)| old.zip(*new)).collect();
        let Some(mut pairs) = pairs else { return Effect::Unknown };
        if pairs.iter().any(|(old, new)| old.is_migrated_in(new)) {
            return Effect::Changed;
        }
        pairs.retain(|(old, _)| old.schema.is_some());
        let is_spared =
            |(old, new): &(Fingerprint, _)| old.applied.is_some() || old.is_untouched_in(new);
        if !pairs.is_empty() && pairs.iter().all(is_spared) {
            Effect::Unchanged
        } else {
            Effect::Unknown
        }
    }

    pub fn changes_until(&self, after: &Self) -> Vec<SchemaChange> {
        let both = self.columns.as_ref().zip(after.columns.as_ref());
        both.map(|(old, new)| breaking_changes(old, new)).unwrap_or_default()
    }

    /// The name of a table that existed before the migration.
    fn table_named(&self, (database, id): &(String, u32)) -> Option<String> {
        let mut columns = self.columns.iter().flatten();
        let column = columns.find(|it| it.database == *database && it.table_id == *id)?;
        Some(column.table.clone())
    }
}

/// Runs the migration of `candidate`. `lock` gets the longest time for which it has made others
/// wait, even if the clone ends before the migration does.
pub(super) fn run(
    copied: &Copied,
    candidate: &Candidate,
    before: &Schemas,
    (services, requests): (&[StandIn], &[RecordedRequest]),
    lock: &mut Option<Lock>,
) -> Result<Run, DataError> {
    let release = &candidate.migration;
    let name = release.services.keys().next().ok_or_else(|| DataError::other("no migration"))?;
    let mut migration = copied.prepare(release, name, &copied.fetch(release)?)?;
    migration.spec.time_limit = Some(candidate.timeout);
    let mut watch = LockWatch::begin(copied, before);

    let is_running = AtomicBool::new(true);
    let (run, delay) = std::thread::scope(|scope| {
        let users = scope.spawn(|| longest_delay(services, requests, &|| is_running.load(Relaxed)));
        let run = wait_for(&mut migration, &mut watch);
        is_running.store(false, Relaxed);
        (run, users.join().unwrap_or_default())
    });

    let (held, table) = watch.longest;
    let time = held.max(delay);
    *lock = (time >= LOCK_MIN).then_some(Lock { time: Millis(time.as_millis() as u64), table });
    run
}

fn wait_for(migration: &mut StandIn, watch: &mut LockWatch<'_>) -> Result<Run, DataError> {
    let vain_attempts = vain_attempts_of(migration);
    let began = Instant::now();
    migration.start()?;
    crash::point("agent::clone_migrating");
    loop {
        watch.look();
        if let Some(exit) = migration.exit()? {
            let has_tried_outside = vain_attempts_of(migration) > vain_attempts;
            let output = migration.output();
            return Ok(Run { exit, took: began.elapsed(), output, has_tried_outside });
        }
        migration.host.pause(LOOK_EVERY)?;
    }
}

/// Sends `requests` in turn while `is_running`, and returns the longest time that one has waited.
fn longest_delay(
    services: &[StandIn],
    requests: &[RecordedRequest],
    is_running: &(dyn Fn() -> bool + Sync),
) -> Duration {
    let mut longest = Duration::ZERO;
    for request in requests.iter().cycle().take_while(|_| is_running()) {
        let began = Instant::now();
        if let Some(service) = replay::addressee(services, request) {
            replay::send(service, request, is_running);
        }
        longest = longest.max(began.elapsed());
        std::thread::sleep(LOOK_EVERY);
    }
    longest
}

/// Measures the locks in PostgreSQL that block writes. Replayed requests only read, and may not
/// reach the locked table at all.
struct LockWatch<'s> {
    before: &'s Schemas,
    sessions: Vec<Locks>,
    /// Since when each table has been locked.
    held: BTreeMap<(String, u32), Instant>,
    longest: (Duration, Option<String>),
}

impl<'s> LockWatch<'s> {
    fn begin(copied: &Copied, before: &'s Schemas) -> Self {
        let volumes = copied.volumes.iter().filter(|it| it.holds_schema);
        let sessions = volumes.filter_map(|it| postgres::watch_locks(&it.site).ok()?).collect();
        Self { before, sessions, held: BTreeMap::new(), longest: (Duration::ZERO, None) }
    }

    fn look(&mut self) {
        let tables = self.sessions.iter_mut().flat_map(|it| it.held().unwrap_or_default());
        let since = |table| self.held.get(&table).copied().unwrap_or_else(Instant::now);
        self.held = tables.map(|table| (table.clone(), since(table))).collect();
        for (table, since) in &self.held {
            if since.elapsed() > self.longest.0
                && let Some(name) = self.before.table_named(table)
            {
                self.longest = (since.elapsed(), Some(name));
            }
        }
    }
}
