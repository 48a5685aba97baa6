//! The order of the queue and the choice of runners, by example and for generated queues.

use proptest::{collection::vec, prelude::*};
use swell_records::{build::BuildAction, fleet::FleetAction, tables::key};
use swell_values::{testing::name, units::ByteSize};
use swell_wire::build::messages::PoolAdvice;

use super::*;
use crate::{
    build::pool::advise_pools,
    testing::{FILE, World, lost},
};

const PIPELINES: [&str; 3] = ["a", "b", "gpu"];
const BRANCHES: [&str; 4] = ["hotfix/1", "main", "topic", "bot/1"];
const MINUTE: u64 = 60_000;

fn cpus(count: u32) -> Resources {
    Resources { cpu_millis: count * 1000, memory: ByteSize(count.into()) }
}

/// Creates idle runners `r0`, `r1`, … with the given numbers of CPUs. Only `r2` has the label that
/// the pipeline `gpu` asks for. Builds are numbered from 0, and each is given as its pipeline,
/// branch, CPUs and minutes in the queue.
fn input(concurrency: u32, runners: &[u32], builds: &[(&str, &str, u32, u64)]) -> SchedulerInput {
    let (world, _) = World::with_fleet(0, FILE);
    let at = Timestamp(1000 * MINUTE);
    let labels =
        |has_gpu: bool| BTreeMap::from_iter(has_gpu.then(|| ("gpu".to_owned(), "yes".to_owned())));
    let usage = PIPELINES.map(|called| {
        let mut pipeline = Pipeline { name: name(called), concurrency, ..world.get(key("shop")) };
        pipeline.scheduling.hotfix.insert("hotfix/*".into());
        pipeline.scheduling.background.insert("bot/*".into());
        pipeline.scheduling.runner_labels = labels(called == "gpu");
        (pipeline.name.clone(), PipelineUsage { pipeline: Arc::new(pipeline), running: 0 })
    });

    let runners = runners.iter().enumerate().map(|(number, count)| {
        let resources = cpus(*count);
        let labels = labels(number == 2);
        let runner = Runner {
            name: name(&format!("r{number}")),
            resources,
            labels,
            is_pooled: true,
            ..world.get(key("r1"))
        };
        RunnerCapacity { runner: Arc::new(runner), left: resources }
    });

    let queue =
        builds.iter().zip(0..).map(|(&(pipeline, branch, count, minutes), number)| QueuedBuild {
            build: BuildId(number),
            pipeline: name(pipeline),
            git_ref: format!("refs/heads/{branch}"),
            resources: cpus(count),
            queued_at: Timestamp(at.0 - minutes * MINUTE),
            is_of_default_branch: branch == "main",
            avoided: None,
            lost_by: Vec::new(),
            is_repetition: false,
        });
    SchedulerInput { queue: queue.collect(), usage: usage.into(), runners: runners.collect(), at }
}

fn order(input: &SchedulerInput) -> Vec<u64> {
    input.schedule().assign.into_iter().map(|(build, _)| build.0).collect()
}

#[test]
fn pipelines_take_turns_and_their_oldest_build_goes_first() {
    let builds = [("a", "topic", 1, 3), ("a", "topic", 1, 2), ("b", "topic", 1, 1)];
    assert_eq!(order(&input(2, &[2], &builds)), [0, 2]);
    let mut single = input(2, &[1], &builds);
    Arc::make_mut(&mut single.runners[0].runner).recent.insert(name("a"), single.at);
    assert_eq!(order(&single), [2], "also where only one build runs at a time");
}

#[test]
fn hotfix_goes_first_and_background_last_unless_it_is_overdue() {
    let builds = [
        ("b", "bot/1", 1, 9),
        ("a", "topic", 1, 8),
        ("a", "main", 1, 1),
        ("a", "bot/2", 1, 10),
        ("a", "hotfix/1", 1, 0),
    ];
    assert_eq!(order(&input(9, &[9], &builds)), [4, 3, 2, 1, 0]);
}

#[test]
fn large_build_is_overtaken_until_it_is_overdue() {
    for (minutes, assigned) in [(9, vec![1_u64]), (10, vec![])] {
        let mut input = input(1, &[4], &[("a", "main", 4, minutes), ("b", "main", 1, 0)]);
        input.runners[0].left = cpus(3);
        assert_eq!(order(&input), assigned);
    }
}

