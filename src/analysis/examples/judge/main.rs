//! Evaluates the judge on simulated rollouts with fixed seeds, and compares it with two simpler
//! rules. `cargo xtask judge` runs this program.
//!
//! Prints a section of docs/internals/benchmark-tables.md, and writes the plot to the file that its
//! argument names. For a quick look, set `JUDGE_RUNS` to a small number of rollouts.

mod plot;
mod rollout;
mod scenarios;
mod traffic;

use crate::{
    rollout::{Ending, RULES, Stop},
    scenarios::{BAD, GOOD, SMALL_BAD, SMALL_GOOD, Scenario},
};

/// The number of rollouts of each scenario.
const RUNS: u64 = 100;

/// The results of one rule over all runs of a scenario.
struct Score {
    rolled_back_percent: f64,
    paused_percent: f64,
    warned_percent: f64,
    /// Median number of harmed users. A rollout that was never stopped counts with all its users.
    harmed_users: usize,
    harmed_requests: usize,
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
    let warned = endings.iter().filter(|ending| ending.is_warned).count();
    Score {
        warned_percent: 100.0 * warned as f64 / endings.len() as f64,
        rolled_back_percent: percent(Stop::RolledBack),
        paused_percent: percent(Stop::Paused),
        harmed_users: median(endings.iter().map(|ending| ending.harmed_users)),
        harmed_requests: median(endings.iter().map(|ending| ending.harmed_requests)),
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

fn rows(scenarios: &[Scenario], runs: u64, first_seed: u64, rules: usize) -> Vec<Row> {
    let row = |(scenario, number): (&Scenario, u64)| {
        eprintln!("{}: {runs} rollouts", scenario.name);
        let endings: Vec<_> = (0..runs)
            .map(|run| rollout::run(scenario, first_seed + number * runs + run, rules))
            .collect();
        (
            scenario.name,
            [0, 1, 2].map(|rule| {
                score(&endings.iter().map(|endings| endings[rule]).collect::<Vec<_>>())
            }),
        )
    };
    scenarios.iter().zip(0..).map(row).collect()
}

fn print_section(good: &[Row], bad: &[Row], runs: u64) {
    let [_, plain, kayenta] = RULES;
    println!(
        "## The judge in simulation

`cargo xtask judge` writes this section. It drives the real recorder and judge with seeded traffic, so each run gives the same numbers.
[How the judge works](../concepts/judge.md) explains the rules.

Each rollout has two targets and gives the new release 5 %, 25 % and 50 % of the users, for five minutes each. The service gets 100 requests a
second from 20,000 users of very unequal activity, on nine routes. It normally fails 1 % of them and answers in about 50 ms. Two simpler rules see the same
traffic, and roll back when they hold at a full minute: the judge's own plain rule, and Kayenta's rule on the error rate and the mean latency
of each ten seconds.

![Good releases that were stopped, and users harmed by bad ones](../images/judge.svg)

**Good releases**, {runs} rollouts each. The aims are less than 1 % false alarms and less than 2 % needless pauses.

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
**Bad releases**, {runs} rollouts each. A cell gives the share of rollouts that were stopped, the median time until then, and the median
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

fn print_small_site(good: &[Row], bad: &[Row]) {
    println!(
        "
**A smaller site** gets 40 requests a second from 1,000 users, unless the row says otherwise. Times and harmed requests are medians.

| good release | rolled back | paused | warned of a route |
| --- | ---: | ---: | ---: |"
    );
    for (name, [judge, ..]) in good {
        println!(
            "| {name} | {:.1} % | {:.1} % | {:.1} % |",
            judge.rolled_back_percent, judge.paused_percent, judge.warned_percent
        );
    }

    println!(
        "\n| bad release | rolled back | paused | warned of a route | after | harmed requests |"
    );
    println!("| --- | ---: | ---: | ---: | ---: | ---: |");
    for (name, [judge, ..]) in bad {
        let after = judge.seconds.map_or(String::new(), |seconds| format!("{seconds} s"));
        println!(
            "| {name} | {:.0} % | {:.0} % | {:.0} % | {after} | {} |",
            judge.rolled_back_percent,
            judge.paused_percent,
            judge.warned_percent,
            judge.harmed_requests
        );
    }
}

fn print_false_alarms(good: &[&Row], runs: u64) {
    let mean = |percent: fn(&Score) -> f64| {
        good.iter().map(|(_, [judge, ..])| percent(judge)).sum::<f64>() / good.len() as f64
    };
    println!(
        "\nOf all {} good releases, the judge rolled back {:.2} %, paused {:.2} % and warned of a route in {:.2} %.",
        good.len() as u64 * runs,
        mean(|score| score.rolled_back_percent),
        mean(|score| score.paused_percent),
        mean(|score| score.warned_percent)
    );
}

fn main() -> std::io::Result<()> {
    let runs =
        std::env::var("JUDGE_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(RUNS).max(1);
    let good = rows(&GOOD, runs, 0, RULES.len());
    let bad = rows(&BAD, runs, 1_000_000, RULES.len());
    let small_good = rows(&SMALL_GOOD, runs, 2_000_000, 1);
    let small_bad = rows(&SMALL_BAD, runs, 3_000_000, 1);

    print_section(&good, &bad, runs);
    print_small_site(&small_good, &small_bad);
    print_false_alarms(&Vec::from_iter(good.iter().chain(&small_good)), runs);
    std::env::args_os().nth(1).map_or(Ok(()), |file| std::fs::write(file, plot::svg(&good, &bad)))
}
