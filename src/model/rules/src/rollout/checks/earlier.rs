//! What the judge takes from a rollout's earlier verdicts. They are in the state, so a new leader
//! knows the same.

use swell_analysis::{Carried, Concern, Context, Count, Severity};
use swell_records::{
    rollout::{Evidence, RolloutEvidence, Verdict, VerdictRecord},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::{RolloutId, ServiceName};
use swell_wire::routing::{measurement::AssetCounts, traffic::TrialAssets};

/// The verdicts of a rollout so far, oldest first.
pub fn verdicts_of<T: ReadTables>(
    tables: &T,
    rollout: RolloutId,
) -> Result<Vec<VerdictRecord>, TablesError> {
    let evidence: Option<RolloutEvidence> = tables.get(&key(rollout.0))?;
    Ok(evidence.map(|evidence| evidence.verdicts).unwrap_or_default())
}

/// The judge's context for one service at the gateways of one region.
pub(super) fn context(
    verdicts: &[VerdictRecord],
    service: &ServiceName,
    region: Option<&String>,
    assets: TrialAssets,
) -> Context {
    Context {
        carried: carried(verdicts, service, region).unwrap_or_default(),
        accepted: accepted(verdicts, service),
        new_assets: lacking(assets.new),
        old_assets: lacking(assets.old),
        missing_assets: assets.new.missing,
    }
}

/// The counts of the latest bake. After a bake that stopped the rollout, counting starts again,
/// because a person may have removed the cause.
fn carried(
    verdicts: &[VerdictRecord],
    service: &ServiceName,
    region: Option<&String>,
) -> Option<Carried> {
    for record in verdicts.iter().rev() {
        let Evidence::Traffic(traffic) = &record.evidence else { continue };
        if matches!(record.verdict, Verdict::Suspect | Verdict::Fail) {
            return None;
        }
        let mut groups = traffic.carried.iter();
        let group =
            groups.find(|group| group.service == *service && group.region.as_ref() == region)?;
        return Some(group.counts.clone());
    }
    None
}

/// The concerns that paused a step which a person then promoted.
fn accepted(verdicts: &[VerdictRecord], service: &ServiceName) -> Vec<Concern> {
    let is_promoted = |paused: &VerdictRecord| {
        verdicts.iter().any(|other| {
            other.verdict == Verdict::Overridden
                && other.wave == paused.wave
                && other.step == paused.step
        })
    };

    let mut concerns = Vec::new();
    for record in verdicts {
        if let Evidence::Traffic(traffic) = &record.evidence
            && record.verdict == Verdict::Suspect
            && traffic.service == *service
            && is_promoted(record)
        {
            concerns.extend_from_slice(&traffic.details.concerns);
        }
    }
    concerns.retain(|concern| concern.severity != Severity::Warn);
    concerns
}

fn lacking(assets: AssetCounts) -> Count {
    let lacked = assets.fallbacks.saturating_add(assets.missing);
    Count::new(lacked, lacked.saturating_add(assets.served))
}
