//! The pipeline files of releases. A file has one of a few strategies, and a section for each
//! feature of the history that its pipeline uses.

use std::fmt::Write as _;

use swell_pipeline_file::PipelineFile;
use swell_values::ids::PipelineName;

use super::History;
use crate::features::Feature;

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
        "waves = ['100%']\nanalysis.inconclusive = 'pause'\nkeep_warm = '0s'\ngates = [{ http = '/deep', service = 'web' }, { prometheus = 'up', above = 0 }]",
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

/// The values of the label `disk`, by which services select targets. No service selects the last.
pub const DISKS: [&str; 3] = ["ssd", "hdd", "none"];

/// Where the program of a release comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Script,
    Dockerfile,
}

/// Whether `pipeline` is the application, which has the accessory. It may have been renamed.
pub fn is_shop(pipeline: &PipelineName) -> bool {
    pipeline.as_str().starts_with("shop")
}

/// Whether `pipeline` is the one that usually starts in place, and has a service with data.
pub fn is_stock(pipeline: &PipelineName) -> bool {
    pipeline.as_str().starts_with("stock")
}

impl History {
    /// Draws the pipeline file of a release. Most files start their service in the way that is
    /// usual for the pipeline.
    pub fn draw_file(&mut self, pipeline: &PipelineName, origin: Origin) -> PipelineFile {
        let is_usual = self.random.chance(85) || self.has_data(pipeline);
        let in_place = is_stock(pipeline) == is_usual;
        self.draw_file_that_starts(in_place, pipeline, origin)
    }

    /// Draws the pipeline file of a release that starts in the way that is usual for `pipeline`.
    pub fn draw_usual_file(&mut self, pipeline: &PipelineName) -> PipelineFile {
        self.draw_file_that_starts(is_stock(pipeline), pipeline, Origin::Script)
    }

    fn draw_file_that_starts(
        &mut self,
        in_place: bool,
        pipeline: &PipelineName,
        origin: Origin,
    ) -> PipelineFile {
        let kinds = if in_place { IN_PLACE..KINDS.len() } else { 0..IN_PLACE };
        // A fix has the plainest strategy, and no selectors.
        let choice = if self.is_settling { 0 } else { self.random.below(kinds.len()) };
        let (start, ports, deploy) = KINDS[kinds.start + choice];
        let mut text = match origin {
            Origin::Script => "build.run = 'make'\npackage.run = 'make install'\n".to_owned(),
            Origin::Dockerfile => "build.dockerfile = 'Dockerfile'\n".to_owned(),
        };

        text += &self.web_section(start, ports);
        if self.has(Feature::Placement) || self.has_accessory(pipeline) {
            text += "[service.jobs]\ncommand = ['bin/jobs']\n";
            if origin == Origin::Dockerfile && self.random.chance(50) {
                text += "build = 'jobs'\n";
            }
            text += &self.placement_keys();
        }
        if self.has_data(pipeline) {
            text += &self.data_section();
        }
        if self.has_accessory(pipeline) && (self.is_settling || self.random.chance(90)) {
            text += &self.accessory_section();
        }

        let (tasks, steps) = self.tasks_of_file();
        text += &tasks;
        text += &deploy_sections(&format!("{steps}{deploy}"));
        PipelineFile::parse(&text).unwrap_or_else(|error| panic!("{text}: {error:?}"))
    }

    pub fn has_data(&self, pipeline: &PipelineName) -> bool {
        self.has(Feature::Data) && is_stock(pipeline)
    }

    pub fn has_accessory(&self, pipeline: &PipelineName) -> bool {
        self.has(Feature::Accessory) && is_shop(pipeline)
    }

    fn web_section(&mut self, start: &str, ports: &str) -> String {
        let mut text = format!(
            "[service.web]\ncommand = ['bin/web']\nstart = '{start}'\n\
             ports = {{ http = 'auto'{ports} }}\nhealth = {{ port = 'http', http = '/healthz' }}\n"
        );
        if self.has(Feature::Secrets) {
            text += "secrets = { DB = 'db' }\n";
        }
        if self.has(Feature::Sites) {
            text += "env.SITE = '${url}'\n";
        }
        text + &self.placement_keys()
    }

    /// A selector and a count for a service without data, or neither.
    fn placement_keys(&mut self) -> String {
        let mut text = String::new();
        if !self.has(Feature::Placement) || self.is_settling {
            return text;
        }
        if self.random.chance(25) {
            writeln!(text, "select.disk = '{}'", DISKS[self.random.below(2)]).unwrap();
        }
        if self.random.chance(60) {
            writeln!(text, "instances = {}", self.draw_count()).unwrap();
        }
        text
    }

    /// A number of instances for a service without data.
    pub fn draw_count(&mut self) -> u32 {
        1 + (self.random.below(2) * self.random.below(8)) as u32
    }

    /// A number of instances for a service with data.
    pub fn draw_count_with_data(&mut self) -> u32 {
        if self.data_grows { 1 + self.random.below(3) as u32 } else { 1 }
    }

    fn data_section(&mut self) -> String {
        let mut text = "[service.files]\ncommand = ['bin/files']\ndata = ['rows']\n\
            ports = { http = 'auto' }\nhealth = { port = 'http', http = '/healthz' }\n"
            .to_owned();
        if self.random.chance(20) && !self.is_settling {
            writeln!(text, "select.disk = '{}'", DISKS[self.random.below(2)]).unwrap();
        }
        if self.has(Feature::Sites) && !self.is_settling && self.random.chance(40) {
            text += "network = 'private'\npublish = ['2222:22']\n";
        }
        if !self.data_grows || !self.is_settling && self.random.chance(65) {
            writeln!(text, "instances = {}", self.draw_count_with_data()).unwrap();
        }
        text
    }

    fn accessory_section(&mut self) -> String {
        let version = self.random.below(3);
        let password = if self.has(Feature::Secrets) { "secrets = { DB = 'db' }\n" } else { "" };
        format!(
            "[accessory.db]\ncommand = ['bin/db', 'v{version}']\ndata = ['rows']\n\
             ports = {{ sql = 5432 }}\n{password}"
        )
    }

    /// The sections of tasks, and the keys that run them during a rollout.
    fn tasks_of_file(&mut self) -> (String, String) {
        let mut tasks = String::new();
        let mut steps = String::new();
        if self.has(Feature::Migrations) && self.random.chance(80) {
            let idempotent = self.migrations_are_idempotent;
            tasks += "[task.migrate]\nservice = 'web'\ncommand = ['migrate']\n";
            writeln!(tasks, "idempotent = {idempotent}").unwrap();
            steps += "before = 'migrate'\n";
        }
        if self.has(Feature::Jobs) {
            tasks += "[task.report]\nservice = 'web'\ncommand = ['report']\ncron = '* * * * *'\n";
            if self.random.chance(30) {
                tasks += "[task.announce]\nservice = 'web'\ncommand = ['announce']\n";
                steps += "after = 'announce'\n";
            }
        }
        (tasks, steps)
    }
}

fn deploy_sections(keys: &str) -> String {
    let bake = if keys.contains("bake") || keys.contains("rolling") { "" } else { "bake = '15s'" };
    let section = |environment| {
        let keys =
            if environment == "edge" { keys.replace("auto = [\"main\"]", "") } else { keys.into() };
        format!("[deploy.{environment}]\n{keys}\n{bake}\n")
    };
    ["production", "staging", "edge"].map(section).concat()
}
