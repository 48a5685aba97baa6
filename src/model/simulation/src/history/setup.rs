//! The cluster that a history begins with.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use swell_records::{
    build::Resources,
    fleet::{EnvironmentAction, FleetAction, PolicyLimits, TargetInfo, chunk::CHUNK_TARGETS},
    pipeline::{PipelineAction, Retention, Source},
    rollout::Purpose,
    team::Team,
};
use swell_rules::testing::{World, info};
use swell_values::{
    ids::PipelineName,
    testing::name,
    units::{Amount, ByteSize, Millis},
};

use super::{History, Step, files::DISKS, settings::set_secret};
use crate::{
    agent::{Agent, Session},
    asleep::Asleep,
    features::{Feature, Features},
    gateway::Gateway,
    invariants::Checks,
    plant::Plant,
    random::Random,
    server::Server,
    state,
};

const SERVERS: u64 = 3;
const GATEWAYS: usize = 2;

/// Chance that a runner loses an attempt in a step, in percent, for histories that lose runners
/// often.
pub const LOSSES_OFTEN: u64 = 80;

/// Maximum number of agents in a history.
pub const AGENTS_MAX: usize = 12;

/// Number of a history's initial targets that share a chunk, chosen by the seed. Most commands read
/// only some chunks, and bugs in that logic show only if there are several chunks.
const CHUNK_SIZES: [u32; 7] = [1, 2, 4, CHUNK_TARGETS, CHUNK_TARGETS, CHUNK_TARGETS, CHUNK_TARGETS];

/// The roles by which environments select targets. No environment selects the last role.
pub const ROLES: [&str; 3] = ["web", "staging", "none"];

/// Properties of a target with `role`.
pub fn described(number: u32, role: &str) -> TargetInfo {
    let tier = if number.is_multiple_of(2) { "gold" } else { "plain" };
    let region = if number % 4 < 2 { "eu" } else { "us" };
    let disk = DISKS[number as usize / 3 % 2];
    let labels = [("role", role), ("tier", tier), ("disk", disk)];
    let labels = labels.into_iter().map(|(label, value)| (label.into(), value.into())).collect();
    TargetInfo { labels, region: region.into(), ..info(number) }
}

pub fn create_pipeline(name: &PipelineName, concurrency: u32) -> PipelineAction {
    PipelineAction::Create {
        name: name.clone(),
        source: Source::Remote("https://git.example/shop".into()),
        file: "swell.toml".into(),
        concurrency,
        supersede: true,
        // The shortest retention, so that there are artifacts to delete.
        retention: Retention { releases: 3, age: Millis(0), ..Retention::default() },
        team: None,
    }
}

/// The initial role of a target. With `are_apart`, no target belongs to two environments.
fn first_role(number: u32, are_apart: bool) -> &'static str {
    if are_apart && number.is_multiple_of(2) {
        ROLES[2]
    } else {
        ROLES[usize::from(number % 3 == 2)]
    }
}

