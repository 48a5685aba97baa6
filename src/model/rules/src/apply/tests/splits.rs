//! Tests how traffic moves during a rollout: forward with each step, and back when the release
//! fails, is suspect or is aborted.

use swell_analysis::Weight;
use swell_pipeline_file::{PipelineFile, Sticky};
use swell_records::{
    event::EventKind,
    fleet::{EnvironmentAction, FleetAction, TargetInfo, observation::Progress},
    gate::Gate,
    rejection::Rejection,
    rollout::{
        PauseReason, Purpose, RolloutAction, RolloutHead, RolloutState, Split, SplitPhase, Verdict,
        WaitReason,
    },
    tables::key,
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    testing::name,
    units::Millis,
};

use super::waits::{LATE, decide_at, set, waits};
use crate::{context::Applied, testing::*, workload::assignment::desired};

/// [`FILE`] with `deploy` as its `[deploy.production]`. The bake lasts 10 s unless `deploy` sets
/// it.
pub(super) fn text(deploy: &str) -> String {
    let (head, _) = FILE.split_once("waves = ").unwrap();
    format!("{head}{deploy}\n{}", if deploy.contains("bake") { "" } else { "bake = '10s'" })
}

/// A rollout from the release `old` to `new`.
pub(super) struct SecondDeploy {
    pub world: World,
    pub id: RolloutId,
    pub old: ReleaseId,
    pub new: ReleaseId,
}

/// A rollout to `count` targets that has begun but has not changed any target.
pub(super) fn second_deploy(count: u32, deploy: &str) -> SecondDeploy {
    SecondDeploy::in_world(World::with_fleet(count, FILE).0, &text(deploy))
}

/// A rollout to four targets in its first bake, at 5 %.
pub(super) fn baking(deploy: &str) -> SecondDeploy {
    let mut deploy = second_deploy(4, &format!("waves = [1, '100%']\n{deploy}"));
    deploy.converge();
    deploy
}

impl SecondDeploy {
    pub fn in_world(mut world: World, text: &str) -> Self {
        let file = PipelineFile::parse(text).unwrap();
        let old = world.deployed(1, &file);
        let new = world.release(2, &file);
        let id = world.start(&new, Purpose::Deploy).unwrap();
        Self { world, id, old, new }
    }

    pub fn head(&self) -> RolloutHead {
        self.world.rollout(self.id).head
    }

    pub fn split(&self) -> Split {
        self.world.deployment().split.unwrap()
    }

    /// The new release's share of the traffic.
    pub fn traffic(&self) -> String {
        self.split().weight().to_string()
    }

    /// Changes the targets of the current wave, and passes its convergence gate.
    pub fn converge(&mut self) {
        self.world.change_wave(self.id);
        for target in self.world.wave_targets(self.id) {
            self.world.report(target, Some(&self.new), Progress::Healthy, true);
        }
        self.pass();
    }

    pub fn pass(&mut self) {
        self.world.judge(self.id, Verdict::Pass).unwrap();
    }

    pub fn verdict(&mut self, gate: Gate, verdict: Verdict) -> Result<Applied, Rejection> {
        self.world.try_apply(self.head().verdict_of(gate, verdict, evidence(verdict)))
    }

    pub fn pause_reason(&self) -> Option<PauseReason> {
        self.head().paused.map(|pause| pause.reason)
    }

    /// The release that `target` keeps running beside its assigned release.
    pub fn beside(&self, target: u32) -> Option<ReleaseId> {
        let desired =
            desired(&self.world.tables, &self.world.get(key(target)), self.world.index).unwrap();
        desired.deployments.into_values().next()?.beside.map(|beside| beside.release)
    }

    /// Asks for a rollback to `release`, which then waits for its plan.
    pub fn ask_rollback(&mut self, release: ReleaseId) -> RolloutId {
        let environment = name("production");
        let purpose = Purpose::Rollback;
        self.world.ok(RolloutAction::Create {
            environment,
            release,
            purpose,
            why: None,
            if_plan: None,
            force: false,
            options: Default::default(),
        });
        self.world.deployment().rollback.unwrap()
    }
}

