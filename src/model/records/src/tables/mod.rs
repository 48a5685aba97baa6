//! Access to state: typed records under ordered keys, independent of encoding and storage.
//!
//! `storage` implements these traits on RocksDB. `MemoryTables` implements them on ordered maps,
//! for tests and simulations.

#[cfg(any(test, feature = "testing"))]
mod memory;
pub mod overlay;
mod uses;

use serde::{Serialize, de::DeserializeOwned};
use strum::{IntoStaticStr, VariantArray};
use swell_values::ids::DeploymentId;

#[cfg(any(test, feature = "testing"))]
pub use self::memory::MemoryTables;
pub use self::uses::{Archivable, Uses};

/// A table of state. Each type of record has its own table, which is stored as a column family. The
/// order of the variants is not part of any format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Table {
    /// The record of the cluster as a whole.
    Cluster,
    /// The record of all servers.
    Servers,
    /// Tokens, by id.
    Tokens,
    /// Ids of tokens, by the name of their holder.
    TokensByName,
    /// Ids of the tokens of machines and of people, by expiry.
    TokensByExpiry,
    /// The cluster's certificate authority.
    Authority,
    /// The settings of the identity provider.
    IdentityProvider,
    /// The people who have signed in through the provider, by name.
    People,
    /// Names of people, by issuer and subject.
    PeopleByAccount,
    /// Names of people, by the time of their next renewal.
    PeopleByRenewal,
    /// The confirmed codes of `swell login`.
    ConfirmedLogins,
    /// Secrets, without their values.
    Secrets,
    /// Ciphertexts, by secret and version.
    SealedValues,
    /// Versions of secrets that releases pin.
    ReleaseSecrets,
    Repositories,
    /// Refs of hosted repositories.
    Refs,
    /// Bundles of hosted repositories.
    Bundles,
    Pipelines,
    /// Removed and renamed resources whose cleanup has not finished.
    Cleanups,
    /// Release numbers that removed or renamed pipelines have used, by pipeline name.
    ReleaseNumbers,
    /// Refs with the commits at which pipelines last considered them.
    ConsideredRefs,
    /// Registered forges, by name.
    Forges,
    /// Triggers, by pipeline.
    Triggers,
    /// Pipelines, by forge and repository.
    TriggersByRepository,
    /// Commit statuses that are still to be sent, by pipeline.
    PendingStatuses,
    /// Builds with their attempts.
    Builds,
    /// Newest build of each commit, by pipeline.
    BuildsByCommit,
    /// Newest build for each digest of build inputs.
    BuildsByInputs,
    /// Caches of builds, by pipeline, scope and key.
    Caches,
    /// Caches, the least recently used first.
    CachesByUse,
    /// The record of totals over all caches.
    CacheTotals,
    /// Builds that have not ended, oldest first.
    OpenBuilds,
    Artifacts,
    Images,
    /// Digests of images, by name.
    ImagesByName,
    /// The record of the allowed registries and package hosts.
    Registries,
    HostCertificates,
    /// The record of the ACME authority from which certificates are ordered by default.
    DefaultAuthority,
    Releases,
    Environments,
    /// Members of environments, by chunk of targets.
    EnvironmentMembers,
    /// Targets, by number.
    Targets,
    /// Numbers of targets, by name.
    TargetsByName,
    /// Numbers of targets, by address.
    TargetsByAddress,
    /// Targets that are not drained, by label and chunk of targets.
    TargetsByLabel,
    /// Connected targets, by chunk of targets and server.
    Presence,
    /// Targets that the leader declared lost, by chunk of targets.
    LostTargets,
    /// Targets that a person removed, by name.
    RemovedTargets,
    /// Deployments, by environment and pipeline.
    Deployments,
    /// Environments in which a pipeline has a deployment.
    DeploymentsByPipeline,
    /// Heads of rollouts.
    Rollouts,
    /// Plans of rollouts, without targets.
    RolloutPlans,
    /// Waves and zones of rollouts, by chunk of targets.
    RolloutPlanTargets,
    /// The target sets of rollouts, such as changed and reverted targets, by chunk of targets.
    RolloutTargets,
    /// Verdicts and failures of rollouts.
    RolloutEvidence,
    /// Rollouts that have not ended, by pipeline.
    OpenRollouts,
    /// Last report of each target on each deployment.
    Observations,
    /// Ports that are leased to services, by chunk of targets.
    PortLeases,
    /// Attributes of targets that rollouts depend on, by chunk of targets.
    TargetAttributes,
    /// Targets grouped by their last report on a deployment, by chunk of targets.
    ObservedTargets,
    Runners,
    Gateways,
    /// The record of the machines that await their upgrade.
    OutdatedMachines,
    /// Actors that keep failing, by subject.
    ActorFailures,
    /// Conditions of which people were notified, by id.
    Conditions,
    /// Positions of receivers of notifications in the event log.
    NotificationCursors,
    /// Answers to commands that carried an idempotency key.
    IdempotencyKeys,
    /// The idempotency keys of stored answers, oldest first.
    IdempotencyKeysByTime,
    /// Builds that wait for a runner, the longest waiting first.
    QueuedBuilds,
    /// Builds that wait for a runner, by ref.
    QueuedByRef,
    /// Numbers of open and running builds, by pipeline.
    PipelineLoads,
    /// Live attempts, by runner.
    LiveAttempts,
    /// Resources that live attempts take, by runner.
    RunnerLoads,
    /// Number of records that use each release.
    ReleaseUses,
    /// Number of releases that use each artifact.
    ArtifactUses,
    /// Artifacts that nothing needs, by the time at which they expire.
    ArtifactExpiries,
    /// Records that are to be archived, by the time at which they are due.
    ArchiveEntries,
    /// Segments of the archive.
    ArchiveSegments,
    /// The record of backups and exports of the seal key.
    BackupStatus,
    /// The record of the last restore or recovery.
    Restore,
    /// Builds, by pipeline.
    BuildsByPipeline,
    /// Artifacts, by pipeline.
    ArtifactsByPipeline,
    /// Number of builds in each non-final state.
    BuildCounts,
    /// Rollouts, by pipeline.
    RolloutsByPipeline,
    TaskRuns,
    /// Runs of tasks that have not ended.
    OpenTasks,
    /// The runs, migrations and schedules of each deployment.
    TaskHistories,
    /// Feature flags, by environment and pipeline.
    Flags,
    /// Teams, by name.
    Teams,
    /// The teams of pipelines and repositories.
    Ownerships,
    /// Grants, by grantee.
    Grants,
    /// Grants, by team or pipeline.
    GrantsByScope,
    /// Service accounts, by team.
    ServiceAccounts,
    /// Domains, by environment and pipeline.
    Domains,
    /// The deployments that are in maintenance.
    Maintenance,
    /// What gateways are set to serve, by their names.
    GatewayFrontends,
    /// The services that are called by name, by environment, pipeline and service.
    CallableServices,
    /// Volumes with their snapshots, by pipeline and environment.
    Volumes,
    /// The record of the destination of backups.
    Destination,
    /// Clones, by the pipeline and the environment of their application.
    Clones,
}

