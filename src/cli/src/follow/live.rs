//! The loop that follows one build or rollout. It reads the resource whenever an event about it
//! arrives, and occasionally in between. It survives lost connections and server restarts. It stops
//! when the resource ends, the timeout passes, or the user presses Ctrl-C.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    kind::{ResourceKind, exit_of},
    new_errors::NewErrors,
    tree::Tree,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    output::Tone,
};
use swell_api::progress::{
    failure_details::failure_details, narrator::Narrator, resource::FollowedResource,
};
use swell_client::{
    Answer, Client,
    sse::{Feed, Item},
};
use swell_values::units::Millis;

/// The result of following a build or rollout.
#[derive(Debug)]
pub struct Followed {
    /// The resource in its last known state.
    pub resource: FollowedResource,
    /// The same resource as raw JSON from the server.
    pub value: Value,
    pub exit: Exit,
}

/// Follows a resource from the state `first` and shows its progress. With `as_lines` and `--json`,
/// each change is an object on standard output (`--watch --json`).
pub async fn follow(
    context: &Context,
    client: &Client,
    first: Answer<FollowedResource>,
    timeout: Option<Millis>,
    as_lines: bool,
) -> Result<Followed> {
    let Answer { view: mut resource, mut value } = first;
    let kind = ResourceKind::of_resource(&resource);
    let mut screen = Screen::new(context, as_lines);
    let id = resource.id().to_owned();
    let mut feed = Feed::start(client.clone(), Some(kind.subject(&id)), None);
    let mut events_end = false;
    let mut has_stream = false;
    let deadline = Instant::now() + timeout.map_or(FOREVER, Millis::as_duration);
    let mut away_since: Option<Instant> = None;
    let mut has_shown_errors = false;
    let mut asked_at = Instant::now();
    let mut ask_at = Instant::now() + context.pace.retry_every;

    let exit = loop {
        if away_since.is_none() {
            screen
                .show(&resource, &value)
                .map_err(|failure| give_up(&mut screen, &resource, failure))?;
        }
        if let Some(exit) = exit_of(&resource) {
            break exit;
        }

        // A pause may last for hours, and the person needs the errors to decide.
        if !has_shown_errors && resource.is_paused() {
            for line in new_errors(context, client, &resource).await.lines() {
                screen.note(line);
                has_shown_errors = true;
            }
        }

        // Only `--watch` waits for people, who may take days to approve.
        if resource.awaits_approval() && !as_lines {
            break Exit::AwaitsApproval;
        }

        tokio::select! {
            item = feed.next(), if !events_end => {
                events_end = matches!(item, Item::End(_));
                has_stream = !matches!(item, Item::Lost(_) | Item::End(_));
                // Read the resource again after any item, not only after an event. Changes may have
                // been missed before the stream began or while it was disconnected.
                let wait = if has_stream { context.pace.events_pause } else { context.pace.retry_every };
                ask_at = ask_at.min(asked_at + wait);
                continue;
            }
            () = tokio::time::sleep_until(ask_at) => {}
            () = tokio::time::sleep_until(screen.heartbeat_at) => {
                screen.heartbeat(&resource);
                continue;
            }
            exit = stopped_waiting(context, &screen, &resource, deadline) => break exit,
        }

        let seen = tokio::select! {
            seen = kind.poll(client, &id) => seen,
            exit = stopped_waiting(context, &screen, &resource, deadline) => break exit,
        };
        asked_at = Instant::now();

        let is_served = has_stream && seen.is_ok();
        ask_at =
            asked_at + if is_served { context.pace.poll_every } else { context.pace.retry_every };
        match seen {
            Ok(seen) => {
                if away_since.take().is_some() {
                    screen.note("reconnected to the server");
                }
                resource = seen.view;
                value = seen.value;
                if resource.is_baking() {
                    ask_at = asked_at + context.pace.retry_every;
                }
            }
            Err(failure) if failure.is_transient() => {
                let since = *away_since.get_or_insert_with(|| {
                    screen.note(&format!(
                        "lost the server ({}); {id} continues, reconnecting",
                        first_line(&failure.to_string())
                    ));
                    Instant::now()
                });
                if since.elapsed() > context.pace.away_max {
                    return Err(give_up(&mut screen, &resource, failure));
                }
            }
            Err(failure) => return Err(give_up(&mut screen, &resource, failure)),
        }
    };

    screen.finish();
    if exit != Exit::Done
        && exit != Exit::TimedOut
        && !context.output.json
        && let Some(text) = failure_details(&resource)
    {
        let errors = new_errors(context, client, &resource).await;
        context.output.error_line((text + &errors).trim_end());
    }
    Ok(Followed { resource, value, exit })
}