pub(super) fn abort(rollout: RolloutId) -> RolloutAction {
    RolloutAction::Abort { rollout, why: None }
}

fn shifts(applied: &Applied) -> usize {
    applied.events.iter().filter(|event| event.kind == EventKind::RolloutTrafficShifted).count()
}

#[test]
fn new_release_gets_no_traffic_until_its_wave_is_healthy_and_all_after_the_last_verdict() {
    let mut deploy = second_deploy(6, "waves = [1, '50%', '100%']");
    let mut seen = vec![deploy.traffic()];
    for _ in 0..3 {
        deploy.converge();
        seen.push(deploy.traffic());
        deploy.pass();
        seen.push(deploy.traffic());
    }

    assert_eq!(seen, ["0%", "5%", "5%", "25%", "25%", "50%", "100%"]);
    assert_eq!(deploy.head().state, RolloutState::Deployed);
    assert_eq!(
        deploy
            .world
            .story()
            .iter()
            .filter(|event| event.contains("rollout.traffic-shifted"))
            .count(),
        4
    );
}

#[test]
fn blue_green_switches_once_every_target_is_healthy_and_switches_back_when_its_bake_fails() {
    let mut deploy = second_deploy(3, "strategy = 'blue-green'");
    assert_eq!(deploy.traffic(), "0%");
    deploy.converge();
    assert_eq!((deploy.traffic().as_str(), deploy.head().gate), ("100%", Gate::Bake));
    deploy.verdict(Gate::Analysis, Verdict::Fail).unwrap();
    assert_eq!(deploy.traffic(), "0%");
}

#[test]
fn traffic_is_never_raised_above_the_share_of_healthy_targets() {
    let mut deploy = second_deploy(4, "strategy = 'blue-green'\nmax_failures = 1");
    deploy.world.change_wave(deploy.id);
    for target in 0..4 {
        let progress = if target == 0 { Progress::Failed } else { Progress::Healthy };
        deploy.world.report(target, Some(&deploy.new), progress, true);
    }
    deploy.pass();
    assert_eq!(deploy.traffic(), "75%");
}

#[test]
fn forced_promotion_gives_no_traffic_to_a_release_that_is_healthy_nowhere() {
    let mut deploy = second_deploy(4, "");
    deploy.world.change_wave(deploy.id);
    deploy.world.ok(RolloutAction::Promote {
        rollout: deploy.id,
        force: true,
        why: Some("no time".into()),
    });
    assert_eq!((deploy.head().gate, deploy.traffic().as_str()), (Gate::Bake, "0%"));
}

#[test]
fn region_that_passed_has_all_traffic_and_a_later_one_none() {
    let (mut world, _) = World::with_fleet(4, FILE);
    for number in [2, 3] {
        world.ok(FleetAction::Join { info: TargetInfo { region: "us".into(), ..info(number) } });
    }

    let mut deploy = SecondDeploy::in_world(world, &text("waves = [1, '100%']\norder = 'region'"));
    let waves = deploy.world.rollout(deploy.id).plan.waves;
    let [first, second] = [0, 2].map(|wave| waves[wave].region.clone().unwrap());
    let at_gateways = |deploy: &SecondDeploy| {
        let split = deploy.split();
        [first.as_str(), second.as_str(), ""].map(|region| {
            let at = split.at_gateway(region);
            format!("{}{}", at.shares.weight, if at.round.is_some() { " judged" } else { "" })
        })
    };

    deploy.converge();
    assert_eq!(at_gateways(&deploy), ["5% judged", "0%", "2.5% judged"]);
    deploy.pass();
    deploy.converge();
    deploy.pass();
    assert_eq!(at_gateways(&deploy), ["100%", "0%", "50%"]);

    deploy.converge();
    assert_eq!(at_gateways(&deploy), ["100%", "5% judged", "52.5% judged"]);
    deploy.verdict(Gate::Analysis, Verdict::Fail).unwrap();
    assert_eq!(at_gateways(&deploy), ["0%", "0%", "0%"]);
}

