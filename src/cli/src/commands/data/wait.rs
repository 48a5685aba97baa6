//! Follows a snapshot or a transfer until it ends. The state is the cluster's, so any server can
//! answer, also after a change of leader.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::select::Selected;
use crate::{
    commands::{accessory, choose, poll},
    context::Context,
    failure::{Exit, Failure, Result},
    human,
};
use swell_api::data::{DataTransferView, SnapshotView, VolumeView};
use swell_client::{Answer, Client, api};
use swell_values::units::Millis;

/// Maximum length of the reason for a failure, which comes from a target.
const REASON_CHARS_MAX: usize = 1000;

/// How long a command waits for an application to start after a transfer.
const SERVING_WITHIN: Millis = Millis::from_secs(60);

/// Waits until the snapshot with this number is stored.
pub async fn snapshot(
    context: &Context,
    selected: &Selected,
    number: u64,
    timeout: Option<Millis>,
) -> Result<Answer<SnapshotView>> {
    let following = async {
        loop {
            let answer = current(context, selected, "the snapshot was asked for").await?;
            if answer.view.taking != Some(number) {
                return taken(selected, answer, number);
            }
            sleep(context.pace.events_pause).await;
        }
    };
    let hint = format!("follow it with `swell data show {}`", selected.arguments);
    patiently(context, timeout, following).await.unwrap_or_else(|| Err(goes_on("snapshot", hint)))
}

/// The snapshot whose job has ended, or why there is none.
fn taken(
    selected: &Selected,
    mut answer: Answer<VolumeView>,
    number: u64,
) -> Result<Answer<SnapshotView>> {
    let VolumeView { mut snapshots, failure, .. } = answer.view;
    if let Some(place) = snapshots.iter().position(|snapshot| snapshot.number == number) {
        let value = answer.value["snapshots"][place].take();
        return Ok(Answer { view: snapshots.swap_remove(place), value });
    }
    let why = failure.unwrap_or_else(|| "other work on the volume took its place".to_owned());
    let detail = format!(
        "no snapshot of {} was taken: {}",
        selected.name(),
        human::one_line(&why, REASON_CHARS_MAX)
    );
    Err(Failure::new(Exit::Failed, "snapshot_failed", detail)
        .hint("the earlier snapshots are unchanged; `swell status` says what to do"))
}

/// Prints each stage of the transfer `begun`, and returns it once it has ended.
pub async fn transfer(
    context: &Context,
    selected: &Selected,
    begun: &DataTransferView,
    timeout: Option<Millis>,
) -> Result<Answer<DataTransferView>> {
    let kind = begun.kind.to_string();
    let following = async {
        let mut shown = String::new();
        loop {
            let mut answer = current(context, selected, &format!("the {kind} has begun")).await?;
            let same = answer.view.transfer.filter(|transfer| transfer.number == begun.number);
            let transfer = same.ok_or_else(|| superseded(&kind))?;
            if transfer.ended {
                return Ok(Answer { view: transfer, value: answer.value["transfer"].take() });
            }
            if transfer.summary != shown {
                context.output.progress(&transfer.summary);
                shown = transfer.summary;
            }
            sleep(context.pace.events_pause).await;
        }
    };
    let arguments = &selected.arguments;
    let hint = format!(
        "follow it with `swell data show {arguments}`, or end it with `swell data cancel {arguments}`"
    );
    patiently(context, timeout, following).await.unwrap_or_else(|| Err(goes_on(&kind, hint)))
}

/// Like [`transfer`], for a volume that no argument of the command names.
pub async fn follow_transfer(
    context: &Context,
    client: &Client,
    volume: &VolumeView,
    begun: &DataTransferView,
) -> Result<DataTransferView> {
    let arguments = format!("{} -e {} --volume {}", volume.pipeline, volume.environment, volume.id);
    let selected =
        Selected { client: client.clone(), volume: volume.clone(), arguments, unused: Vec::new() };
    Ok(transfer(context, &selected, begun, None).await?.view)
}

/// Waits until the volume's service and its application serve again, and returns how long that
/// took. Warns and returns None if they do not, since the transfer itself has succeeded.
pub async fn serving(context: &Context, selected: &Selected) -> Option<Duration> {
    let began = Instant::now();
    let pipeline = selected.volume.pipeline.as_str();
    let mut names = vec![pipeline, accessory::owner(pipeline)];
    names.dedup();
    for name in names {
        let waiting = async {
            while !is_back(selected, name).await {
                sleep(context.pace.events_pause).await;
            }
        };
        if patiently(context, Some(SERVING_WITHIN), waiting).await.is_none() {
            context.output.warn(format!("{name} does not serve yet; see `swell why {name}`"));
            return None;
        }
    }
    Some(began.elapsed())
}

/// Whether each service of `pipeline` that can run anywhere has an instance that serves.
async fn is_back(selected: &Selected, pipeline: &str) -> bool {
    let Ok(all) = choose::deployments(&selected.client, Some(pipeline)).await else { return false };
    let own = all.iter().filter(|one| one.view.environment == selected.volume.environment);
    let mut services = own.flat_map(|one| &one.view.health.services);
    services.all(|service| service.serving > 0 || service.placed <= service.unknown)
}

/// Reads the volume. A stale answer is refused, since it may be from before the work was asked for.
async fn current(context: &Context, selected: &Selected, made: &str) -> Result<Answer<VolumeView>> {
    let client = selected.client.refusing_stale();
    let answer = poll::answer(context, || client.send(api::get_volume(&selected.volume))).await;
    answer.map_err(|failure| failure.after_change(made))
}

/// The result of `work`. None after the timeout or Ctrl-C.
async fn patiently<T>(
    context: &Context,
    timeout: Option<Millis>,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        ended = work => Some(ended),
        () = sleep(timeout.map_or(Duration::MAX, Millis::as_duration)) => None,
        () = context.interrupt.pressed() => None,
    }
}

fn goes_on(work: &str, hint: String) -> Failure {
    let detail = format!("stopped waiting; the {work} goes on");
    Failure::new(Exit::TimedOut, "timed_out", detail).hint(hint)
}

fn superseded(kind: &str) -> Failure {
    let detail = format!("the {kind} has ended, and another restore or move has begun since");
    Failure::new(Exit::Conflict, "superseded", detail).hint("`swell events` says how it ended")
}
