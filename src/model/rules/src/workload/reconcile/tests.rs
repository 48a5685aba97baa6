//! Tests the places where two activities of a deployment meet.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::{
        FleetAction,
        observation::{AssignedBy, Progress},
    },
    placement::PlacementAction,
    rollout::{Purpose, Quarantined, RestartState, RollbackReason},
};
use swell_values::{ids::RolloutId, principal::Principal, testing::name};

use super::*;
use crate::{
    rollout::budget::Budget,
    testing::{CountedReads, World, info},
};

/// A cluster with the reconciler of its leader.
struct Scene {
    world: World,
    clocks: Clocks,
    monotonic: Millis,
}

fn text(service: &str) -> String {
    format!(
        "package.run = 'make'\ndeploy.production.max_unavailable = 1\n\
         [service.web]\ncommand = ['web']\nstart = 'in-place'\n{service}\n"
    )
}

impl Scene {
    /// `shop@2` is stable and replaces instances in place, one target at a time. The targets
    /// `stragglers` still serve `shop@1`.
    fn new(targets: u32, service: &str, stragglers: &[u32]) -> Self {
        let (mut world, file) = World::with_fleet(targets, &text(service));
        let old = world.deployed(1, &file);
        let mut deployment = world.deployment();
        deployment.stable = Some(world.release(2, &file));
        for target in stragglers {
            deployment.retain(*target, Some(old.clone()));
            deployment.stragglers.insert(*target);
        }
        world.put(&deployment);
        (0..targets).for_each(|target| world.report_all(target, Progress::Healthy));
        Self { world, clocks: Clocks::default(), monotonic: AGENTS_RETURN_WITHIN }
    }

    /// Does what the actor does, until no action is due.
    fn lead(&mut self) {
        for _ in 0..10 {
            self.clocks.wake(name("shop/production"));
            let now = Now { monotonic: self.monotonic, wall: self.world.now };
            let actions = next(&self.world.tables, &mut self.clocks, now).unwrap().actions;
            if actions.is_empty() {
                return;
            }
            for action in actions {
                self.world.ok(action);
            }
        }
        panic!("the reconciler does not come to rest");
    }

    fn lead_after(&mut self, time: Millis) {
        self.monotonic.0 += time.0;
        self.lead();
    }

    fn deadline(&self) -> Millis {
        Budget::of(&self.world.tables, &self.world.deployment()).unwrap().unwrap().deadline
    }

    fn restart(&mut self, target: Option<u32>) {
        self.world.ok(EnvironmentAction::Restart {
            name: name("production"),
            pipeline: name("shop"),
            target: target.map(|target| info(target).name),
            why: None,
        });
        self.lead();
    }

    fn restarting(&self) -> Vec<u32> {
        let is_restarting =
            |target: &u32| matches!(self.world.assigned_by(*target), Some(AssignedBy::Restart(_)));
        self.world.members().iter().filter(is_restarting).collect()
    }

    fn stragglers(&self) -> Vec<u32> {
        self.world.deployment().stragglers.iter().collect()
    }

    fn running(&self) -> Vec<u32> {
        let runs = |target: &u32| !self.world.desired_instances(*target).is_empty();
        self.world.members().iter().filter(runs).collect()
    }
}

#[test]
fn restart_gets_the_budget_before_stragglers_who_follow_afterward() {
    let mut scene = Scene::new(3, "", &[2]);
    scene.restart(Some(0));
    assert_eq!(scene.restarting(), [0]);
    assert_eq!(scene.stragglers(), [2]);

    scene.world.report_all(0, Progress::Healthy);
    scene.lead();
    assert_eq!(scene.world.deployment().restart.unwrap().state, RestartState::Restarted);
    assert!(scene.stragglers().is_empty());
}