#[test]
fn failing_verdict_and_abort_take_the_traffic_in_their_own_command_before_any_target_goes_back() {
    for gate in [Some(Gate::Analysis), Some(Gate::Bake), None] {
        let mut deploy = baking("");
        let canary = deploy.world.wave_targets(deploy.id).min().unwrap();
        let applied = match gate {
            Some(gate) => deploy.verdict(gate, Verdict::Fail).unwrap(),
            None => deploy.world.ok(abort(deploy.id)),
        };
        assert_eq!(
            (shifts(&applied), deploy.split().phase),
            (1, SplitPhase::Withdrawn),
            "{gate:?}"
        );
        assert_eq!(
            (deploy.head().state, deploy.head().pending),
            (RolloutState::RollingBack, Vec::new())
        );
        assert_eq!(
            (deploy.world.assigned(canary), deploy.beside(canary)),
            (Some(deploy.new.clone()), Some(deploy.old.clone()))
        );
    }
}

#[test]
fn failed_release_stays_without_traffic_until_the_next_deploy() {
    let mut deploy = baking("");
    let id = deploy.id;
    let canaries = deploy.world.wave_targets(deploy.id);
    deploy.verdict(Gate::Analysis, Verdict::Fail).unwrap();
    deploy.world.ok(RolloutAction::RevertTargets { rollout: id, targets: canaries.clone() });
    deploy.world.ok(RolloutAction::FinishRollback { rollout: id, unreachable: canaries });
    deploy.world.ok(EnvironmentAction::StopWarmRelease {
        name: name("production"),
        pipeline: name("shop"),
        rollout: id,
    });
    assert_eq!(
        (deploy.head().state, deploy.split().idle_release()),
        (RolloutState::RolledBack, Some(&deploy.new))
    );

    let mended = deploy.world.release(3, &PipelineFile::parse(FILE).unwrap());
    deploy.world.start(&mended, Purpose::Deploy).unwrap();
    assert_eq!(
        (deploy.split().old, deploy.split().new, deploy.split().weight()),
        (deploy.old.clone(), mended, Weight::ZERO)
    );
}

#[test]
fn only_changed_targets_keep_the_old_release_beside_the_new_one_and_only_its_http_services() {
    let text =
        format!("{}\n[service.worker]\ncommand = ['bin/worker']", text("waves = [1, '100%']"));
    let mut deploy = SecondDeploy::in_world(World::with_fleet(2, FILE).0, &text);
    let canary = deploy.world.wave_targets(deploy.id).min().unwrap();
    assert_eq!(deploy.beside(canary), None);

    deploy.converge();
    assert_eq!(
        [deploy.beside(canary), deploy.beside(1 - canary)],
        [Some(deploy.old.clone()), None]
    );
    assert_eq!(deploy.split().beside(&deploy.new).unwrap().services, [name("web")].into());

    deploy.world.ok(abort(deploy.id));
    deploy.world.ok(RolloutAction::RevertTargets { rollout: deploy.id, targets: set([canary]) });
    assert_eq!(
        (deploy.world.assigned(canary), deploy.beside(canary)),
        (Some(deploy.old.clone()), None)
    );
}

#[test]
fn bake_passes_only_after_its_checks() {
    let mut deploy = baking("gates = [{ prometheus = 'up', above = 0 }]");
    for check in [Gate::Prometheus(0), Gate::Analysis] {
        let waiting = decide_at(&deploy.world, deploy.id, Millis::from_secs(LATE));
        assert!(
            matches!(waits(&waiting), WaitReason::Checks { gates } if gates.contains(&check)),
            "{waiting:?}"
        );
        assert_eq!(
            deploy.verdict(Gate::Bake, Verdict::Pass).unwrap_err().code(),
            "illegal_transition"
        );
        deploy.verdict(check, Verdict::Pass).unwrap();
    }
    deploy.world.ok(decide_at(&deploy.world, deploy.id, Millis::from_secs(LATE)).action.unwrap());
    assert_eq!(deploy.head().wave, 1);
}

