//! Tests the signals of errors and of work with random traffic and jobs, over three bakes on two
//! targets. Each case runs many times, because a rule about rates is right only most of the time.

use swell_analysis::Route;

use super::*;
use crate::rollout::processes::needs_time;

const RUNS: u64 = 40;

/// A seeded source of chance.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// The number of events in one second, of which there are `hundredths` on average.
    fn events(&mut self, hundredths: u64) -> u64 {
        (0..100).map(|_| u64::from(self.below(10_000) < hundredths)).sum()
    }
}

/// What one second brings.
#[derive(Default)]
struct Second {
    /// The path and the client of each request to the new release.
    requests: Vec<(&'static str, u64)>,
    errors: u64,
    /// Other lines of the new release, and those of the old one on the second target.
    new_lines: u64,
    old_lines: u64,
    /// CPU time of each new process. An old one needs 50 ms a second if this is set.
    new_cpu_ms: Option<u64>,
}

/// How a rollout went.
#[derive(Default)]
struct Ending {
    /// The first finding, with the prefix of a pause.
    finding: String,
    /// The last second at which the comparison needed time.
    waited: u64,
}

/// The reports so far. The old release ran on both targets, and printed 12 lines on each in 35 s.
#[derive(Default)]
struct Fleet {
    targets: [ServiceProcesses; 2],
    errors: u64,
    requests: Requests,
}

impl Fleet {
    fn add(&mut self, second: &Second, changed: usize) {
        self.errors += second.errors;
        let old_cpu_us = second.new_cpu_ms.map_or(0, |_| 50_000);
        let recent = Work { time: Millis::from_secs(35), lines: 12, cpu_us: 35 * old_cpu_us };
        let work = |lines, cpu_us| Work { time: Millis(1000), lines, cpu_us };
        for (place, target) in self.targets.iter_mut().enumerate() {
            target.old_errors = Some(Vec::new());
            target.is_old_running = place >= changed;
            let old = target.old_work.get_or_insert(ServiceWork { recent, ..Default::default() });
            if target.is_old_running {
                old.total.add(work(second.old_lines, old_cpu_us));
                continue;
            }
            let lines = if place == 0 { second.new_lines + second.errors } else { 0 };
            let cpu_us = second.new_cpu_ms.unwrap_or(0) * 1000;
            target.new_work.get_or_insert_default().total.add(work(lines, cpu_us));
            target.new_errors = Some(Vec::new());
        }
        if self.errors > 0 {
            let printed = printing(self.errors, |error| error.example.location = None);
            self.targets[0].new_errors = printed.new_errors;
        }

        for (path, client) in &second.requests {
            self.requests.new += 1;
            *self.requests.routes.entry(Route::of("GET", path)).or_default() += 1;
            *self.requests.clients.entry(Some(*client)).or_default() += 1;
        }
    }
}

/// A rollout whose bakes last `bake` seconds. `changed` has the number of changed targets in each.
struct Scene {
    deploy: SecondDeploy,
    sample: Sample,
    bake: u64,
    changed: [usize; 3],
}

impl Scene {
    fn new(bake: u64, is_worker: bool) -> Self {
        let deploy = baking(&format!("bake = '{bake}s'"));
        let mut sample = Sample::of(&deploy.world.tables, &deploy.head()).unwrap().unwrap();
        sample.workers = is_worker.then(|| name("web")).into_iter().collect();
        sample.targets = vec![0, 1];
        Self { deploy, sample, bake, changed: [1, 1, 2] }
    }

    /// `at` gets the bake's number and the seconds since the first bake began.
    fn run(&self, seed: u64, at: &impl Fn(&mut Dice, usize, u64) -> Second) -> Ending {
        let rollout = self.deploy.world.rollout(self.deploy.id);
        let mut dice = Dice(seed);
        let mut fleet = Fleet::default();
        let mut readings = ProcessReadings::default();
        let mut ending = Ending::default();
        for time in 0..3 * self.bake {
            let bake = (time / self.bake) as usize;
            if time % self.bake == 0 {
                readings.begin_bake();
                fleet.requests = Requests::default();
            }
            fleet.add(&at(&mut dice, bake, time), self.changed[bake]);

            let report = |processes| ProcessReport { services: [(name("web"), processes)].into() };
            readings.add(
                Millis::from_secs(time % self.bake + 1),
                Millis::from_secs(self.bake),
                (0..).zip(fleet.targets.clone().map(report)).collect(),
                [(name("web"), fleet.requests.clone())].into(),
            );
            if needs_time(&rollout, &self.sample, &readings) {
                ending.waited = time;
            }
            ending.finding = match next_action(&rollout, &self.sample, &readings) {
                Some(RolloutAction::Warn { warning, .. }) => warning.symptom.name().to_owned(),
                Some(RolloutAction::RecordVerdict {
                    evidence: Evidence::Process(found), ..
                }) => {
                    return Ending {
                        finding: format!("pause: {}", found.symptom.name()),
                        ..ending
                    };
                }
                _ => continue,
            };
        }
        ending
    }

