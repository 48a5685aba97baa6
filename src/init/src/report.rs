//! Tells the user what a draft contains, what is uncertain, and which commands come next.

use std::{collections::BTreeSet, fmt};

use serde::Serialize;

use crate::{
    draft::{Draft, Service},
    hazards::{DEBUG_IN_CODE, Hazard, HazardKind},
    text::{file_name, name_from, printable, quote},
};

/// Maximum number of unset variables that the text names.
const UNSET_SHOWN_MAX: usize = 12;

/// What the user should know about a pipeline file. It contains no secret's value.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The kind of project, such as "Django".
    pub kind: String,
    /// The files that decided the kind.
    pub origin: String,
    /// Whether nothing says how to run the project, so that the user must fill in the command.
    #[serde(skip)]
    pub is_form: bool,
    /// One line for the build, and one for each service, accessory and task.
    pub summary: Vec<String>,
    /// Guesses that may be wrong, and settings that are missing.
    pub checks: Vec<String>,
    /// Files and keys that had no effect.
    pub unused: Vec<String>,
    /// Variables that the project knows, and that the file does not set.
    pub unset: Vec<String>,
    /// Shell commands that create the repository and the pipeline.
    pub setup: Vec<String>,
    /// Shell commands that set the secrets. They must run in one shell, after `setup`.
    pub secrets: Vec<String>,
    /// What `swell launch` would do, and what it needs for that.
    #[serde(skip)]
    pub launch: String,
}

impl Report {
    /// Reports on `draft`, for the project in `folder` whose pipeline file is `file`.
    pub(crate) fn of(draft: &Draft, repository: &str, folder: &str, file: &str) -> Self {
        let repository = name_from(repository);
        let pipeline =
            if folder.is_empty() { repository.clone() } else { name_from(file_name(folder)) };
        let mut create = format!("swell pipeline create {pipeline} --repo {repository}");
        if file != "swell.toml" {
            create += &format!(" --file {}", quote(file));
        }

        let tasks = draft.tasks.iter().map(|task| &task.settings);
        let all: Vec<&Service> =
            draft.accessories.iter().chain(&draft.services).chain(tasks).collect();
        let of_services =
            all.iter().flat_map(|it| it.secrets.values().chain(it.secret_files.values()));
        let used: BTreeSet<&String> = of_services.collect();
        let is_unset = |name: &&String| !all.iter().any(|service| service.has_variable(name));

        let clean = |lines: &[String]| lines.iter().map(|line| printable(line)).collect();
        Self {
            kind: draft.kind.clone(),
            origin: printable(&draft.origin),
            is_form: draft.is_form,
            summary: clean(&summary(draft)),
            checks: clean(&draft.checks),
            unused: clean(&draft.unused),
            unset: draft.unset.iter().filter(is_unset).map(|name| printable(name)).collect(),
            setup: clean(&[format!("swell repo create {repository}"), create]),
            secrets: clean(&draft.secrets.commands(&used, &draft.build.secrets, &pipeline)),
            launch: String::new(),
        }
    }
}

/// Offers `swell launch`, with all that would keep it from serving `draft`.
pub(crate) fn launch_advice(draft: &Draft, hazards: &[Hazard]) -> String {
    let stop = |what: &str, kind: HazardKind| {
        format!("it stops for {what}: change that, or accept it with {}", kind.flag())
    };
    let of_file = |it: &Hazard| stop(&format!("{} ({})", it.service, it.detail), it.kind);
    let mut limits = Vec::from_iter(hazards.iter().map(of_file));
    let in_code = draft.checks.iter().filter_map(|note| note.strip_prefix(DEBUG_IN_CODE));
    limits.extend(in_code.map(|note| stop(&format!("the code ({note})"), HazardKind::Debug)));

    let names = |is_wanted: fn(&Service) -> bool| {
        Vec::from_iter(draft.services.iter().filter(|it| is_wanted(it)).map(|it| it.name.as_str()))
    };
    match (&names(Service::is_public)[..], &names(Service::takes_requests)[..]) {
        (_, []) | ([_], _) => {}
        ([], internal) => limits.push(format!(
            "no service is public: to let anybody reach one, add `--publish {}`",
            if let [only] = internal { only } else { "SERVICE" }
        )),
        (public, _) if public.contains(&"web") => {}
        (public, _) => limits.push(format!(
            "several services are public: only with --domain, add `--publish SERVICE` to say \
             which of {} gets it",
            public.join(", ")
        )),
    }

    let but = if limits.is_empty() { "" } else { ", but:" };
    let lines = limits.iter().map(|line| format!("\n  - {}", printable(line)));
    format!("`swell launch` does all of this for you{but}{}", String::from_iter(lines))
}