#[test]
fn verdict_that_is_repeated_or_about_another_step_changes_nothing() {
    let mut deploy = second_deploy(1, "");
    deploy.converge();
    let first_bake = deploy.head();
    deploy.verdict(Gate::Analysis, Verdict::Pass).unwrap();
    for (gate, verdict) in [
        (Gate::Analysis, Verdict::Pass),
        (Gate::Analysis, Verdict::Suspect),
        (Gate::Http(0), Verdict::Fail),
    ] {
        assert_eq!(
            deploy.verdict(gate, verdict).unwrap_err().code(),
            "illegal_transition",
            "{gate:?} {verdict:?}"
        );
    }

    deploy.pass();
    assert_eq!(
        (deploy.head().wave, deploy.head().gate),
        (first_bake.wave, Gate::Bake),
        "the same wave bakes again"
    );

    for gate in [Gate::Analysis, Gate::Bake] {
        for verdict in [Verdict::Pass, Verdict::Fail, Verdict::Suspect, Verdict::Inconclusive] {
            assert_eq!(
                deploy.world.refused(first_bake.verdict_of(gate, verdict, evidence(verdict))),
                "illegal_transition"
            );
        }
    }
    assert_eq!(deploy.world.refused(first_bake.watched_for(Millis(9000))), "illegal_transition");
    assert_eq!((deploy.traffic().as_str(), deploy.head().pending), ("50%", vec![Gate::Analysis]));
}

#[test]
fn next_round_keeps_the_traffic_and_begins_once() {
    let mut deploy = baking("");
    let begin = RolloutAction::BeginRound { rollout: deploy.id, after: 1 };
    deploy.world.ok(begin.clone());
    assert_eq!(deploy.world.refused(begin), "illegal_transition");

    let split = deploy.split();
    assert_eq!(
        (split.rounds, split.at_gateway("").round.unwrap().first, deploy.traffic().as_str()),
        (2, 1, "5%")
    );

    deploy.world.ok(abort(deploy.id));
    assert_eq!(
        deploy.world.refused(RolloutAction::BeginRound { rollout: deploy.id, after: 2 }),
        "illegal_transition"
    );
}

#[test]
fn suspect_release_loses_its_traffic_and_resuming_repeats_the_step_with_all_of_its_checks() {
    let mut deploy = baking("gates = [{ prometheus = 'up', above = 0 }]");
    deploy.world.ok(deploy.head().watched_for(Millis(9000)));
    deploy.verdict(Gate::Prometheus(0), Verdict::Pass).unwrap();
    deploy.verdict(Gate::Analysis, Verdict::Suspect).unwrap();
    assert!(matches!(deploy.pause_reason(), Some(PauseReason::Suspect(_))));
    assert_eq!((deploy.traffic().as_str(), deploy.world.deployment().quarantined.len()), ("0%", 0));
    assert_eq!(
        deploy.verdict(Gate::Analysis, Verdict::Pass).unwrap_err().code(),
        "illegal_transition"
    );

    deploy.world.ok(RolloutAction::Resume { rollout: deploy.id });
    let head = deploy.head();
    assert_eq!(
        (head.paused, head.elapsed, head.pending),
        (None, Millis(0), vec![Gate::Analysis, Gate::Prometheus(0)])
    );
    assert_eq!(
        (deploy.traffic().as_str(), deploy.split().at_gateway("").round.unwrap().first),
        ("5%", 2)
    );
}