#[test]
fn ordinary_build_runs_alone_on_a_small_runner_unless_a_larger_one_exists() {
    let with_memory = |runners_gib: &[u64], build_gib: u64| {
        let mut input = input(9, &vec![4; runners_gib.len()], &[("a", "main", 1, 0); 2]);
        for (capacity, gib) in input.runners.iter_mut().zip(runners_gib) {
            capacity.left.memory = ByteSize(gib << 30);
            Arc::make_mut(&mut capacity.runner).resources = capacity.left;
        }
        for queued in &mut input.queue {
            queued.resources.memory = ByteSize(build_gib << 30);
        }
        input
    };

    let small = with_memory(&[1], 2);
    assert_eq!(order(&small), [0]);
    assert_eq!(Vec::from_iter(advise_pools(&small).into_values()), [PoolAdvice::Grow(2)]);
    assert_eq!(with_memory(&[1, 2], 2).schedule().assign, [(BuildId(0), name("r1"))]);
    assert_eq!(with_memory(&[1], 3).schedule().waits[&BuildId(0)].code(), "too-large");
}

#[test]
fn each_pipeline_has_resources_kept_free_for_one_overdue_build() {
    for (second, assigned) in [("a", vec![2_u64]), ("b", vec![])] {
        let mut input = input(
            9,
            &[4, 4],
            &[("a", "main", 4, 11), (second, "main", 4, 10), ("b", "main", 1, 0)],
        );
        input.runners.iter_mut().for_each(|capacity| capacity.left = cpus(3));
        assert_eq!(order(&input), assigned, "the second one is of {second}");
    }
}

#[test]
fn build_goes_where_its_pipeline_was_built_unless_that_is_busy_or_avoided() {
    let mut input = input(2, &[1, 8], &[("a", "main", 1, 1), ("a", "main", 1, 0)]);
    let runners = |input: &SchedulerInput| {
        Vec::from_iter(input.schedule().assign.iter().map(|(_, runner)| runner.to_string()))
    };
    assert_eq!(runners(&input), ["r1", "r1"]);

    Arc::make_mut(&mut input.runners[0].runner).recent.insert(name("a"), Timestamp(1));
    assert_eq!(runners(&input), ["r0", "r1"]);
    input.queue[0].avoided = Some(name("r0"));
    assert_eq!(runners(&input), ["r1", "r0"]);

    input.runners[1].left = cpus(0);
    assert_eq!(order(&input), [0], "a lost attempt is no reason to wait");
    input.queue[0].is_repetition = true;
    assert_eq!(input.schedule().waits[&BuildId(0)], BuildWait::OtherRunner { avoided: name("r0") });
    input.runners.pop();
    assert_eq!(order(&input), [0]);
}

/// Creates runners `r0`, `r1`, … with four CPUs each, of which `free` are unused, and a build that
/// has lost an attempt on each of `losers`.
fn input_after_losses(free: &[u32], losers: &[&str]) -> SchedulerInput {
    let (mut world, _) = World::with_fleet(0, FILE);
    let build = world.request(1);
    for (runner, attempt) in losers.iter().zip(1..) {
        world.ok(FleetAction::RegisterRunner {
            name: name(runner),
            info: Resources::default().into(),
        });
        world.ok(BuildAction::Assign { build, runner: name(runner) });
        world.ok(BuildAction::EndAttempt { build, attempt, end: lost(), log: None });
    }

    let mut input = input(9, &vec![4; free.len()], &[]);
    let queued = QueuedBuild::of(&world.get(key(build.0))).unwrap();
    input.queue.push(QueuedBuild {
        build: BuildId(0),
        pipeline: name("a"),
        resources: cpus(1),
        queued_at: input.at,
        ..queued
    });
    input.runners.iter_mut().zip(free).for_each(|(capacity, count)| capacity.left = cpus(*count));
    input
}

/// The runner that the first build is assigned to, or the code of the reason why it waits.
fn placement(input: &SchedulerInput) -> String {
    let schedule = input.schedule();
    schedule
        .waits
        .get(&BuildId(0))
        .map_or_else(|| schedule.assign[0].1.to_string(), |wait| wait.code().to_owned())
}

