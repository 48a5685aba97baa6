//! Kills the agents and the leader at each step of a snapshot, a move and a restore. Each must
//! still end, with one whole copy in charge.

use std::{collections::BTreeSet, fs, path::Path, thread, time::Duration};

use serde_json::Value;
use walkdir::WalkDir;

use crate::{
    client::WAIT_MAX,
    data::{
        bank::{Bank, POSTGRES, SQLITE},
        teller::assert_none_failed,
    },
    site::Site,
    teardown,
};

const AGENTS: [&str; 2] = ["web-1", "web-2"];

/// Each write of the leader takes this long, so that no stage passes between two looks.
const WRITE_DELAY_MS: i64 = 40;

/// Who is killed, and when.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Victim {
    /// Either agent, at each crash point that it passes.
    AtPoints,
    /// Both agents, whenever the work enters another stage.
    Agents,
    /// The leader, whenever the work enters another stage.
    Leader,
}

struct Killer<'a> {
    bank: &'a Bank,
    points: BTreeSet<String>,
    /// The points at which an agent has died.
    passed: BTreeSet<String>,
}

impl Killer<'_> {
    /// Takes a snapshot, moves the data, and restores that snapshot.
    fn run_all(&mut self, victim: Victim) {
        let bank = self.bank;
        let pipeline = bank.database;
        let users = bank.teller.start_users();
        bank.teller.wait_for_transfers(5);
        let earlier = bank.teller.confirmed();
        let before = bank.volume(pipeline)["newest"]["number"].as_u64().unwrap();
        let taken = self.run(victim, &format!("data snapshot {pipeline}"));
        let snapshot = taken["newest"]["number"].as_u64().unwrap();
        assert!(snapshot > before, "{taken:#}");
        assert_none_failed(users);

        let users = bank.teller.start_users();
        let to = bank.other_target(pipeline);
        self.transfer(victim, &format!("data move {pipeline} --to {to}"), &to);
        bank.teller.wait_for_transfers(5);
        users.stop();
        bank.teller.assert_none_is_lost();

        let last = bank.teller.confirmed().pop_last().unwrap();
        self.transfer(victim, &format!("data restore {pipeline} --snapshot {snapshot} --yes"), &to);
        bank.teller.assert_has(&earlier);
        assert!(!bank.teller.books().contains(&last), "the newer data is still in charge");
        bank.teller.accept_restore();
    }

    #[track_caller]
    fn transfer(&mut self, victim: Victim, line: &str, to: &str) {
        let before = self.bank.volume(self.bank.database)["transfer"]["number"].clone();
        let transfer = &self.run(victim, line)["transfer"];
        assert_ne!(transfer["number"], before);
        assert_eq!(transfer["stage"], "done", "{transfer:#}");
        self.bank.assert_only_copy_in_use(self.bank.database, to);
        self.bank.wait_until_saved(self.bank.database);
    }

    /// Runs a command, and kills `victim` until the work has ended. Returns the volume.
    fn run(&mut self, victim: Victim, line: &str) -> Value {
        let bank = self.bank;
        let servers = &bank.site.servers;
        let armed = if victim == Victim::AtPoints { self.points.clone() } else { BTreeSet::new() };
        for point in &armed {
            AGENTS.into_iter().for_each(|agent| servers.inject(agent, point, 1));
        }

        // The command itself may fail when its server dies. The work must go on without it.
        thread::scope(|scope| {
            let command = scope.spawn(|| bank.try_swell(line));
            self.kill_while(victim, || !command.is_finished());
        });

        for point in armed {
            if AGENTS.map(|agent| servers.disarm(agent, &point)).contains(&false) {
                self.passed.insert(point);
            }
        }
        self.revive_agents(false);
        servers.wait_until("both agents are back", |_| {
            let state = |agent| bank.site.get(&format!("/v1/targets/{agent}"))["state"].clone();
            AGENTS.map(state) == ["connected", "connected"]
        });
        bank.volume(bank.database)
    }

    fn kill_while(&self, victim: Victim, is_command_running: impl Fn() -> bool) {
        let path = self.bank.volume_path(self.bank.database);
        let began = std::time::Instant::now();
        let mut stages = Vec::new();
        loop {
            let is_running = is_command_running();
            let stage = stage_of(&self.bank.site.get(&path));
            self.revive_agents(stage.as_deref() == Some("snapshot"));
            match stage {
                None if !is_running => break,
                Some(stage) if !stages.contains(&stage) => {
                    self.kill(victim);
                    stages.push(stage);
                }
                _ => thread::sleep(Duration::from_millis(20)),
            }
            teardown::fail_if_terminated("the work has ended");
            assert!(began.elapsed() < WAIT_MAX, "{victim:?}: the work is stuck after {stages:?}");
        }
        println!("{victim:?} was killed in {stages:?}");
        assert!(!stages.is_empty(), "the work has not begun");
    }

    fn kill(&self, victim: Victim) {
        let servers = &self.bank.site.servers;
        match victim {
            Victim::AtPoints => {}
            Victim::Agents => AGENTS.into_iter().for_each(|agent| servers.restart(agent)),
            Victim::Leader => {
                servers.restart(1);
                servers.wait_ready(1);
            }
        }
    }

    /// Starts the agents that have died. If the bank `must_serve`, it has to do so without them.
    fn revive_agents(&self, must_serve: bool) {
        for agent in AGENTS {
            if self.bank.site.servers.exit(agent).is_some() {
                if must_serve {
                    self.bank.teller.books();
                }
                self.bank.site.servers.restart(agent);
            }
        }
    }
}

/// The stage of the work on `volume`, if there is any.
fn stage_of(volume: &Value) -> Option<String> {
    if volume["transfer"]["ended"] == false {
        return volume["transfer"]["stage"].as_str().map(str::to_owned);
    }
    volume["taking"].is_u64().then(|| "snapshot".to_owned())
}

/// The crash points in the agent's work on data. `rehearsals::full::kills` has those of clones.
fn crash_points() -> BTreeSet<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/agent/src/data");
    let mut points = BTreeSet::new();
    let files = WalkDir::new(&folder).into_iter().filter_entry(|it| it.file_name() != "clones");
    for file in files.flatten() {
        let source = fs::read_to_string(file.path()).unwrap_or_default();
        let calls = source.split("crash::point(\"").skip(1);
        points.extend(calls.map(|rest| rest.split('"').next().unwrap().to_owned()));
    }
    assert!(points.len() >= 10, "crash points are not found in {}", folder.display());
    points
}

/// Kills each victim in turn. Returns the crash points at which no agent has died.
fn survive_kills(database: &str) -> BTreeSet<String> {
    let bank = Bank::open(Site::start(2), database);
    bank.site.servers.delay_disk(1, WRITE_DELAY_MS);
    let mut killer = Killer { bank: &bank, points: crash_points(), passed: BTreeSet::new() };
    for victim in [Victim::AtPoints, Victim::Agents, Victim::Leader] {
        bank.site.wait_for_agents(2);
        killer.run_all(victim);
    }
    &killer.points - &killer.passed
}

#[test]
fn frozen_database_stays_whole_whoever_is_killed_at_any_step() {
    assert_eq!(survive_kills(SQLITE), BTreeSet::new(), "nobody has died at these points");
}

#[test]
fn postgresql_stays_whole_whoever_is_killed_at_any_step() {
    assert!(survive_kills(POSTGRES).contains("agent::data_frozen"), "PostgreSQL was frozen");
}
