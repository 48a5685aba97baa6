//! Reads which targets belong to an environment, are connected, or are lost.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::ids::EnvironmentName;
use utoipa::ToSchema;

use super::{
    EnvironmentMembers, LostTargets, Presence, Target, TargetByName,
    chunk::{ChunkRecord as _, chunk_numbers, chunk_of, read_set, set_contains},
};
use crate::{
    tables::{Key, ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
    token::Grant,
};

/// Whether the agent of a target is connected, and if not, whether rollouts still wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum TargetState {
    Connected,
    /// The agent is disconnected, but not for long enough to be declared lost. Rollouts wait for
    /// the target.
    Disconnected,
    /// The leader declared the target lost, [`TARGET_GRACE`](crate::fleet::TARGET_GRACE) after its
    /// agent disconnected.
    Lost,
}

impl TargetState {
    /// The state of `target`, given the record `lost` of its chunk. A connected target counts as
    /// connected even if it was declared lost.
    pub fn of(target: u32, connected: &RoaringBitmap, lost: Option<&LostTargets>) -> Self {
        if connected.contains(target) {
            TargetState::Connected
        } else if lost.is_some_and(|lost| lost.targets.contains(target)) {
            TargetState::Lost
        } else {
            TargetState::Disconnected
        }
    }

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Reads the state of one target.
pub fn target_state<T: ReadTables>(tables: &T, target: u32) -> Result<TargetState, TablesError> {
    let lost: Option<LostTargets> = tables.get(&key(chunk_of(target)))?;
    Ok(TargetState::of(target, &connected_of(tables, &[target].into())?, lost.as_ref()))
}

/// The targets of `environment`.
pub fn members<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
) -> Result<RoaringBitmap, TablesError> {
    read_set::<EnvironmentMembers, T>(tables, key(environment.as_str()))
}

/// The targets of `environment` that `chunks` cover.
pub fn members_in_chunks<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    chunks: &BTreeSet<u32>,
) -> Result<RoaringBitmap, TablesError> {
    let mut members = RoaringBitmap::new();
    for chunk in chunks {
        if let Some(record) =
            tables.get::<EnvironmentMembers>(&EnvironmentMembers::chunk_key(environment, *chunk))?
        {
            members |= record.targets.bitmap(*chunk);
        }
    }
    Ok(members)
}

/// Whether `target` belongs to `environment`.
pub fn is_member<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    target: u32,
) -> Result<bool, TablesError> {
    set_contains::<EnvironmentMembers, T>(tables, environment, target)
}

/// The targets whose agents are connected to any server.
pub fn connected<T: ReadTables>(tables: &T) -> Result<RoaringBitmap, TablesError> {
    read_set::<Presence, T>(tables, Key::all())
}

/// The targets whose agents are connected to `server`.
pub fn connected_to<T: ReadTables>(tables: &T, server: u64) -> Result<RoaringBitmap, TablesError> {
    let mut connected = RoaringBitmap::new();
    tables.for_each(Scan::all(), |presence: Presence| {
        if presence.server == server {
            connected |= presence.connected.bitmap(presence.chunk);
        }
    })?;
    Ok(connected)
}

/// The servers to which the agent of `target` is connected. For a while after the agent has
/// switched servers, the list includes the former server.
pub fn servers_of<T: ReadTables>(tables: &T, target: u32) -> Result<Vec<u64>, TablesError> {
    let of_chunk =
        tables.scan::<Presence>(&Scan::prefix(key(chunk_of(target))), SCAN_RECORDS_MAX)?;
    Ok(of_chunk
        .iter()
        .filter(|presence| presence.connected.contains(target))
        .map(|presence| presence.server)
        .collect())
}

/// Those of `targets` whose agents are connected to any server. Reads only the chunks that cover
/// `targets`.
pub fn connected_of<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let mut connected = RoaringBitmap::new();
    for chunk in chunk_numbers(targets) {
        for presence in tables.scan::<Presence>(&Scan::prefix(key(chunk)), SCAN_RECORDS_MAX)? {
            connected |= presence.connected.bitmap(chunk);
        }
    }
    Ok(connected & targets)
}

/// The lost targets among `targets`. Reads only their chunks.
pub fn lost_of<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let mut lost = RoaringBitmap::new();
    for chunk in chunk_numbers(targets) {
        if let Some(record) = tables.get::<LostTargets>(&key(chunk))? {
            lost |= record.targets.bitmap(chunk);
        }
    }
    Ok(lost & targets)
}

/// The targets that the leader declared lost and that have not connected since. This reads a
/// timestamp for every lost target of the fleet, so use [`lost_of`] for a single environment.
pub fn lost<T: ReadTables>(tables: &T) -> Result<RoaringBitmap, TablesError> {
    read_set::<LostTargets, T>(tables, Key::all())
}

/// The index of the target on whose behalf the holder of `grant` may fetch.
///
/// The grant's labels must match too, because the name alone is not enough. Any joining machine can
/// take the name of a target whose token was revoked. If that machine never opens a session, it
/// never reports the labels that would remove the target from its environments.
pub fn target_of<T: ReadTables>(tables: &T, grant: &Grant) -> Result<Option<u32>, TablesError> {
    let Some(granted) = &grant.target else { return Ok(None) };
    let Some(TargetByName { index, .. }) = tables.get(&key(grant.name.as_str()))? else {
        return Ok(None);
    };
    let target: Option<Target> = tables.get(&key(index))?;
    Ok(target.is_some_and(|target| target.claimed_info().labels == granted.labels).then_some(index))
}
