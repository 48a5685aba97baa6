//! Split traffic: the leader's checks and their verdicts, and the end of warm times.

use swell_analysis::{Arm, Outcome, Recorder, Totals, User, Weight};
use swell_records::{
    command::{Action, Command},
    event::EventKind,
    fleet::EnvironmentAction,
    gate::Gate,
    release::{Release, release_key},
    rollout::{
        Deployment, Evidence, Purpose, QueryError, Rollout, RolloutAction, RolloutState, Split,
        SplitPhase, Unsplit, Verdict,
    },
};
use swell_rules::{
    context::Applied,
    rollout::checks::{
        GATEWAY_SILENCE_MAX, GateReading, HttpReading, QueryReading, Readings, TrafficReading,
        is_checked, next_check,
    },
    testing::evidence,
};
use swell_values::{ids::GatewayId, service::ServiceKey, testing::name, units::Millis};
use swell_wire::routing::traffic::{TrialKey, TrialReport, TrialTraffic};

use super::{History, Step};
use crate::state;

/// Number of users of each release in a gateway's report. It is enough for the judge to reach a
/// verdict.
const USERS: u64 = 60;

/// The result that the leader's readings show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Measured {
    Fine,
    Failing,
    Nothing,
    SilentGateway,
    BlownFuse,
}

impl History {
    /// Lets the leader take readings for each rollout that has checks, and propose what follows
    /// from them.
    pub(super) fn run_checks(&mut self) -> Step {
        for rollout in self.open_rollouts().iter().filter(|rollout| is_checked(rollout)) {
            let deployment =
                state::deployment(&self.world.tables, &rollout.environment, &rollout.pipeline)
                    .unwrap();
            let is_analyzed = rollout.pending.contains(&Gate::Analysis) && rollout.paused.is_none();
            let measured = match if self.faults { self.random.below(100) } else { 100 } {
                // The judge would need thousands of requests to reach these two outcomes, so they
                // are proposed directly.
                0..=13 if is_analyzed => {
                    self.lead(rollout.verdict_of(
                        Gate::Analysis,
                        Verdict::Suspect,
                        evidence(Verdict::Suspect),
                    ))?;
                    continue;
                }
                14..=23 if is_analyzed => {
                    let after = deployment.split.map_or(0, |split| split.rounds);
                    self.lead(RolloutAction::BeginRound { rollout: rollout.id, after })?;
                    continue;
                }
                24..=35 => Measured::Failing,
                36..=43 => Measured::Nothing,
                44..=53 => Measured::SilentGateway,
                54..=55 => Measured::BlownFuse,
                _ => Measured::Fine,
            };

            let elapsed = self.elapsed(rollout);
            let readings = self.readings(rollout, &deployment, measured, elapsed);
            if let Some(action) =
                next_check(&self.world.tables, rollout, elapsed, &readings).unwrap()
            {
                self.lead_decided(rollout, action)?;
            }
        }
        Ok(())
    }

    fn readings(
        &self,
        rollout: &Rollout,
        deployment: &Deployment,
        measured: Measured,
        elapsed: Millis,
    ) -> Readings {
        let release: &Release = self.world.tables.find(&release_key(&rollout.release)).unwrap();
        let gates = release.file.deploy_to(&rollout.environment).gates;
        let traffic = TrialKey::of(deployment).zip(deployment.split.as_ref());
        Readings {
            traffic: traffic.map(|(key, split)| traffic_reading(key, split, measured, elapsed)),
            gates: (0..).zip(gates.iter().map(|gate| gate_reading(gate, measured))).collect(),
        }
    }

    /// Stops all warm releases, whose time may be a year ahead after a jump of the clock.
    pub(super) fn stop_warm_releases(&mut self) -> Step {
        for deployment in state::deployments(&self.world.tables) {
            if let Some(split) = &deployment.split
                && deployment.warm_until().is_some()
            {
                let rollout = split.rollout;
                let Deployment { environment: name, pipeline, .. } = deployment;
                self.lead(EnvironmentAction::StopWarmRelease { name, pipeline, rollout })?;
            }
        }
        Ok(())
    }

    /// Lets a person roll back to a warm release, or resume a rollout that a check has paused.
    /// Returns whether either happened.
    pub(super) fn react_to_traffic(&mut self) -> Result<bool, String> {
        for deployment in state::deployments(&self.world.tables) {
            let Some(split) = deployment.split else { continue };
            let has_ended =
                matches!(split.phase, SplitPhase::Complete { .. } | SplitPhase::Suspended { .. });
            if has_ended && self.random.chance(25) {
                self.note("rollback asked for");
                return self
                    .start(deployment.environment, split.old, Purpose::Rollback)
                    .map(|()| true);
            }
            if split.trial().is_some()
                && self.rollout(split.rollout).paused.is_some()
                && self.random.chance(40)
            {
                return self.person(RolloutAction::Resume { rollout: split.rollout }).map(|_| true);
            }
        }
        Ok(false)
    }