#[test]
fn release_that_could_not_be_judged_keeps_its_traffic_and_is_measured_anew_when_resumed() {
    let mut deploy = baking("");
    deploy.verdict(Gate::Analysis, Verdict::Inconclusive).unwrap();
    assert!(matches!(deploy.pause_reason(), Some(PauseReason::Inconclusive(_))));
    assert_eq!(deploy.traffic(), "5%");
    deploy.world.ok(RolloutAction::Resume { rollout: deploy.id });
    assert_eq!(
        (deploy.pause_reason(), deploy.split().at_gateway("").round.unwrap().first),
        (None, 2)
    );
}

#[test]
fn promotion_passes_a_suspect_or_unjudged_step_and_gives_the_release_its_traffic() {
    for verdict in [Verdict::Suspect, Verdict::Inconclusive] {
        let mut deploy = baking("");
        deploy.verdict(Gate::Analysis, verdict).unwrap();
        deploy.world.ok(RolloutAction::Promote { rollout: deploy.id, force: false, why: None });
        assert_eq!(
            (deploy.pause_reason(), deploy.head().wave, deploy.traffic().as_str()),
            (None, 1, "5%"),
            "{verdict:?}"
        );
    }
}

#[test]
fn pause_by_a_person_keeps_the_traffic_and_the_round() {
    let mut deploy = baking("");
    let before = deploy.split();
    deploy.world.ok(RolloutAction::Pause { rollout: deploy.id, why: None });
    deploy.world.ok(RolloutAction::Resume { rollout: deploy.id });
    assert_eq!(deploy.split(), before);
}

#[test]
fn irreversible_release_keeps_its_traffic_until_a_person_aborts_it() {
    for verdict in [Verdict::Fail, Verdict::Suspect] {
        let mut deploy = baking("irreversible = true");
        assert!(deploy.split().is_irreversible && !deploy.split().has_fuse);
        deploy.verdict(Gate::Analysis, verdict).unwrap();
        assert!(matches!(deploy.pause_reason(), Some(PauseReason::Irreversible(_))), "{verdict:?}");
        assert_eq!(deploy.traffic(), "5%");
        deploy.world.ok(abort(deploy.id));
        assert_eq!(deploy.traffic(), "0%");
    }
}

#[test]
fn rollback_takes_the_traffic_from_a_release_on_trial_when_it_is_asked_for() {
    let mut deploy = baking("");
    let back = deploy.ask_rollback(deploy.old.clone());
    assert_eq!(deploy.traffic(), "0%");
    // The leader had decided on this verdict before the rollback was requested.
    deploy.pass();
    assert_eq!(deploy.traffic(), "0%");
    deploy.world.begin(back);
    deploy.world.complete(back);
    assert_eq!(
        (deploy.head().state, deploy.split().idle_release()),
        (RolloutState::Preempted, Some(&deploy.new))
    );
}

#[test]
fn rollout_gets_its_traffic_back_when_a_rollback_is_canceled_before_it_starts() {
    let mut deploy = baking("");
    let back = deploy.ask_rollback(deploy.old.clone());
    deploy.world.ok(abort(back));
    deploy.world.ok(decide_at(&deploy.world, deploy.id, Millis(0)).action.unwrap());
    assert_eq!(
        (deploy.traffic().as_str(), deploy.split().at_gateway("").round.unwrap().first),
        ("5%", 2)
    );
}

#[test]
fn each_rollout_places_users_anew_and_admits_testers_only_while_it_runs() {
    let mut deploy = baking("sticky = { header = 'x-user-id' }");
    let first = deploy.split();
    assert_eq!(first.sticky, Some(Sticky::Header("x-user-id".into())));
    assert_ne!(
        first.preview_token().unwrap(),
        hex::encode(first.salt()),
        "testers do not learn the salt"
    );

    deploy.world.complete(deploy.id);
    assert_eq!((deploy.split().salt(), deploy.split().preview_token()), (first.salt(), None));
    let next = deploy.world.release(3, &PipelineFile::parse(FILE).unwrap());
    deploy.world.start(&next, Purpose::Deploy).unwrap();
    assert!(
        deploy.split().salt() != first.salt()
            && deploy.split().preview_token() != first.preview_token()
    );
}