fn summary(draft: &Draft) -> Vec<String> {
    let mut rows = Vec::new();
    let build = &draft.build;
    if let Some(dockerfile) = &build.dockerfile {
        rows.push(("build", dockerfile.path.clone()));
    } else if !build.run.is_empty() {
        let place = |image| format!("in the image {image}");
        rows.push(("build", build.image.as_ref().map_or("with the runner's tools".into(), place)));
    }
    for service in draft.services.iter().chain(&draft.accessories) {
        rows.push((&service.name, describe(service)));
    }
    for task in &draft.tasks {
        let is_before = draft.before.as_ref() == Some(&task.settings.name);
        let when = if is_before { "before each deploy" } else { "on request" };
        rows.push((&task.settings.name, format!("{}, {when}", describe(&task.settings))));
    }

    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    rows.iter().map(|(name, text)| format!("{name:<width$}  {text}")).collect()
}

fn describe(service: &Service) -> String {
    let command = service.command_line();
    let mut parts = vec![match (&service.site, &service.image) {
        (Some(_), _) => "static files".to_owned(),
        (None, Some(image)) if service.command.is_empty() => image.clone(),
        _ if !command.is_empty() => command.trim().lines().last().unwrap_or_default().to_owned(),
        _ => "the image's command".to_owned(),
    }];
    parts.extend(service.build.iter().map(|build| format!("built from {}", build.path)));
    parts.extend(service.ports.values().flatten().map(|port| format!("port {port}")));
    if service.is_internal {
        parts.push("internal".to_owned());
    }
    parts.extend(service.probe.path.iter().map(|path| format!("probed at {path}")));
    if service.takes_requests() && !service.probe.command.is_empty() {
        parts.push("probed by its health check".to_owned());
    }
    parts.extend(service.files.keys().map(|path| format!("mounts {path}")));
    for (name, path) in &service.data {
        parts.push(format!("keeps {}", path.clone().unwrap_or(format!("${{data}}/{name}"))));
    }
    parts.join(", ")
}

impl Report {
    /// The report without its commands.
    pub fn findings(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        self.write_findings(&mut text).ok();
        text
    }

    fn write_findings(&self, f: &mut impl fmt::Write) -> fmt::Result {
        self.summary.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        for (title, notes) in [("Check", &self.checks), ("Not used", &self.unused)] {
            if !notes.is_empty() {
                writeln!(f, "\n{title}:")?;
                notes.iter().try_for_each(|note| writeln!(f, "  - {note}"))?;
            }
        }

        if !self.unset.is_empty() {
            let shown = &self.unset[..self.unset.len().min(UNSET_SHOWN_MAX)];
            writeln!(f, "\nNot set (add those that you need to `env` or `secrets`):")?;
            write!(f, "  {}", shown.join(", "))?;
            match self.unset.len() - shown.len() {
                0 => writeln!(f)?,
                more => writeln!(f, " and {more} more, which --json lists")?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_findings(f)?;
        writeln!(f, "\nRun these commands, then commit and push:")?;
        self.setup.iter().chain(&self.secrets).try_for_each(|line| writeln!(f, "  {line}"))
    }
}
