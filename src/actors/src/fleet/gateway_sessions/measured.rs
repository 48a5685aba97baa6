//! The latest measurements of the gateways connected to this server. Each report replaces the
//! previous one, and is used only while it is fresh. Times come from `awake_clock`.

use std::{collections::BTreeMap, time::Duration};

use swell_values::{
    ids::{GatewayId, PipelineName},
    service::ServiceKey,
};
use swell_wire::routing::{
    messages::{ExpiringFile, GatewayHello},
    traffic::{RecentTotals, RecentTraffic, TrialKey, TrialReport, TrialTraffic},
};

/// Age at which a report on a trial no longer counts. Gateways send one each second.
const TRIAL_FRESH_FOR: Duration = Duration::from_secs(3);

/// Age at which a gateway's totals for the last minute no longer count. A gateway stops sending
/// totals after a minute without requests.
const RECENT_FRESH_FOR: Duration = Duration::from_secs(6);

/// The most reports that are kept for one gateway. Further ones are dropped.
const TRIALS_MAX: usize = 2048;
const RECENT_MAX: usize = 32_768;

/// The most releases of one service whose totals are kept for one gateway.
const RELEASES_MAX: usize = 8;

/// The most characters that are kept of the path of a certificate file.
const PATH_CHARS_MAX: usize = 256;

/// The measurements of all sessions, by their numbers.
#[derive(Debug, Default)]
pub struct Measured(BTreeMap<u64, OfGateway>);

/// Reports with the times at which they arrived.
#[derive(Debug)]
struct OfGateway {
    id: GatewayId,
    name: String,
    region: String,
    trials: BTreeMap<ServiceKey, (Duration, TrialReport)>,
    recent: BTreeMap<(ServiceKey, usize), (Duration, RecentTraffic)>,
    expiring: Option<(Duration, ExpiringFile)>,
}

impl Measured {
    /// Begins to keep the reports of a session.
    pub fn open(&mut self, session: u64, hello: &GatewayHello) {
        let id = hello.gateway.clone();
        let name = hello.name.clone();
        let region = hello.region.clone();
        self.0.insert(
            session,
            OfGateway {
                id,
                name,
                region,
                trials: BTreeMap::new(),
                recent: BTreeMap::new(),
                expiring: None,
            },
        );
    }

    /// Forgets the reports of a session. The gateway repeats them in its next one.
    pub fn close(&mut self, session: u64) {
        self.0.remove(&session);
    }

    /// Records reports on trials that arrived at `now`.
    pub fn record_trials(&mut self, session: u64, reports: Vec<TrialReport>, now: Duration) {
        let Some(OfGateway { trials, region, .. }) = self.0.get_mut(&session) else { return };
        let reports = reports
            .into_iter()
            .filter(|report| report.region.as_ref().is_none_or(|named| named == region));
        drop_stale(trials, now, TRIAL_FRESH_FOR);
        for report in reports {
            if trials.len() < TRIALS_MAX || trials.contains_key(&report.service) {
                trials.insert(report.service.clone(), (now, report));
            }
        }
    }

    /// Records totals for the last minute that arrived at `now`.
    pub fn record_recent(&mut self, session: u64, totals: Vec<RecentTraffic>, now: Duration) {
        let Some(OfGateway { recent, .. }) = self.0.get_mut(&session) else { return };
        drop_stale(recent, now, RECENT_FRESH_FOR);
        for totals in totals {
            let mut slots = (0..RELEASES_MAX).map(|slot| (totals.service.clone(), slot));
            let own = slots.clone().find(|slot| {
                recent.get(slot).is_some_and(|(_, kept)| kept.release == totals.release)
            });
            if let Some(slot) = own.or_else(|| {
                slots.find(|slot| recent.len() < RECENT_MAX && !recent.contains_key(slot))
            }) {
                recent.insert(slot, (now, totals));
            }
        }
    }

    /// Records a report on an expiring certificate file that arrived at `now`.
    pub fn record_expiring(&mut self, session: u64, file: ExpiringFile, now: Duration) {
        let Some(gateway) = self.0.get_mut(&session) else { return };
        let path = file.path.chars().filter(|c| !c.is_control()).take(PATH_CHARS_MAX).collect();
        gateway.expiring = Some((now, ExpiringFile { path, not_after: file.not_after }));
    }

    /// The fresh reports on expiring certificate files, by the names of their gateways.
    pub fn expiring_files(&self, now: Duration) -> BTreeMap<String, ExpiringFile> {
        let mut files = BTreeMap::new();
        for gateway in self.0.values() {
            if let Some((at, file)) = &gateway.expiring
                && now.saturating_sub(*at) < RECENT_FRESH_FOR
            {
                files.insert(gateway.name.clone(), file.clone());
            }
        }
        files
    }