#[test]
fn straggler_that_has_waited_long_does_not_stop_beside_a_restarting_target() {
    let mut scene = Scene::new(3, "", &[2]);
    scene.world.connect(1, &[0, 1].into());
    scene.lead();
    scene.lead_after(Millis(2 * scene.deadline().0));
    scene.restart(Some(0));

    scene.world.connect(1, &[0, 1, 2].into());
    scene.lead();
    assert_eq!(scene.stragglers(), [2]);
    let forced = EnvironmentAction::CatchUp {
        name: name("production"),
        pipeline: name("shop"),
        targets: [2].into(),
        given_up: [0].into(),
    };
    assert_eq!(scene.world.refused(forced), "too_many_unavailable");
}

#[test]
fn step_of_stragglers_is_timed_from_when_it_was_first_seen() {
    let mut scene = Scene::new(4, "", &[1, 2, 3]);
    scene.lead();
    for left in [vec![2, 3], vec![3]] {
        scene.lead_after(scene.deadline());
        assert_eq!(scene.stragglers(), left);
        scene.lead_after(Millis(1));
        assert_eq!(scene.stragglers(), left[1..]);
    }
}

#[test]
fn restart_does_not_wait_forever_for_a_broken_straggler_while_the_others_are_held() {
    let mut scene = Scene::new(4, "", &[2, 3]);
    scene.lead();
    scene.world.report_all(2, Progress::Failed);
    let mut deployment = scene.world.deployment();
    deployment.quarantined.push(Quarantined {
        release: name("shop@2"),
        rollout: RolloutId(1),
        reason: RollbackReason::Requested { by: Principal::system("test"), why: None },
        at: scene.world.now,
        was_working: false,
    });
    scene.world.put(&deployment);

    scene.restart(Some(0));
    assert!(scene.restarting().is_empty(), "the straggler has time until its deadline");
    scene.lead_after(Millis(scene.deadline().0 + 1));
    assert_eq!(scene.restarting(), [0]);
    assert_eq!(scene.stragglers(), [3]);
}

#[test]
fn deploy_that_waits_for_an_accessory_holds_neither_a_restart_nor_stragglers() {
    let mut scene = Scene::new(3, "", &[2]);
    let file = PipelineFile::parse(&text("[accessory.db]\ncommand = ['db']")).unwrap();
    let release = scene.world.release(3, &file);
    scene.world.start(&release, Purpose::Deploy).unwrap();

    scene.restart(Some(0));
    assert_eq!(scene.restarting(), [0]);
    scene.world.report_all(0, Progress::Healthy);
    scene.lead();
    assert!(scene.stragglers().is_empty());
}

#[test]
fn drain_does_not_count_on_a_target_that_is_about_to_restart() {
    let mut scene = Scene::new(2, "", &[]);
    scene.restart(Some(0));
    let drain = || FleetAction::Drain { name: info(1).name, why: None, allow_outage: false };
    assert!(scene.world.try_apply(drain()).is_err(), "no instance would serve");

    scene.world.report_all(0, Progress::Healthy);
    scene.world.ok(drain());
}

#[test]
fn lower_count_keeps_the_instance_that_is_not_about_to_restart() {
    for (restarting, other) in [(0, 1), (1, 0)] {
        let mut scene = Scene::new(2, "instances = 2", &[]);
        scene.restart(Some(restarting));
        let instances = [(name("web"), 1)].into();
        let deployment = name("shop/production");
        scene.world.ok(PlacementAction::Scale { deployment, instances, why: None });
        assert_eq!(scene.running(), [other]);
    }
}

#[test]
fn nothing_is_read_between_surveys_unless_a_step_is_in_progress() {
    let mut scene = Scene::new(3, "", &[]);
    let look = |scene: &mut Scene| {
        let tables = CountedReads::new(&scene.world.tables);
        let now = Now { monotonic: scene.monotonic, wall: scene.world.now };
        let wake_in = next(&tables, &mut scene.clocks, now).unwrap().wake_in;
        (wake_in, tables.reads())
    };
    assert_eq!(look(&mut scene).0, SURVEY_EVERY);
    assert_eq!(look(&mut scene).1, 0);

    scene.restart(None);
    assert_eq!(look(&mut scene).0, STEP_EVERY);
}