#[test]
fn build_that_was_lost_twice_waits_for_a_runner_that_has_not_lost_it_if_there_is_one() {
    let cases: [(&[u32], &[&str], &str); 8] = [
        (&[4, 0], &["r0"], "r0"),
        (&[4, 0], &["r0", "r0"], "untried-runner"),
        (&[4, 4, 0], &["r0", "r1"], "untried-runner"),
        (&[4, 4, 1], &["r0", "r1"], "r2"),
        (&[0, 0], &["r0", "r0"], "runners-busy"),
        (&[4], &["r0", "r0", "r0"], "r0"),
        (&[1, 4], &["r0", "r1"], "r0"),
        (&[0, 4], &["r0", "r1"], "r1"),
    ];

    for (free, losers, expected) in cases {
        assert_eq!(
            placement(&input_after_losses(free, losers)),
            expected,
            "{free:?}, lost by {losers:?}"
        );
    }
}

#[test]
fn lost_build_waits_for_no_runner_that_could_never_take_it() {
    let mut input = input_after_losses(&[4, 0], &["r0", "r0"]);
    Arc::make_mut(&mut input.runners[1].runner).resources = cpus(0);
    assert_eq!(placement(&input), "r0");
}

#[test]
fn build_that_waits_for_an_untried_runner_leaves_the_others_to_later_builds() {
    let mut lossy = input_after_losses(&[1, 0], &["r0", "r0"]);
    let later = input(9, &[], &[("a", "topic", 1, 0); 3]).queue;
    lossy.queue.extend(later.into_iter().skip(1));
    assert_eq!(order(&lossy), [1]);
    assert_eq!(lossy.schedule().waits[&BuildId(2)], BuildWait::Busy { ahead: 1 });
}

#[test]
fn verification_avoids_the_runner_that_lost_it_and_after_two_losses_prefers_even_the_first_runner()
{
    for (free, losers, expected) in [
        (&[4, 4, 1][..], &["r1"][..], "r2"),
        (&[4, 4], &["r1"], "r1"),
        (&[4, 4], &["r1", "r1"], "r0"),
        (&[4, 4, 0], &["r1", "r1"], "other-runner"),
    ] {
        let mut input = input_after_losses(free, losers);
        input.queue[0].avoided = Some(name("r0"));
        input.queue[0].is_repetition = true;
        assert_eq!(placement(&input), expected, "{free:?}, lost by {losers:?}");
    }
}

#[test]
fn waiting_build_has_a_reason() {
    let builds = [
        ("a", "main", 1, 5),
        ("a", "main", 1, 4),
        ("b", "main", 9, 3),
        ("b", "main", 1, 2),
        ("gpu", "main", 1, 1),
    ];
    let waits = input(1, &[1], &builds).schedule().waits;
    let codes = Vec::from_iter(waits.values().map(BuildWait::code));
    assert_eq!(codes, ["concurrency", "too-large", "runners-busy", "no-matching-runner"]);
    assert_eq!(waits[&BuildId(3)], BuildWait::Busy { ahead: 0 });
    assert_eq!(input(1, &[], &builds).schedule().waits[&BuildId(0)], BuildWait::NoRunner);
}

#[test]
fn pool_grows_by_the_builds_that_it_could_start_and_keeps_its_oldest_runner() {
    use PoolAdvice::{Grow, MayLeave, Stay};
    let advice = |concurrency, build| {
        Vec::from_iter(advise_pools(&input(concurrency, &[3, 3], &[build; 20])).into_values())
    };
    assert_eq!(advice(12, ("a", "main", 1, 0)), [Grow(4), Stay]);
    assert_eq!(advice(12, ("a", "main", 2, 0)), [Grow(12), Stay]);

    for (concurrency, build) in
        [(6, ("a", "main", 1, 0)), (12, ("a", "main", 4, 0)), (12, ("gpu", "main", 1, 0))]
    {
        assert_eq!(advice(concurrency, build), [Stay, MayLeave]);
    }
    for resources in
        [Resources { cpu_millis: 2000, ..cpus(1) }, Resources { memory: ByteSize(2), ..cpus(1) }]
    {
        let mut input = input(12, &[3, 3], &[("a", "main", 1, 0); 20]);
        input.queue.iter_mut().for_each(|queued| queued.resources = resources);
        assert_eq!(
            Vec::from_iter(advise_pools(&input).into_values()),
            [Grow(12), Stay],
            "the scarcer one counts: {resources:?}"
        );
    }
}