    /// The percentage of runs that end with `finding`.
    fn percent(&self, finding: &str, at: impl Fn(&mut Dice, usize, u64) -> Second) -> u64 {
        let runs = (1..=RUNS).filter(|seed| self.run(*seed, &at).finding == finding);
        runs.count() as u64 * 100 / RUNS
    }
}

/// The canary's part of four visits a second. Each makes three requests, and prints an error for
/// each path that `fails`.
fn visits(dice: &mut Dice, bake: usize, fails: impl Fn(&mut Dice, &str) -> bool) -> Second {
    let mut second = Second::default();
    for _ in 0..dice.events([20, 100, 200][bake]) {
        let client = dice.below(100);
        for _ in 0..3 {
            let path = match dice.below(100) {
                0..22 => "/item/7",
                22..28 => "/checkout",
                _ => "/",
            };
            second.requests.push((path, client));
            second.errors += u64::from(fails(dice, path));
        }
    }
    second
}

#[test]
fn error_for_each_request_of_a_route_pauses() {
    let on = |broken: &'static str| {
        move |dice: &mut Dice, bake, _| visits(dice, bake, |_, path| path == broken)
    };
    let busy_route = Scene::new(30, false).percent("pause: errors", on("/item/7"));
    assert!(busy_route >= 95, "{busy_route}");
    let rare_route = Scene::new(120, false).percent("pause: errors", on("/checkout"));
    assert!(rare_route >= 80, "{rare_route}");
}

#[test]
fn rare_errors_timers_and_one_stranger_do_not_pause() {
    let scene = Scene::new(30, false);
    let sound = |dice: &mut Dice, bake| visits(dice, bake, |_, _| false);
    let rare = |dice: &mut Dice, bake, _| visits(dice, bake, |dice, _| dice.chance(4));
    assert_eq!(scene.percent("", rare), 100);
    assert_eq!(Scene::new(120, false).percent("", rare), 100);

    let timer = |dice: &mut Dice, bake, time| Second { errors: time % 2, ..sound(dice, bake) };
    assert_eq!(scene.percent("", timer), 100);

    let stranger = |dice: &mut Dice, bake, _| {
        let mut second = sound(dice, bake);
        second.errors = dice.events(300);
        second.requests.extend((0..second.errors).map(|_| ("/item/7", 7)));
        second
    };
    assert_eq!(scene.percent("", stranger), 100);
}

/// The new workers' share of 0.7 jobs a second, of which `percent` fail.
fn jobs(dice: &mut Dice, bake: usize, percent: u64) -> Second {
    let jobs = dice.events([35, 35, 70][bake]);
    let errors = (0..jobs).map(|_| u64::from(dice.chance(percent))).sum();
    Second { errors, new_lines: jobs - errors, old_lines: dice.events(35), ..Second::default() }
}

#[test]
fn worker_is_paused_for_an_error_line_with_every_job_but_not_with_some() {
    let scene = Scene::new(30, true);
    assert_eq!(scene.percent("pause: errors", |dice, bake, _| jobs(dice, bake, 100)), 100);
    assert_eq!(scene.percent("", |dice, bake, _| jobs(dice, bake, 5)), 100);
}

#[test]
fn outage_after_the_last_old_worker_has_stopped_only_warns() {
    let outage = |dice: &mut Dice, bake, time| jobs(dice, bake, if time > 63 { 100 } else { 0 });
    assert_eq!(Scene::new(30, true).percent("pause: errors", outage), 0);
}

#[test]
fn silent_worker_is_paused_if_the_old_one_gets_its_jobs() {
    let scene = Scene::new(30, true);
    let old_gets = |hundredths| {
        move |dice: &mut Dice, _, _| Second {
            old_lines: dice.events(hundredths),
            ..Second::default()
        }
    };
    let idle = scene.percent("pause: idle", old_gets(70));
    assert!(idle >= 90, "{idle}");
    let logs_less = scene.percent("pause: idle", old_gets(35));
    assert!(logs_less <= 15, "{logs_less}");
    assert_eq!(scene.percent("", old_gets(0)), 100, "the queue is empty");
}

#[test]
fn lone_silent_worker_is_judged_by_its_cpu_time() {
    let scene = Scene { changed: [2; 3], ..Scene::new(30, true) };
    let using = |new_cpu_ms| {
        scene.run(1, &|_: &mut Dice, _, _| Second { new_cpu_ms, ..Second::default() }).finding
    };
    assert_eq!(using(Some(1)), "pause: idle");
    assert_eq!(using(Some(40)), "");
    assert_eq!(using(None), "less-work");
}

#[test]
fn bake_needs_time_until_the_worker_has_shown_work() {
    let scene = Scene::new(60, true);
    let starting_at = |start: u64| {
        let at = |_: &mut Dice, _, time| Second {
            new_lines: u64::from(time >= start),
            old_lines: 1,
            ..Second::default()
        };
        scene.run(1, &at).waited
    };
    assert!(starting_at(0) < 6);
    assert!((30..45).contains(&starting_at(30)));
}