impl Table {
    /// All tables, in the order of their definition.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.as_array().expect("same length");

    /// The stable name, as the column family and `doctor` use it.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Part of a key. Keys are ordered part by part: numbers by value, texts by their bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyPart {
    Number(u64),
    /// Text without NUL.
    Text(String),
}

impl From<u64> for KeyPart {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<u32> for KeyPart {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

impl From<&str> for KeyPart {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

/// The key of a record: one to five parts. A shorter key is the prefix of a range.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Key(pub Vec<KeyPart>);

impl Key {
    /// The key without parts, which is a prefix of all keys.
    pub fn all() -> Self {
        Self::default()
    }

    /// Returns this key with `part` appended.
    pub fn then(mut self, part: impl Into<KeyPart>) -> Self {
        self.0.push(part.into());
        self
    }

    /// Returns this key with the pipeline and the environment appended.
    pub fn then_deployment(self, deployment: &DeploymentId) -> Self {
        self.then(deployment.pipeline.as_str()).then(deployment.environment.as_str())
    }
}

/// A key of one part.
pub fn key(part: impl Into<KeyPart>) -> Key {
    Key(vec![part.into()])
}

/// A record that state keeps in a table.
pub trait Record: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    /// The table of these records.
    const TABLE: Table;
    /// Whether [`Record::uses`] can be non-empty.
    const HAS_USES: bool = false;

    /// The key of this record.
    fn key(&self) -> Key;

    /// The releases that the record uses, and the time at which the record ended, if it has.
    fn uses(&self) -> Uses {
        Uses::default()
    }
}

/// Failure to read or write state. The command is rolled back, and the server stops.
#[derive(Debug, thiserror::Error)]
pub enum TablesError {
    /// The store failed.
    #[error("failed to {tried} {table}: {cause}", table = table.name())]
    Failed {
        /// The operation that failed: `read` or `write`.
        tried: &'static str,
        table: Table,
        /// Message of the store.
        cause: String,
    },
    /// The range has more records than one scan returns. A caller that needs all of them uses
    /// [`ReadTables::for_each`].
    #[error("{table} has more than {most} records to scan at once; this is a defect, please report it", table = table.name(), most = SCAN_RECORDS_MAX)]
    TooMany { table: Table },
    /// The client no longer waits for the answer. Only reads for API requests fail in this way,
    /// never reads for commands.
    #[error("the request that this read was for is gone")]
    Abandoned,
}

/// Maximum number of records that one scan returns. A scan with this limit fails if there are more
/// records, instead of leaving some out.
pub const SCAN_RECORDS_MAX: usize = 100_000;

/// Number of records that [`ReadTables::for_each`] reads at a time.
const PAGE_RECORDS: usize = 1000;

/// Range of records, in the order of their keys.
#[derive(Debug, Clone, Default)]
pub struct Scan {
    /// Parts with which the keys begin.
    pub prefix: Key,
    /// The range begins after this key, or before it if the range is read `backwards`.
    pub after: Option<Key>,
    /// Whether the last record comes first.
    pub backwards: bool,
}

impl Scan {
    /// All records of a table.
    pub fn all() -> Self {
        Self::default()
    }

