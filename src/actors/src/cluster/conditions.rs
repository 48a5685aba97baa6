//! Observes what is not in the state, and records the conditions that last.
//! `rules::monitoring::condition` makes every decision.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use roaring::RoaringBitmap;
use tokio::time::timeout;

use crate::{
    reconcile::{
        leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
    },
    supervision::awake_clock,
};
use swell_records::{
    condition::RecordedCondition,
    repository::{Bundle, Repository},
    tables::{ReadTables as _, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_rules::monitoring::condition::{
    ConditionTracker, LeaderObservations, find_in_state, find_observed,
};
use swell_values::{ids::RepositoryName, subject::Subject, units::Millis};

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The pause between two checks as a multiple of the time that one takes, so that a large cluster
/// spends a twentieth of one processor on them.
const PAUSE_FACTOR: u32 = 19;

/// Interval between two searches for missing bundles, and the time that one check spends on it.
const BUNDLES_EVERY: Duration = Duration::from_secs(3600);
const BUNDLES_WITHIN: Duration = Duration::from_millis(500);

/// Timeout for finding one bundle.
const BUNDLE_WITHIN: Duration = Duration::from_secs(3);

/// Compares the conditions that hold with those that are recorded.
#[derive(Default)]
pub(crate) struct ConditionsTask {
    tracker: ConditionTracker,
    full_disks: RoaringBitmap,
    bundles: BundleSearch,
}

impl ConditionsTask {
    async fn observe(
        &mut self,
        context: &LeaderContext,
    ) -> Result<LeaderObservations, TablesError> {
        // A target that disconnects keeps its full disk until its agent says otherwise.
        let reported = context.sessions.full_disks().await;
        self.full_disks -= context.projections().presence.connected();
        self.full_disks |= reported;

        self.bundles.advance(context).await?;
        let expiring_files = context.sessions.expiring_files().await;
        let survey = context.node.survey().await?;
        Ok(LeaderObservations {
            survey,
            full_disks: self.full_disks.clone(),
            is_snapshot_damaged: context.node.is_snapshot_damaged(),
            missing_bundles: self.bundles.missing.values().cloned().collect(),
            expiring_files,
        })
    }
}

impl PeriodicTask for ConditionsTask {
    const NAME: &'static str = "conditions";
    const FIRST_AFTER: Duration = CHECK_EVERY;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let observed = self.observe(context).await?;

        let began = Instant::now();
        let view = context.node.view();
        let now = context.node.now();
        let mut findings = find_in_state(&view, now)?;
        findings.extend(find_observed(&view, &observed)?);
        let found = findings.into_iter().map(|one| (context.describe)(one, now)).collect();
        let pause = CHECK_EVERY.max(began.elapsed() * PAUSE_FACTOR);

        let awake = Millis(awake_clock::for_policies().as_millis() as u64);
        let recorded = RecordedCondition::all(&view)?;
        if let Some(action) = self.tracker.step(&recorded, found, awake) {
            context.propose(Self::NAME, action).await?;
        }
        Ok(pause)
    }
}

/// Looks for bundles of hosted repositories that no server has, a few at a time.
#[derive(Default)]
struct BundleSearch {
    began: Option<Instant>,
    /// The repositories that remain in this round. The last one is next.
    repositories: Vec<RepositoryName>,
    /// The bundles that remain of the current repository.
    bundles: Vec<Bundle>,
    missing: BTreeMap<RepositoryName, Bundle>,
}

impl BundleSearch {
    async fn advance(&mut self, context: &LeaderContext) -> Result<(), TablesError> {
        let is_due = self.began.is_none_or(|began| began.elapsed() >= BUNDLES_EVERY);
        if is_due && self.repositories.is_empty() {
            self.begin_round(context)?;
        }

        let began = Instant::now();
        while began.elapsed() < BUNDLES_WITHIN {
            if let Some(bundle) = self.bundles.pop() {
                self.check(context, bundle).await;
                continue;
            }
            let Some(name) = self.repositories.pop() else { break };
            let own = Scan::prefix(key(name.as_str()));
            self.bundles = context.node.view().scan(&own, SCAN_RECORDS_MAX)?;
        }
        Ok(())
    }

    /// The repositories that a former leader found damaged come first, before their conditions end.
    fn begin_round(&mut self, context: &LeaderContext) -> Result<(), TablesError> {
        let view = context.node.view();
        view.for_each(Scan::all(), |one: Repository| self.repositories.push(one.name))?;
        self.missing.retain(|name, _| self.repositories.contains(name));

        for record in RecordedCondition::all(&view)? {
            if let Subject::Repository(name) = record.condition.subject {
                self.repositories.push(name);
            }
        }
        self.began = Some(Instant::now());
        Ok(())
    }

    /// A store that does not answer proves nothing, and changes nothing here.
    async fn check(&mut self, context: &LeaderContext, bundle: Bundle) {
        let Ok(Ok(stored)) = timeout(BUNDLE_WITHIN, context.content.stat(bundle.digest)).await
        else {
            return;
        };
        if stored.is_some() {
            self.missing.retain(|_, missing| missing.digest != bundle.digest);
        } else {
            self.missing.insert(bundle.repository.clone(), bundle);
        }
    }
}