impl History {
    /// The role of a target before people change it.
    pub fn first_role(&self, number: u32) -> &'static str {
        first_role(number, self.are_apart)
    }

    pub fn new(seed: u64, plant: Option<Plant>) -> Self {
        let features = match plant {
            Some(plant) => Features::of(plant.features()),
            None => Features::draw(&mut Random(!seed)),
        };
        Self::with_features(seed, plant, features)
    }

    pub fn with_features(seed: u64, plant: Option<Plant>, features: Features) -> Self {
        let mut random = Random(seed);
        let mut world = World::new();
        let is_in_place = plant.is_some_and(Plant::needs_long_histories);
        let count = if is_in_place { 9 } else { 4 + random.below(6) as u32 };
        let mut pipelines: Vec<PipelineName> =
            ["shop", "stock", "mail"].into_iter().take(2 + random.below(2)).map(name).collect();
        pipelines.retain(|pipeline| !is_in_place || pipeline.as_str() == "stock");
        for pipeline in &pipelines {
            world.ok(create_pipeline(pipeline, 1 + random.below(2) as u32));
        }

        // The last environment shares targets with both others.
        let selectors = [
            ("production", "role", "web"),
            ("staging", "role", "staging"),
            ("edge", "tier", "gold"),
        ];
        let selectors: Vec<_> =
            selectors.into_iter().take(if pipelines.len() == 3 { 3 } else { 2 }).collect();

        for (environment, label, value) in &selectors {
            let max_first_wave = (*environment == "staging").then_some(Amount::Count(1));
            world.ok(EnvironmentAction::Create {
                name: name(environment),
                selector: BTreeMap::from([((*label).into(), (*value).into())]),
                policy: PolicyLimits { max_first_wave, ..PolicyLimits::default() },
            });
        }

        for runner in ["r1", "r2"] {
            let resources = Resources { cpu_millis: 4000, memory: ByteSize(8 << 30) };
            world.ok(FleetAction::RegisterRunner { name: name(runner), info: resources.into() });
        }

        if features.has(Feature::Secrets) {
            world.ok(set_secret(&pipelines));
        }
        if features.has(Feature::Images) {
            // With a second team, the sources of a team decide which images it may use.
            world.put(&Team::new(name("pay")));
        }

        let are_apart = seed % 5 < 2 && !is_in_place;
        let mut agents: Vec<Agent> =
            (0..count).map(|number| Agent::new(number, first_role(number, are_apart))).collect();
        let chunk_targets = CHUNK_SIZES[seed as usize % CHUNK_SIZES.len()];
        for agent in &mut agents {
            if agent.number.is_multiple_of(chunk_targets) {
                world.skip_to_next_chunk();
            }
            world.ok(FleetAction::Join { info: described(agent.number, agent.role) });
            agent.target = state::target_number(&world.tables, &Self::target_name(agent.number));
            let server = agent.number as usize % SERVERS as usize;
            agent.session = Some(Session { server, number: u64::from(agent.number) });
        }

        for server in 1..=SERVERS {
            let of_server = |agent: &&Agent| {
                agent.session.is_some_and(|session| session.server as u64 + 1 == server)
            };
            let connected =
                agents.iter().filter(of_server).filter_map(|agent| agent.target).collect();
            let action = state::presence(&world.tables, server, connected);
            world.ok(action);
        }

        let mut checks = Checks::default();
        checks.begin(&world);
        world.applied.clear();
        let servers = (1..=SERVERS).map(Server::new).collect();
        let mut history = Self {
            gateways: (0..GATEWAYS)
                .map(|number| Gateway { server: Some(number), ..Gateway::default() })
                .collect(),
            servers,
            agents,
            leader: 0,
            epoch: 1,
            environments: selectors.iter().map(|(environment, ..)| name(environment)).collect(),
            releases: pipelines.iter().map(|pipeline| (pipeline.clone(), Vec::new())).collect(),
            pipelines,
            checks,
            plant,
            applied: 0,
            kinds: BTreeSet::new(),
            ledger: Default::default(),
            progress: 0,
            leads_since: world.now,
            images: Default::default(),
            backup: None,
            generation: 0,
            is_settling: false,
            fixes: BTreeSet::new(),
            rejected: BTreeMap::new(),
            happened: BTreeMap::new(),
            trace: Default::default(),
            waits: BTreeMap::new(),
            in_flight: Vec::new(),
            clocks: BTreeMap::new(),
            asleep: Asleep::default(),
            reconciler: Default::default(),
            gone_since: BTreeMap::new(),
            routings: Vec::new(),
            newest_routed: 0,
            snapshot: Rc::default(),
            routes_checked: 0,
            sessions: u64::from(count),
            faults: true,
            are_apart,
            next_commit: 1,
            losses: [5, 5, LOSSES_OFTEN][seed as usize % 3],
            absence: [5, 5, 5, 60][seed as usize % 4],
            begins_watched: plant.map_or(seed % 7 == 6, |plant| plant.notice() == "watch:"),
            begins_deployed: match plant {
                Some(plant) => plant.needs_a_stable_release() || features.count() > 0,
                None => seed % 11 < if features.count() > 0 { 9 } else { 5 },
            },
            data_grows: seed % 13 < 4,
            snapshots_fail: false,
            fate: super::clones::Fate::Harmless,
            hung_clones: BTreeSet::new(),
            migrations_are_idempotent: seed % 17 < 4,
            features,
            world,
            random,
        };

        if history.environments.len() == 3 {
            history.note("targets of two environments overlap");
        }
        for server in 0..history.servers.len() {
            history.refresh(server);
        }
        history
    }

    /// Takes the steps before the faults begin. Many histories begin with something to lose: a
    /// stable release, its data, a backup, and the rollout of a second release at a random point.
    pub(super) fn begin(&mut self) -> Step {
        self.faults = false;
        if self.has(Feature::Images) {
            self.provide_base_image()?;
        }
        if self.begins_deployed || self.begins_watched {
            let shop = name("shop");
            if self.has(Feature::Data) {
                self.deploy_calmly(&name("stock"), usize::MAX)?;
            }
            self.deploy_calmly(&shop, usize::MAX)?;
            if self.has(Feature::Restore) {
                self.back_up()?;
            }
            let rounds = if self.begins_watched { usize::MAX } else { self.random.below(24) };
            self.deploy_calmly(&shop, rounds)?;
        }

        self.faults = true;
        if self.begins_watched {
            for _ in 0..4 {
                self.run_watches()?;
            }
        }
        Ok(())
    }

    /// Deploys a new release to production, and gives its rollout at most `rounds`.
    fn deploy_calmly(&mut self, pipeline: &PipelineName, rounds: usize) -> Step {
        let Some(release) = self.push_quietly(pipeline)? else { return Ok(()) };
        self.start(name("production"), release, Purpose::Deploy)?;
        for _ in 0..rounds.min(60) {
            if self.open_rollouts().is_empty() {
                break;
            }
            self.calm_round()?;
        }
        Ok(())
    }
}