/// The errors that began with a rollout, as text for people.
async fn new_errors(context: &Context, client: &Client, resource: &FollowedResource) -> String {
    match resource {
        FollowedResource::Rollout(rollout) if !context.output.json => {
            NewErrors::of(client, rollout).await.text
        }
        _ => String::new(),
    }
}

/// Ends the display. If the resource is still running, adds a hint to `failure` on how to follow it
/// again.
fn give_up(screen: &mut Screen<'_>, resource: &FollowedResource, failure: Failure) -> Failure {
    screen.finish();
    if resource.ended() || failure.code() == "not_found" {
        return failure;
    }
    let own = failure.hint_text().map(|hint| format!("{hint}. ")).unwrap_or_default();
    failure.hint(format!("{own}{}", resource.how_to_resume()))
}

/// Waits for Ctrl-C or the timeout, and then prints how to follow the resource again.
async fn stopped_waiting(
    context: &Context,
    screen: &Screen<'_>,
    resource: &FollowedResource,
    deadline: Instant,
) -> Exit {
    let why = tokio::select! {
        () = tokio::time::sleep_until(deadline) => "stopped waiting: the time-out passed",
        () = context.interrupt.pressed() => "stopped waiting",
    };
    screen.note(&format!("{why}. {}", resource.how_to_resume()));
    Exit::TimedOut
}

/// Represents "no timeout". Ten years can still be added to an instant without overflow.
const FOREVER: Duration = Duration::from_secs(10 * 365 * 86_400);

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

/// Shows progress as a tree on a terminal, and as lines otherwise. With `--watch --json`, it prints
/// objects on standard output.
struct Screen<'a> {
    context: &'a Context,
    tree: Option<Tree>,
    as_lines: bool,
    narrator: Narrator,
    /// The answer that was shown last.
    shown_answer: Value,
    heartbeat_at: Instant,
}

impl<'a> Screen<'a> {
    fn new(context: &'a Context, as_lines: bool) -> Self {
        let tree = (context.output.live && !as_lines).then(Tree::new);
        let heartbeat_at = Instant::now() + context.pace.heartbeat_every;
        Self {
            context,
            tree,
            as_lines,
            narrator: Narrator::new(context.pace.heartbeat_every.as_millis() as u64),
            shown_answer: Value::Null,
            heartbeat_at,
        }
    }

    fn show(&mut self, resource: &FollowedResource, value: &Value) -> Result<()> {
        let output = &self.context.output;
        let now = self.context.now_ms();
        if let Some(tree) = &mut self.tree {
            self.narrator.see(resource, now);
            tree.show(output, resource, &self.narrator.stage_time(resource, now), now);
            return Ok(());
        }
        if self.shown_answer == *value {
            return Ok(());
        }
        if self.as_lines && output.json {
            let kind = ResourceKind::of_resource(resource).name();
            output.json_line(kind, json!({ kind: value }))?;
        }

        let lines = self.narrator.see(resource, now);
        if !lines.is_empty() {
            self.heartbeat_at = Instant::now() + self.context.pace.heartbeat_every;
        }
        for line in lines {
            output.progress(line);
        }
        self.shown_answer = value.clone();
        Ok(())
    }

    fn heartbeat(&mut self, resource: &FollowedResource) {
        self.heartbeat_at = Instant::now() + self.context.pace.heartbeat_every;
        if self.tree.is_none() {
            let line = self.narrator.heartbeat(resource, self.context.now_ms());
            self.context.output.progress(self.context.output.paint(Tone::Faint, &line));
        }
    }

    fn note(&self, line: &str) {
        match &self.tree {
            Some(tree) => tree.note(line),
            None => self.context.output.progress(line),
        }
    }

    fn finish(&mut self) {
        if let Some(tree) = self.tree.take() {
            tree.finish();
            // The tree leaves its last line without a line break.
            self.context.output.error_line("");
        }
    }
}