    /// Adds up the fresh reports on the round `key`.
    pub fn trial(&self, key: &TrialKey, now: Duration) -> TrialTraffic {
        let mut traffic = TrialTraffic::default();
        for gateway in self.0.values() {
            for trial in fresh(&gateway.trials, now, TRIAL_FRESH_FOR) {
                traffic.add(key, &gateway.id, &gateway.name, trial);
            }
        }
        traffic
    }

    /// Adds up the fresh totals of `pipeline`, or of all pipelines.
    pub fn recent(&self, pipeline: Option<&PipelineName>, now: Duration) -> RecentTotals {
        let mut sum = RecentTotals::default();
        let all = self.0.values().flat_map(|gateway| fresh(&gateway.recent, now, RECENT_FRESH_FOR));
        for recent in
            all.filter(|recent| pipeline.is_none_or(|name| recent.service.pipeline == *name))
        {
            sum.add(recent);
        }
        sum
    }
}

fn fresh<K, R>(
    kept: &BTreeMap<K, (Duration, R)>,
    now: Duration,
    fresh_for: Duration,
) -> impl Iterator<Item = &R> {
    kept.values()
        .filter(move |(at, _)| now.saturating_sub(*at) < fresh_for)
        .map(|(_, report)| report)
}

fn drop_stale<K: Ord, R>(
    kept: &mut BTreeMap<K, (Duration, R)>,
    now: Duration,
    fresh_for: Duration,
) {
    kept.retain(|_, (at, _)| now.saturating_sub(*at) < fresh_for);
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_values::{ids::RolloutId, testing::name, units::Timestamp};

    use super::*;

    fn key() -> TrialKey {
        TrialKey {
            pipeline: name("shop"),
            environment: name("production"),
            rollout: RolloutId(7),
            round: 2,
        }
    }

    fn report(service: &str, round: u32) -> TrialReport {
        let service = format!("shop/production/{service}").parse().unwrap();
        let rollout = key().rollout;
        TrialReport {
            service,
            rollout,
            round,
            region: None,
            watched: Default::default(),
            is_fuse_blown: false,
            assets: Default::default(),
            report: Default::default(),
        }
    }

    fn with_session() -> Measured {
        let gateway = OfGateway {
            id: GatewayId("5e".into()),
            name: "edge".into(),
            region: "eu".into(),
            trials: BTreeMap::new(),
            recent: BTreeMap::new(),
            expiring: None,
        };
        Measured([(1, gateway)].into())
    }

    #[test]
    fn gateway_counts_as_reporting_only_with_a_fresh_report_on_the_present_round() {
        let mut measured = with_session();
        let now = Duration::from_secs(100);
        let reporting = |measured: &Measured, now| measured.trial(&key(), now).gateways.len();
        measured.record_trials(1, vec![report("web", 1)], now);
        assert_eq!(reporting(&measured, now), 0);
        measured.record_trials(1, vec![report("web", 2)], now);
        assert_eq!(reporting(&measured, now), 1);
        assert_eq!(reporting(&measured, now + TRIAL_FRESH_FOR), 0);
        measured.close(1);
        assert_eq!(reporting(&measured, now), 0);
    }

    #[test]
    fn certificate_file_counts_as_expiring_while_its_gateway_keeps_saying_so() {
        let mut measured = with_session();
        let now = Duration::from_secs(100);
        let file = |path: &str| ExpiringFile { path: path.into(), not_after: Timestamp(7) };
        measured.record_expiring(1, file("shop\n.pem"), now);
        assert_eq!(measured.expiring_files(now)["edge"], file("shop.pem"));
        assert!(measured.expiring_files(now + RECENT_FRESH_FOR).is_empty());
    }

    #[test]
    fn gateway_cannot_make_a_server_keep_reports_without_end() {
        let mut measured = with_session();
        let now = Duration::from_secs(100);
        measured.record_trials(
            1,
            (0..2 * TRIALS_MAX).map(|number| report(&format!("web-{number}"), 2)).collect(),
            now,
        );
        assert_eq!(measured.trial(&key(), now).reports.len(), TRIALS_MAX);

        let mut measured = with_session();
        measured.record_trials(
            1,
            vec![TrialReport { region: Some("another".into()), ..report("web", 2) }],
            now,
        );

        let service = report("web", 2).service;
        let of = |number| RecentTraffic {
            timeline: Default::default(),
            has_users: false,
            serves_what_failed: None,
            service: service.clone(),
            release: format!("shop@{number}").parse().ok(),
            totals: Default::default(),
        };
        measured.record_recent(1, (1..100).chain(1..100).map(of).collect(), now);
        assert_eq!((measured.0[&1].trials.len(), measured.0[&1].recent.len()), (0, RELEASES_MAX));
    }
}