    /// Counts the strategies, phases and verdicts that an applied command has reached.
    pub(super) fn note_traffic(&mut self, command: &Command, applied: &Applied) {
        let has = |kind| applied.events.iter().any(|event| event.kind == kind);
        if has(EventKind::EnvironmentWarmTimeEnded) {
            self.note("warm time ended");
        }

        let is_shifted = has(EventKind::RolloutTrafficShifted);
        if let Action::Rollout(RolloutAction::Create { environment, release, .. }) = &command.action
            && is_shifted
        {
            let deployment =
                state::deployment(&self.world.tables, environment, &release.pipeline).unwrap();
            let is_warm = deployment.split.map(|split| split.new) == deployment.stable;
            self.note(if is_warm {
                "rollback to the warm release"
            } else {
                "rollback during a trial"
            });
        }

        if applied.outcome.replayed {
            return;
        }
        let Some(id) = state::rollout_of(&command.action) else {
            return;
        };
        let rollout = self.rollout(id);
        if let Some(happening) = happening_of(&command.action, &rollout) {
            self.note(happening);
        }

        let deployment =
            state::deployment(&self.world.tables, &rollout.environment, &rollout.pipeline);
        if !is_shifted {
            return;
        }
        let Some(split) = deployment.and_then(|deployment| deployment.split) else {
            return;
        };
        self.note(match &split.phase {
            SplitPhase::Suspended { .. } => return,
            SplitPhase::Withdrawn => "traffic withdrawn",
            SplitPhase::Complete { .. } => "old release kept warm",
            SplitPhase::Trial(_) if split.weight() == Weight::ZERO => "traffic held back",
            SplitPhase::Trial(trial) if trial.regions.len() > 1 => "traffic raised in a region",
            SplitPhase::Trial(_) if rollout.settings.canary => "traffic raised for a canary",
            SplitPhase::Trial(_) => "blue-green switched",
        });
    }
}

fn happening_of(action: &Action, rollout: &Rollout) -> Option<&'static str> {
    let Action::Rollout(action) = action else { return None };
    let is_rolling = rollout.settings.unsplit == Some(Unsplit::Rolling);
    Some(match action {
        RolloutAction::BeginRound { .. } => "round begun",
        RolloutAction::Resume { .. } if !rollout.pending.is_empty() => "checks resumed",
        RolloutAction::RecordVerdict { gate, verdict, evidence, .. } => {
            match (gate, verdict, evidence) {
                (.., Evidence::Fuse(_)) => "fuse blown",
                (_, Verdict::Suspect, _) => "release suspect",
                (_, Verdict::Inconclusive, _) => "check inconclusive",
                (Gate::Analysis, Verdict::Pass, _) => "analysis passed",
                (Gate::Analysis, ..) => "analysis failed",
                (Gate::Http(_) | Gate::Prometheus(_), Verdict::Pass, _) => {
                    "gate of the file passed"
                }
                (Gate::Http(_) | Gate::Prometheus(_), ..) => "gate of the file failed",
                _ if is_rolling && rollout.state == RolloutState::Deployed => {
                    "rolling deploy completed"
                }
                _ => return None,
            }
        }
        _ => return None,
    })
}

/// The report of a gateway in the region that is judged.
fn traffic_reading(
    key: TrialKey,
    split: &Split,
    measured: Measured,
    watched: Millis,
) -> TrafficReading {
    let region = split.trial().and_then(|trial| trial.round.as_ref()?.region.as_deref());
    let at = split.at_gateway(region.unwrap_or_default());
    let round = if measured == Measured::Nothing { None } else { at.round };
    let recorder = round.map(|round| {
        let good = Outcome { failed: false, latency_us: Some(20_000) };
        let mut baseline = Totals::default();
        for _ in 0..USERS {
            baseline.record(good);
        }
        let mut recorder = Recorder::new(at.shares, round.limits, 0, baseline, 0);
        for number in 0..USERS {
            // One user at the lowest position of the split, and one at the first position above the
            // weight.
            for position in [0, at.shares.weight.0] {
                let user = User(number * u64::from(Weight::ALL.0) + u64::from(position));
                let failed = measured == Measured::Failing && at.shares.arm(user) == Arm::New;
                recorder.record(user, Outcome { failed, ..good }, number * 200);
            }
        }
        recorder
    });

    let report = TrialReport {
        service: ServiceKey {
            pipeline: key.pipeline.clone(),
            environment: key.environment.clone(),
            service: name("web"),
        },
        rollout: key.rollout,
        round: key.round,
        region: at.region.map(str::to_owned),
        watched,
        is_fuse_blown: measured == Measured::BlownFuse,
        assets: Default::default(),
        report: recorder.map(|recorder| recorder.report()).unwrap_or_default(),
    };

    let mut traffic = TrialTraffic::default();
    traffic.add(&key, &GatewayId("edge".into()), "edge", &report);
    let silent =
        (measured == Measured::SilentGateway).then(|| ("mute".to_owned(), GATEWAY_SILENCE_MAX));
    TrafficReading { key, traffic, silent: silent.into_iter().collect() }
}

fn gate_reading(gate: &swell_pipeline_file::Gate, measured: Measured) -> GateReading {
    let is_failing = measured == Measured::Failing;
    if gate.http.is_some() {
        let mut reading = HttpReading::default();
        for _ in 0..if measured == Measured::Nothing { 0 } else { USERS } {
            reading.record(if is_failing { Err("status 500".into()) } else { Ok(()) });
        }
        return GateReading::Http(reading);
    }

    let mut reading = QueryReading::default();
    let answer = if measured == Measured::Nothing {
        Err(QueryError::NoData)
    } else {
        Ok(if is_failing { 0.0 } else { 1.0 })
    };
    for _ in 0..3 {
        reading.record(gate, answer.clone());
    }
    GateReading::Query(reading)
}
