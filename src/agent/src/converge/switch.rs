//! This target's part of a switch. The servers stop the old release by leaving its services out of
//! the desired state. What remains for the agent is to fetch the new release ahead, to be quick
//! while gateways hold requests, and to say when it has done its part.

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::pipeline::{Event, Pipeline};
use crate::{context::Context, delivery::deliver::deliver, state::layers};
use swell_records::{
    fleet::observation::Progress,
    rollout::switch::{SwitchStage, SwitchStep},
};
use swell_values::digest::Digest;
use swell_wire::desired::DesiredRelease;

/// Time between two looks at the connections of a draining instance.
const CHECK_CONNECTIONS_EVERY_MS: u64 = 100;
const FETCH_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// What the task of a deployment remembers of a switch.
#[derive(Default)]
pub(crate) struct Switching {
    /// The new release, and the guard whose drop ends its fetch.
    upcoming: Option<(DesiredRelease, DropGuard)>,
    /// See `View::is_awaited`.
    pub is_awaited: bool,
}

impl Switching {
    pub fn artifact(&self) -> Option<Digest> {
        self.upcoming.as_ref().map(|(release, _)| release.artifact)
    }

    pub fn layers(&self) -> impl Iterator<Item = String> {
        self.upcoming.iter().flat_map(|(release, _)| release.images()).flat_map(layers::names)
    }
}

impl Pipeline {
    /// Begins or ends the fetch of the upcoming release, as the desired state says.
    pub(super) fn follow_switch(&mut self) {
        let desired = self.desired.release();
        let Some((desired, mut upcoming)) = desired.and_then(|it| Some((it, it.upcoming()?)))
        else {
            self.switching.upcoming = None;
            return;
        };
        let stage = desired.switch.as_ref().map(|switch| switch.step.stage);
        self.switching.is_awaited |= stage == Some(SwitchStage::Hold);
        if self.switching.upcoming.as_ref().is_some_and(|(it, _)| it.release == upcoming.release) {
            return;
        }

        // A target needs only the images of the services that it runs.
        upcoming.services.retain(|name, _| desired.services.contains_key(name));
        let stop = CancellationToken::new();
        self.switching.upcoming = Some((upcoming.clone(), stop.clone().drop_guard()));
        self.keep_layers();

        let context = self.context.clone();
        let events = self.events.clone();
        let folder = self.release_dir(upcoming.artifact);
        tokio::spawn(async move {
            let Context { distributor, layers, .. } = &*context;
            while let Err(error) =
                deliver(distributor, layers, &upcoming, folder.clone(), &stop).await
            {
                tracing::warn!(release = %upcoming.release, %error, "failed to fetch a release ahead");
                if stop.run_until_cancelled(sleep(FETCH_AGAIN_AFTER)).await.is_none() {
                    return;
                }
            }
            events.send(Event::FetchedAhead(upcoming.artifact)).await.ok();
        });
    }

    /// The stage of the switch, once this target has done its part of it.
    pub(super) fn completed_step(&self) -> Option<SwitchStep> {
        let desired = self.desired.release()?;
        let step = desired.switch.as_ref()?.step;
        let is_fetched = self.switching.artifact().is_some_and(|it| self.on_disk.contains(&it))
            && self.switching.layers().all(|name| self.context.layers.has(&name));
        let mut instances = self.journal.instances.iter();
        let has_stopped = instances.all(|it| !step.stage.stops(&it.settings.settings));
        (is_fetched && has_stopped).then_some(step)
    }

    /// Notes that nobody waits for this target any more, once it runs a release as usual.
    pub(super) fn note_progress(&mut self, progress: Progress) {
        let is_switching = self.desired.release().is_some_and(|it| it.switch.is_some());
        if !is_switching && matches!(progress, Progress::Healthy | Progress::Stopped) {
            self.switching.is_awaited = false;
        }
    }

    pub(super) async fn check_connections(&mut self, id: u64) {
        let is_unused = !self.may_have_connections(id).await;
        let now = self.context.now();
        if let Some(observed) = self.observed.get_mut(&id) {
            observed.is_unused = is_unused;
            observed.retry_at = if is_unused { now } else { now + CHECK_CONNECTIONS_EVERY_MS };
        }
    }
}
