//! Evaluates the judge on simulated rollouts with fixed seeds, and compares it with two simpler
//! rules. `cargo xtask judge` runs this program.
//!
//! Prints a section of docs/internals/benchmark-tables.md, and writes the plot to the file that its
//! argument names.

mod plot;
mod rollout;
mod traffic;

use crate::{
    rollout::{Ending, RULES, Stop},
    traffic::{BAD, GOOD, Scenario},
};

const GOOD_RUNS: u64 = 300;
const BAD_RUNS: u64 = 100;

/// The results of one rule over all runs of a scenario.
struct Score {
    rolled_back_percent: f64,
    paused_percent: f64,
    /// Median number of harmed users. A rollout that was never stopped counts with all its users.
    harmed_users: usize,
    /// Median time until the rollout was stopped. `None` if most rollouts were never stopped.
    seconds: Option<u64>,
}

/// A scenario's name, and a score for each of [`RULES`].
type Row = (&'static str, [Score; 3]);

fn score(endings: &[Ending]) -> Score {
    let percent = |stop| {
        100.0 * endings.iter().filter(|ending| ending.stop == Some(stop)).count() as f64
            / endings.len() as f64
    };
    Score {
        rolled_back_percent: percent(Stop::RolledBack),
        paused_percent: percent(Stop::Paused),
        harmed_users: median(endings.iter().map(|ending| ending.harmed_users)),
        seconds: Some(median(
            endings.iter().map(|ending| ending.stop.map_or(u64::MAX, |_| ending.seconds)),
        ))
        .filter(|seconds| *seconds < u64::MAX),
    }
}

fn median<T: Ord + Copy>(values: impl Iterator<Item = T>) -> T {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    values[values.len() / 2]
}

fn rows(scenarios: &[Scenario], runs: u64, first_seed: u64) -> Vec<Row> {
    let row = |(scenario, number): (&Scenario, u64)| {
        eprintln!("{}: {runs} rollouts", scenario.name);
        let endings: Vec<_> =
            (0..runs).map(|run| rollout::run(scenario, first_seed + number * runs + run)).collect();
        (
            scenario.name,
            [0, 1, 2].map(|rule| {
                score(&endings.iter().map(|endings| endings[rule]).collect::<Vec<_>>())
            }),
        )
    };
    scenarios.iter().zip(0..).map(row).collect()
}

fn print_section(good: &[Row], bad: &[Row]) {
    let [_, plain, kayenta] = RULES;
    println!(
        "## The judge in simulation

`cargo xtask judge` writes this section. It drives the real recorder and judge with seeded traffic, so each run gives the same numbers.
[How the judge works](../concepts/judge.md) explains the rules.

Each rollout has two targets and gives the new release 5 %, 25 % and 50 % of the users, for five minutes each. The service gets 100 requests a
second from 20,000 users of very unequal activity. It normally fails 1 % of them and answers in about 50 ms. Two simpler rules see the same
traffic, and roll back when they hold at a full minute: the judge's own plain rule, and Kayenta's rule on the error rate and the mean latency
of each ten seconds.

![Good releases that were stopped, and users harmed by bad ones](../images/judge.svg)

**Good releases**, {GOOD_RUNS} rollouts each. The aims are less than 1 % false alarms and less than 2 % needless pauses.

| scenario | judge: false alarms | judge: needless pauses | {plain}: false alarms | {kayenta}: false alarms |
| --- | ---: | ---: | ---: | ---: |"
    );

    for (name, [judge, plain, kayenta]) in good {
        let cells = [
            judge.rolled_back_percent,
            judge.paused_percent,
            plain.rolled_back_percent,
            kayenta.rolled_back_percent,
        ];
        println!("| {name} | {} |", cells.map(|percent| format!("{percent:.1} %")).join(" | "));
    }

    println!(
        "
**Bad releases**, {BAD_RUNS} rollouts each. A cell gives the share of rollouts that were stopped, the median time until then, and the median
number of users who got an error or a slow answer because of the release.

| scenario | judge | {plain} | {kayenta} |
| --- | --- | --- | --- |"
    );

    for (name, scores) in bad {
        let cells = scores.each_ref().map(|score| {
            let paused = if score.paused_percent > 0.0 {
                format!(" ({:.0} % by a pause)", score.paused_percent)
            } else {
                String::new()
            };
            let seconds = score.seconds.map_or(String::new(), |seconds| format!(", {seconds} s"));
            format!(
                "{:.0} %{paused}{seconds}, {} users",
                score.rolled_back_percent + score.paused_percent,
                score.harmed_users
            )
        });
        println!("| {name} | {} |", cells.join(" | "));
    }

    println!(
        "
The judge gains most where a release is badly broken. It is slower than the simpler rules on a defect near the limit, on a slow tail and with few
users. That is the price of counting users and of ignoring short stalls.

The scenarios:
"
    );

    for scenario in GOOD.iter().chain(&BAD).filter(|scenario| !scenario.description.is_empty()) {
        println!("- *{}*: {}", scenario.name, scenario.description);
    }
}

fn main() -> std::io::Result<()> {
    let good = rows(&GOOD, GOOD_RUNS, 0);
    let bad = rows(&BAD, BAD_RUNS, 1_000_000);
    print_section(&good, &bad);
    std::env::args_os().nth(1).map_or(Ok(()), |file| std::fs::write(file, plot::svg(&good, &bad)))
}
