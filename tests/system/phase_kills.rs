//! Sends kill -9 to the runner, the shim and the server in each phase of a build. The build must
//! finish exactly once, and its log must have each line exactly once.
//!
//! `SEED=N SEEDS=50 cargo nextest run --workspace --all-features -P long -E 'test(/^phase_kills/)'`
//! runs 50 builds, starting at seed N.

use std::{fs, process::Command, time::Duration};

use crate::{
    faults::{Dice, Victim, number_from},
    harness::{Client, Dev, Repo, example, require_root},
    runners::{gate, gate_processes},
    servers::{Servers, Setup},
};

const RUNNER: &str = "runner-1";
const SCRIPTED: [&str; 3] = ["build", "test", "package"];

/// Every combination of a phase and a victim that exists in that phase. The first five run by
/// default, and cover every phase and every victim.
#[rustfmt::skip]
const CASES: [(&str, Victim); 13] = [
    ("checkout", Victim::Runner), ("build", Victim::Server), ("test", Victim::Shim), ("package", Victim::Runner),
    ("upload", Victim::Server), ("checkout", Victim::Server), ("build", Victim::Runner), ("build", Victim::Shim),
    ("test", Victim::Runner), ("test", Victim::Server), ("package", Victim::Shim), ("package", Victim::Server),
    ("upload", Victim::Runner),
];

/// A pipeline file in which each phase prints 2,000 lines in pieces and then waits at its gate. A
/// phase fails if it runs twice in the same workspace.
fn file(client: &Client) -> String {
    let section = |phase| {
        let print = format!(
            "for i in $(seq 10 29); do seq -f '{phase} line %g' ${{i}}00 ${{i}}99; sleep 0.01; done"
        );
        let wait = format!("PHASE={phase} {} || true", gate(client));
        format!(
            "[{phase}]\nrun = '''\nmkdir $OUT/{phase}\nexec 2>/dev/null\n{print} &\n{wait}\nwait\ncp seed $OUT\n'''\n"
        )
    };
    SCRIPTED.map(section).concat()
}

/// Opens the gates of other phases until the build waits at the gate of `phase`. Returns the
/// process id of that gate.
fn advance_to(client: &Client, phase: &str) -> i32 {
    let mut found = None;
    client.wait_until(&format!("the build stands in {phase}"), |client| {
        for pid in gate_processes(client) {
            match fs::read_to_string(format!("/proc/{pid}/environ")).unwrap_or_default() {
                variables if variables.contains(&format!("PHASE={phase}")) => found = Some(pid),
                variables if variables.contains("PHASE=") => Dev::kill(pid),
                _ => {}
            }
        }
        found.is_some()
    });
    found.unwrap()
}

/// Lets build `id` reach `phase` and keeps it there. Returns the process of its gate, if it has
/// one.
fn hold_in(servers: &Servers, id: &str, phase: &str) -> Option<i32> {
    let client = servers.at(1);
    let attempt = servers.data(RUNNER).join(format!("attempts/{id}-1"));
    let has_logged = |text: &str| {
        Command::new("grep")
            .args(["-rqs", text])
            .arg(attempt.join("log"))
            .status()
            .unwrap()
            .success()
    };

    match phase {
        "checkout" => client.wait_until("the checkout has begun", |_| has_logged("checking out")),
        "upload" => {
            let last_gate = advance_to(&client, "package");
            servers.pause(1);
            Dev::kill(last_gate);
            client.wait_until("the upload has begun", |_| has_logged("packed "));
        }
        _ => return Some(advance_to(&client, phase)),
    }
    None
}

#[test]
fn build_is_finished_once_with_its_whole_log_whatever_is_killed_in_any_phase() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, runners: 1, ..Setup::default() });
    let client = servers.at(1);
    let attempts = servers.data(RUNNER).join("attempts");
    client.ok(&["repo", "create", "shop"]);
    client.ok(&["pipeline", "create", "shop", "--repo", "shop"]);

    let repo = Repo::of(client.folder.path(), "shop", &example("hello"));
    let shims = || client.processes(&["swell shim", &attempts.to_string_lossy()]);
    let whole: Vec<_> = SCRIPTED
        .iter()
        .flat_map(|phase| (1000..3000).map(move |line| format!("{phase} line {line}")))
        .collect();
    let first = number_from("SEED", 0);
    for (earlier, seed) in (first..first + number_from("SEEDS", 5)).enumerate() {
        let mut dice = Dice::new(seed);
        let (phase, victim) = CASES[seed as usize % CASES.len()];
        eprintln!("seed {seed}: {} in {phase}", victim.name());
        servers.inject(
            RUNNER,
            "attempt::disk_delay_ms",
            if phase == "checkout" { 600_000 } else { 0 },
        );
        repo.write("swell.toml", &file(&client)).write("seed", &seed.to_string()).commit("next");
        repo.push_until_taken(&client, "shop");
        let id = client.newest_build("shop", earlier);
        let waiting = hold_in(&servers, &id, phase);
        // Picks a random moment within the phase.
        std::thread::sleep(Duration::from_millis(dice.below(100)));
        if victim == Victim::Shim {
            shims().into_iter().for_each(Dev::kill);
        } else {
            let process = if victim == Victim::Runner { RUNNER } else { "server-1" };
            servers.kill(process);
            // In half of the cases the phase ends while the victim is down.
            if let Some(waiting) = waiting
                && dice.below(100) < 50
            {
                let running = shims();
                Dev::kill(waiting);
                client.wait_until("the phase has ended", |_| {
                    !shims().iter().any(|shim| running.contains(shim))
                });
            }
            servers.restart(process);
        }
        servers.resume(1);
        servers.inject(RUNNER, "attempt::disk_delay_ms", 0);
        client.wait_until("the build has ended", |client| {
            gate_processes(client).into_iter().for_each(Dev::kill);
            client.try_get(&format!("/v1/builds/{id}")).is_some_and(|build| build["ended"] == true)
        });

        // A phase dies with its shim. The build then needs a second attempt, because a phase is
        // never rerun on its own leftovers.
        let build = client.ended_build(&id);
        let needed = if victim == Victim::Shim { 2 } else { 1 };
        assert!(
            build["state"] == "ready-to-deploy"
                && build["attempts"].as_array().unwrap().len() == needed,
            "{build:#}"
        );
        let log = client.ok(&["logs", &id]);
        assert!(
            log.lines().filter(|line| line.contains(" line ")).eq(whole.iter().map(String::as_str)),
            "{log}"
        );
        assert_eq!(
            ["checking out", "running `", "packed "].map(|text| log.matches(text).count()),
            [1, 3, 1]
        );
        assert_eq!(
            client.get("/v1/pipelines/shop")["newest_release"],
            format!("shop@{}", earlier + 1)
        );
        client.wait_until("nothing is left", |_| {
            fs::read_dir(&attempts).unwrap().next().is_none() && shims().is_empty()
        });
    }
    servers.assert_all_run();
}
