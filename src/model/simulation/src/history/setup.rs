//! The cluster that a history begins with.

use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::LazyLock,
};

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::Resources,
    fleet::{EnvironmentAction, FleetAction, PolicyLimits, TargetInfo, chunk::CHUNK_TARGETS},
    pipeline::{PipelineAction, Retention, Source},
};
use swell_rules::testing::{World, info};
use swell_values::{
    ids::PipelineName,
    testing::name,
    units::{Amount, ByteSize, Millis},
};

use super::History;
use crate::{
    agent::{Agent, Session},
    asleep::Asleep,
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

/// Kinds of releases: how instances start, further ports, and the `[deploy]` section.
const KINDS: [(&str, &str, &str); 10] = [
    ("beside", "", r#"waves = [1, "50%", "100%"]"#),
    (
        "beside",
        "",
        "waves = [1, '100%']\ntraffic = ['10%', '100%']\norder = 'region'\nmax_failures = 1\nkeep_warm = '1m'",
    ),
    (
        "beside",
        "",
        "waves = ['100%']\nanalysis.inconclusive = 'pause'\nkeep_warm = '0s'\ngates = [{ http = '/deep' }, { prometheus = 'up', above = 0 }]",
    ),
    (
        "beside",
        "",
        "strategy = 'rolling'\nmax_unavailable = 2\ngates = [{ prometheus = 'up', above = 0, on_failure = 'pause' }]",
    ),
    ("beside", "", "strategy = \"rolling\"\nmax_unavailable = \"30%\"\nauto = [\"main\"]"),
    ("beside", "", "waves = [1, \"100%\"]\nirreversible = true\nbake = \"20s\""),
    ("beside", ", admin = \"auto\"", "strategy = \"blue-green\"\nkeep_warm = \"2m\""),
    ("in-place", "", "strategy = \"rolling\"\nmax_unavailable = 2\nspread = \"zone\""),
    ("in-place", "", "waves = [2, \"100%\"]\nmax_unavailable = 2\nmax_failures = 1"),
    ("in-place", "", "waves = [1, \"50%\", \"100%\"]\nspread = \"zone\"\norder = \"region\""),
];

/// Index of the first kind of release that starts in place.
const IN_PLACE: usize = 7;

/// The pipeline file of each kind.
static FILES: LazyLock<Vec<PipelineFile>> = LazyLock::new(|| (0..KINDS.len()).map(file).collect());

fn file(kind: usize) -> PipelineFile {
    let (start, ports, deploy) = KINDS[kind];
    let bake =
        if deploy.contains("bake") || deploy.contains("rolling") { "" } else { "bake = \"15s\"" };
    let sections = ["production", "staging", "edge"].map(|environment| {
        let auto = if environment == "edge" {
            deploy.replace("auto = [\"main\"]", "")
        } else {
            deploy.to_owned()
        };
        format!("[deploy.{environment}]\n{auto}\n{bake}\n")
    });

    let text = format!(
        "[build]\nrun = \"make\"\n[package]\nrun = \"make install\"\n[service.web]\ncommand = [\"bin/web\"]\nstart = \"{start}\"\n\
         ports = {{ http = \"auto\"{ports} }}\nhealth = {{ port = \"http\", http = \"/healthz\" }}\n{}",
        sections.concat()
    );
    PipelineFile::parse(&text).unwrap_or_else(|error| panic!("{text}: {error:?}"))
}

/// Draws the pipeline file of a release that starts beside its predecessor.
pub fn beside_file(random: &mut Random) -> PipelineFile {
    FILES[random.below(IN_PLACE)].clone()
}

/// Properties of a target with `role`.
pub fn described(number: u32, role: &str) -> TargetInfo {
    let tier = if number.is_multiple_of(2) { "gold" } else { "plain" };
    let region = if number % 4 < 2 { "eu" } else { "us" };
    let labels = BTreeMap::from([("role".into(), role.into()), ("tier".into(), tier.into())]);
    TargetInfo { labels, region: region.into(), ..info(number) }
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
        let mut random = Random(seed);
        let mut world = World::new();
        let is_in_place = plant.is_some_and(Plant::needs_long_histories);
        let count = if is_in_place { 9 } else { 4 + random.below(6) as u32 };
        let mut pipelines: Vec<PipelineName> =
            ["shop", "stock", "mail"].into_iter().take(2 + random.below(2)).map(name).collect();
        pipelines.retain(|pipeline| !is_in_place || pipeline.as_str() == "stock");
        for pipeline in &pipelines {
            world.ok(PipelineAction::Create {
                name: pipeline.clone(),
                source: Source::Remote("https://git.example/shop".into()),
                file: "swell.toml".into(),
                concurrency: 1 + random.below(2) as u32,
                supersede: true,
                // The shortest retention, so that there are artifacts to delete.
                retention: Retention { releases: 3, age: Millis(0), ..Retention::default() },
                team: None,
            });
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
            rejected: BTreeMap::new(),
            happened: BTreeMap::new(),
            trace: VecDeque::new(),
            trace_max: super::TRACE,
            waits: BTreeMap::new(),
            in_flight: Vec::new(),
            clocks: BTreeMap::new(),
            asleep: Asleep::default(),
            step_clocks: Default::default(),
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
            begins_deployed: plant.map_or(seed % 11 < 5, Plant::needs_a_split),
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

    /// Draws the pipeline file of a release. Most files start their service in the way that is
    /// usual for the pipeline.
    pub fn draw_file(&mut self, pipeline: &PipelineName) -> PipelineFile {
        let is_usual = self.random.chance(85);
        let in_place = (pipeline.as_str() == "stock") == is_usual;
        let kinds = if in_place { IN_PLACE..KINDS.len() } else { 0..IN_PLACE };
        let kind = kinds.start + self.random.below(kinds.len());
        FILES[kind].clone()
    }
}
