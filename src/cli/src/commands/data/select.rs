//! Finds the volume that a command means, from the name of its pipeline.

use crate::{
    commands::choose,
    context::Context,
    failure::{Exit, Failure, Result},
    input::parse,
};
use swell_api::data::{SnapshotView, VolumeFilter, VolumeView};
use swell_client::{Client, api};

/// Maximum number of volumes that a message lists.
const NAMED_MAX: usize = 10;

/// The arguments that name one volume.
#[derive(Debug, clap::Args)]
pub struct VolumeArgs {
    /// Name of the pipeline, or of an accessory, such as shop+db
    pub pipeline: String,
    /// Environment of the data [default: the only one in which the pipeline has data]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Service that has the data, if several have their own
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Target that has the data, if the service has several instances
    #[arg(long, value_name = "TARGET")]
    pub from: Option<String>,
    /// Id of the volume, for data that is no longer in use
    #[arg(long, value_name = "ID")]
    pub volume: Option<String>,
}

/// The volume that a command works on.
pub struct Selected {
    pub client: Client,
    /// The volume as the list showed it, without its snapshots.
    pub volume: VolumeView,
    /// The arguments with which another command names the same volume, also after it has moved.
    pub arguments: String,
    /// The ids of the deployment's other volumes that are no longer in use.
    pub unused: Vec<String>,
}

impl Selected {
    /// The volume in a sentence, such as `the data of shop+db in production`.
    pub fn name(&self) -> String {
        format!("the data of {} in {}", self.volume.pipeline, self.volume.environment)
    }

    /// The snapshot with this number in `full`, which is the volume with its snapshots.
    pub fn snapshot<'a>(&self, full: &'a VolumeView, number: u64) -> Result<&'a SnapshotView> {
        full.snapshots.iter().find(|snapshot| snapshot.number == number).ok_or_else(|| {
            let detail = format!("there is no snapshot {number}");
            let hint = format!("`swell data show {}` lists the snapshots", self.arguments);
            self.pointing_to_unused(Failure::new(Exit::Usage, "not_found", detail).hint(hint))
        })
    }

    /// Adds to the hint for a snapshot that was not found where else it may be.
    pub fn pointing_to_unused(&self, failure: Failure) -> Failure {
        if self.unused.is_empty() {
            return failure;
        }
        let flags = self.unused.iter().take(NAMED_MAX).map(|id| format!("`--volume {id}`"));
        let flags = Vec::from_iter(flags).join(" or ");
        let usual = failure.hint_text().map(|hint| format!("{hint}; ")).unwrap_or_default();
        failure
            .hint(format!("{usual}for the snapshots of data that is no longer in use, add {flags}"))
    }
}

impl VolumeArgs {
    /// Finds the one volume that the arguments name. Volumes in use go before the others.
    pub async fn find(&self, context: &Context) -> Result<Selected> {
        let client = context.client()?;
        let filter = VolumeFilter { pipeline: Some(parse(&self.pipeline)?), ..Default::default() };
        let listed = client.list_all(api::list_volumes(&filter)).await?;
        let all = Vec::from_iter(listed.into_iter().map(|answer| answer.view));

        let environment = choose::named_environment(context, self.env.clone());
        let mut fitting = Vec::from_iter(all.iter().filter(|it| self.fits(it, &environment)));
        if fitting.iter().any(|volume| is_live(volume)) {
            fitting.retain(|volume| is_live(volume));
        }
        match fitting[..] {
            [only] => Ok(Selected {
                client,
                volume: only.clone(),
                arguments: arguments(only, &all),
                unused: unused_beside(only, &all),
            }),
            [] => Err(self.none_fits(&all)),
            _ => {
                let detail = format!("{} has {} volumes", self.pipeline, fitting.len());
                Err(Failure::new(Exit::Usage, "ambiguous", detail).hint(choices(&fitting, &all)))
            }
        }
    }

    fn fits(&self, volume: &VolumeView, environment: &Option<String>) -> bool {
        let is = |wanted: &Option<String>, has: &str| wanted.as_ref().is_none_or(|it| it == has);
        volume.pipeline == self.pipeline
            && is(environment, &volume.environment)
            && is(&self.service, &volume.service)
            && is(&self.from, &volume.target)
            && is(&self.volume, &volume.id)
    }

    /// `all` includes the volumes of the pipeline's accessories, which the person may have meant.
    fn none_fits(&self, all: &[VolumeView]) -> Failure {
        let pipeline = &self.pipeline;
        if all.is_empty() {
            return Failure::new(Exit::Usage, "not_found", format!("{pipeline} has no volume"))
                .hint("a service with `data` gets one seconds after its first start; see `swell data ls`");
        }
        Failure::new(Exit::Usage, "not_found", format!("no volume of {pipeline} fits"))
            .hint(choices(&Vec::from_iter(all), all))
    }
}

fn is_live(volume: &VolumeView) -> bool {
    volume.in_use && !volume.orphaned
}

fn unused_beside(volume: &VolumeView, all: &[VolumeView]) -> Vec<String> {
    let is_unused = |other: &&VolumeView| {
        other.pipeline == volume.pipeline
            && other.environment == volume.environment
            && other.id != volume.id
            && !is_live(other)
    };
    all.iter().filter(is_unused).map(|other| other.id.clone()).collect()
}

/// A hint that lists how to name each of `volumes`.
fn choices(volumes: &[&VolumeView], all: &[VolumeView]) -> String {
    let choice =
        |volume: &&VolumeView| format!("{} (on {})", arguments(volume, all), volume.target);
    let listed = Vec::from_iter(volumes.iter().take(NAMED_MAX).map(choice)).join(", ");
    match volumes.len().saturating_sub(NAMED_MAX) {
        0 => format!("name one of these: {listed}"),
        more => format!("name one of these: {listed}; `swell data ls` lists {more} more"),
    }
}

/// The shortest arguments that tell `volume` from the others in `all`. They never name its target,
/// which a move changes.
fn arguments(volume: &VolumeView, all: &[VolumeView]) -> String {
    let VolumeView { pipeline, environment, service, id, .. } = volume;
    let is_rival = |other: &&VolumeView| {
        (&other.pipeline, &other.environment) == (pipeline, environment)
            && other.id != *id
            && (is_live(other) || !is_live(volume))
    };
    let rivals = Vec::from_iter(all.iter().filter(is_rival));
    if rivals.is_empty() {
        format!("{pipeline} -e {environment}")
    } else if rivals.iter().all(|other| other.service != *service) {
        format!("{pipeline} -e {environment} --service {service}")
    } else {
        format!("{pipeline} -e {environment} --volume {id}")
    }
}