#[test]
fn builds_that_find_no_capacity_wait_in_their_order() {
    let mut input = input(9, &[1; 20], &[("a", "main", 1, 0); 50]);
    input.runners.iter_mut().for_each(|capacity| capacity.left = cpus(0));
    let waits = input.schedule().waits;
    assert_eq!(
        [&waits[&BuildId(1)], &waits[&BuildId(49)]],
        [&BuildWait::Busy { ahead: 1 }, &BuildWait::Busy { ahead: 49 }]
    );
}

fn any_input() -> impl Strategy<Value = SchedulerInput> {
    let build = (0usize..3, 0usize..4, 1u32..5, 0u64..12);
    let build = build.prop_map(|(pipeline, branch, count, minutes)| {
        (PIPELINES[pipeline], BRANCHES[branch], count, minutes)
    });
    (1u32..5, vec(1u32..9, 0..4), vec(build, 0..20))
        .prop_map(|(concurrency, runners, builds)| input(concurrency, &runners, &builds))
}

proptest! {
    #[test]
    fn schedule_keeps_to_resources_labels_and_concurrency_in_any_order_of_the_queue(mut input in any_input()) {
        let schedule = input.schedule();
        let mut decided = Vec::from_iter(order(&input).into_iter().chain(schedule.waits.keys().map(|build| build.0)));
        decided.sort_unstable();
        prop_assert!(decided.into_iter().eq(0..input.queue.len() as u64));
        let assigned = Vec::from_iter(schedule.assign.iter().map(|(build, runner)| (&input.queue[build.0 as usize], runner)));
        for capacity in &input.runners {
            let here = assigned.iter().filter(|(_, runner)| **runner == capacity.runner.name);
            prop_assert!(capacity.left.holds(here.fold(Resources::NONE, |sum, (queued, _)| sum.plus(queued.resources))));
        }
        for (pipeline, usage) in &input.usage {
            let started = assigned.iter().filter(|(queued, _)| queued.pipeline == *pipeline).count();
            let demanding = schedule.demand.iter().filter(|(of, _)| of == pipeline).count();
            prop_assert!(started + demanding <= usage.pipeline.concurrency as usize);
        }
        prop_assert!(assigned.iter().all(|(queued, runner)| queued.pipeline.as_str() != "gpu" || runner.as_str() == "r2"));
        input.queue.reverse();
        prop_assert_eq!(input.schedule(), schedule);
    }

    #[test]
    fn hotfixes_are_assigned_as_if_nothing_else_waited(mut input in any_input()) {
        let all = input.schedule().assign;
        input.queue.retain(|queued| queued.git_ref.contains("hotfix"));
        prop_assert!(all.starts_with(&input.schedule().assign));
    }

    #[test]
    fn pipelines_fill_the_runners_in_equal_shares_however_much_one_has_queued(capacity in 1u32..20, flood in 20usize..60, minutes in 0u64..99) {
        let builds = [vec![("a", "main", 1, minutes); flood], vec![("b", "topic", 1, 0); 20]].concat();
        let assigned = order(&input(64, &[capacity], &builds));
        let of_other = assigned.iter().filter(|build| **build >= flood as u64).count();
        prop_assert_eq!((assigned.len(), of_other), (capacity as usize, capacity as usize / 2));
    }

    #[test]
    fn large_background_build_starts_although_small_ones_never_stop_coming(lengths in vec(1u64..6, 100)) {
        let mut ends = vec![2_u64];
        let mut lengths = lengths.into_iter();
        let started = (0..20).find(|&minute| {
            ends.retain(|end| *end > minute);
            let mut input = input(64, &[4], &[vec![("a", "bot/1", 4, minute)], vec![("b", "main", 1, 0); 4]].concat());
            input.runners[0].left = cpus(4 - ends.len() as u32);
            let assigned = order(&input);
            ends.extend(lengths.by_ref().take(assigned.len()).map(|length| minute + length));
            assigned.contains(&0)
        });
        prop_assert!(started.is_some_and(|minute| (10..15).contains(&minute)));
    }
}