    /// The records whose keys begin with `prefix`.
    pub fn prefix(prefix: Key) -> Self {
        Self { prefix, ..Self::default() }
    }

    /// Starts the range after `key`, such as the last key of the previous page.
    pub fn after(mut self, key: Key) -> Self {
        self.after = Some(key);
        self
    }

    /// Reverses the order, so that the last record comes first.
    pub fn backwards(mut self) -> Self {
        self.backwards = true;
        self
    }
}

/// Read access to state.
pub trait ReadTables {
    /// Returns the record under `key`, if there is one.
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError>;

    /// Returns the first `limit` records. Callers use [`ReadTables::scan`] instead, which never
    /// drops records silently.
    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError>;

    /// Returns the first `limit` records, or all of them with a `limit` of [`SCAN_RECORDS_MAX`].
    ///
    /// # Errors
    /// [`TablesError::TooMany`] if all were requested and there are more than [`SCAN_RECORDS_MAX`].
    fn scan<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        if limit < SCAN_RECORDS_MAX {
            return self.read_first(scan, limit);
        }
        let all = self.read_first(scan, SCAN_RECORDS_MAX + 1)?;
        if all.len() > SCAN_RECORDS_MAX {
            Err(TablesError::TooMany { table: R::TABLE })
        } else {
            Ok(all)
        }
    }

    /// Calls `each` with every record in the range. At most a thousand records are in memory at a
    /// time.
    fn for_each<R: Record>(
        &self,
        mut scan: Scan,
        mut each: impl FnMut(R),
    ) -> Result<(), TablesError> {
        loop {
            let page: Vec<R> = self.read_first(&scan, PAGE_RECORDS)?;
            scan.after = page.get(PAGE_RECORDS - 1).map(Record::key);
            page.into_iter().for_each(&mut each);
            if scan.after.is_none() {
                return Ok(());
            }
        }
    }
}

/// Write access to state. Reads see all earlier writes.
pub trait Tables: ReadTables {
    /// Writes `record`, replacing the one with the same key.
    fn put<R: Record>(&mut self, record: &R) -> Result<(), TablesError>;

    /// Removes the record under `key`, if there is one.
    fn delete<R: Record>(&mut self, key: &Key) -> Result<(), TablesError>;
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_values::ids::BuildId;

    use super::*;
    use crate::build::OpenBuild;

    #[test]
    fn scan_of_more_records_than_it_returns_fails_and_for_each_reads_them_all() {
        let mut tables = MemoryTables::new();
        let put = |tables: &mut MemoryTables, number: u64| {
            tables
                .put(&OpenBuild { build: BuildId(number), pipeline: "shop".parse().unwrap() })
                .unwrap();
        };
        (0..SCAN_RECORDS_MAX as u64).for_each(|number| put(&mut tables, number));

        let all = |tables: &MemoryTables| {
            tables.scan::<OpenBuild>(&Scan::all(), SCAN_RECORDS_MAX).map(|all| all.len())
        };
        assert_eq!(all(&tables).unwrap(), SCAN_RECORDS_MAX);

        put(&mut tables, SCAN_RECORDS_MAX as u64);
        assert!(matches!(all(&tables), Err(TablesError::TooMany { table: Table::OpenBuilds })));
        assert_eq!(tables.scan::<OpenBuild>(&Scan::all(), 3).unwrap().len(), 3);
        let mut count = 0;
        tables.for_each(Scan::all(), |_: OpenBuild| count += 1).unwrap();
        assert_eq!(count, SCAN_RECORDS_MAX + 1);
    }

    #[test]
    fn scan_after_a_key_leaves_that_key_out_in_both_directions() {
        let open = |number| OpenBuild { build: BuildId(number), pipeline: "shop".parse().unwrap() };
        let mut tables = MemoryTables::new();
        (1..=5).for_each(|number| tables.put(&open(number)).unwrap());
        let after = Scan::all().after(key(3_u64));
        assert_eq!(tables.scan::<OpenBuild>(&after, 9).unwrap(), [4, 5].map(open));
        assert_eq!(tables.scan::<OpenBuild>(&after.backwards(), 9).unwrap(), [2, 1].map(open));
    }

    #[test]
    fn for_each_reads_each_record_once_wherever_the_last_page_ends() {
        for count in [0, 1, PAGE_RECORDS - 1, PAGE_RECORDS, PAGE_RECORDS + 1, 2 * PAGE_RECORDS] {
            let mut tables = MemoryTables::new();
            let mut read = Vec::new();
            let builds: Vec<BuildId> = (0..count as u64).map(BuildId).collect();
            builds.iter().for_each(|&build| {
                tables.put(&OpenBuild { build, pipeline: "shop".parse().unwrap() }).unwrap()
            });
            tables.for_each(Scan::all(), |open: OpenBuild| read.push(open.build)).unwrap();
            assert_eq!(read, builds);
        }
    }
}
