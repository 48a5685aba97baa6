//! Tells a pusher how the builds and rollouts of a push go, in the words of the command line. It
//! only reads, so a pusher who leaves changes nothing.

mod reads;

use std::time::Duration;

use futures::{
    StreamExt as _,
    future::join_all,
    stream::{self, BoxStream},
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use self::reads::{Considered, Reads, Work};
use crate::{
    app::App,
    limits::{
        connections::Stopping,
        request_classes::{RequestClass, Slot},
    },
    problem::Problem,
};
use swell_api::{
    progress::{
        failure_details::failure_details,
        narrator::Narrator,
        resource::{Ending, FollowedResource, short_ref, undeployed_line},
        words,
    },
    traffic::GateKind,
};
use swell_repositories::PushedRef;
use swell_values::{ids::ReleaseId, principal::Principal};

/// How long a push is followed.
const FOLLOW_MAX: Duration = Duration::from_secs(20 * 60);
/// How much longer the last reads and lines may take.
const CLOSING_MAX: Duration = Duration::from_secs(30);
/// How long the leader may take to request the build of a push.
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// The longest bake that is waited for. It is the default of a pipeline file.
const BAKE_MAX: Duration = Duration::from_secs(5 * 60);
/// The waits that may last for hours, besides those that only a person can end.
const LONG_WAITS: [&str; 4] = ["approval", "frozen", "freeze-window", "promotion"];
/// How long such a wait must last before the pusher is let go. The leader may be about to end it.
const LONG_WAIT_GRACE: Duration = Duration::from_secs(2);
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The longest silence. A line also keeps proxies from closing the connection.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(10);
/// How many texts may wait for the pusher to read them.
const TEXTS_MAX: usize = 16;

const GREETING: &str =
    "the push is stored; if you stop following it with Ctrl-C, the work continues";
const SEE_STATUS: &str = "see what the push led to with `swell status`";

/// The texts for `pusher`, each of whole lines. Dropping the stream ends the following.
pub fn follow(
    app: App,
    pusher: Principal,
    pushed: Vec<PushedRef>,
    Stopping(stopping): Stopping,
) -> BoxStream<'static, String> {
    let Some(slot) = enter(&app, &pusher) else {
        let text = format!("this server cannot follow more pushes at once; {SEE_STATUS}\n");
        return stream::iter([text]).boxed();
    };

    // A task of its own holds the slot, so that a pusher who reads nothing loses it in time too.
    let (texts, receiver) = mpsc::channel(TEXTS_MAX);
    let follower = Follower { reads: Reads { app, pusher }, texts, began: Instant::now() };
    let task = AbortOnDropHandle::new(tokio::spawn(async move {
        let _slot = slot;
        let follow = async {
            // If the connection were cut, git would report a stored push as failed.
            if stopping.run_until_cancelled(follower.follow_all(&pushed)).await.is_none() {
                follower.say(&format!("this server is stopping; {SEE_STATUS}")).await;
            }
        };
        timeout(FOLLOW_MAX + CLOSING_MAX, follow).await.ok();
    }));
    let next = |(mut receiver, task): (mpsc::Receiver<String>, _)| async move {
        Some((receiver.recv().await?, (receiver, task)))
    };
    stream::unfold((receiver, task), next).boxed()
}

/// Takes a slot within the limits of the server and of the pusher.
fn enter(app: &App, pusher: &Principal) -> Option<Slot> {
    let class = RequestClass::Followers;
    let share = app.quotas.admit(Some(pusher), class, std::time::Instant::now()).ok()?;
    Some(app.request_slots.enter(class)?.with(share))
}

struct Follower {
    reads: Reads,
    texts: mpsc::Sender<String>,
    began: Instant,
}

impl Follower {
    /// Follows all refs side by side. Their outcomes come last, where the pusher looks for them.
    async fn follow_all(&self, pushed: &[PushedRef]) {
        self.say(GREETING).await;
        let follow = |pushed| async move {
            let mut outcome = String::new();
            if let Err(problem) = self.follow_ref(pushed, &mut outcome).await {
                outcome += &format!("stopped following: {}; {SEE_STATUS}\n", problem.detail);
            }
            outcome
        };
        let outcomes: Vec<_> = pushed.iter().map(follow).collect();
        self.say(&format!("\n{}", join_all(outcomes).await.concat())).await;
    }

    /// Sends lines. They quote the output of programs, which must not control the terminal.
    async fn say(&self, lines: &str) {
        self.texts.send(words::printable(lines.trim_end()) + "\n").await.ok();
    }

    async fn follow_ref(&self, pushed: &PushedRef, outcome: &mut String) -> Result<(), Problem> {
        let push = format!("{} of {}", short_ref(&pushed.git_ref), pushed.pipeline);
        let id = match self.considered(pushed).await? {
            Considered::Built(id) => id,
            Considered::Skipped(why) => {
                *outcome += &format!("{push} is not built: {why}\n");
                return Ok(());
            }
            Considered::NotYet => {
                *outcome += &format!("{push} has no build yet; {SEE_STATUS}\n");
                return Ok(());
            }
        };

        let built = self.watch(Work::Build(id)).await?;
        if let FollowedResource::Build(build) = &built
            && let Some(release) = &build.release
        {
            self.say(&built.sentence()).await;
            let release = release.parse().map_err(Problem::internal)?;
            return self.follow_release(&release, outcome).await;
        }
        *outcome += &self.outcome_of(&built).await?;
        Ok(())
    }

    /// Waits until the pipeline has considered the push.
    async fn considered(&self, pushed: &PushedRef) -> Result<Considered, Problem> {
        let commit = self.reads.commit_of(pushed).await?;
        loop {
            match self.reads.considered(pushed, &commit)? {
                Considered::NotYet if self.began.elapsed() < REQUEST_MAX => sleep(POLL_EVERY).await,
                considered => return Ok(considered),
            }
        }
    }

    /// Follows one deploy after the other. The end of one can start that of another environment.
    async fn follow_release(
        &self,
        release: &ReleaseId,
        outcome: &mut String,
    ) -> Result<(), Problem> {
        let mut last = None;
        while let Some(id) =
            self.reads.deploys_of(release).await?.into_iter().find(|id| Some(*id) > last)
        {
            last = Some(id);
            *outcome += &self.outcome_of(&self.watch(Work::Rollout(id)).await?).await?;
        }

        *outcome += &self.reads.refusals_of(release).await?;
        if outcome.is_empty() {
            *outcome = undeployed_line(release.pipeline.as_str(), &release.to_string()) + "\n";
        }
        Ok(())
    }

    /// Tells of each change of `work`, until it ends or is not worth waiting for. Returns its last
    /// view.
    async fn watch(&self, work: Work) -> Result<FollowedResource, Problem> {
        let app = &self.reads.app;
        let mut narrator = Narrator::new(HEARTBEAT_EVERY.as_millis() as u64);
        let mut said_at = Instant::now();
        let mut moved_at = Instant::now();
        loop {
            let resource = self.reads.view(work).await?;
            let now = app.node.now().0;
            let mut lines = narrator.see(&resource, now);
            if lines.is_empty() && said_at.elapsed() >= HEARTBEAT_EVERY {
                lines.push(narrator.heartbeat(&resource, now));
            }
            if !lines.is_empty() {
                self.say(&lines.join("\n")).await;
                said_at = Instant::now();
            }

            // A server that is cut off from the others would repeat its last view to the end.
            if app.sessions.may_serve() && !waits_long(&resource) {
                moved_at = Instant::now();
            }
            let is_late = self.began.elapsed() >= FOLLOW_MAX;
            if resource.ended() || is_late || moved_at.elapsed() >= LONG_WAIT_GRACE {
                return Ok(resource);
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// The last words on `resource`: its addresses, the cause of its failure, or how to go on.
    async fn outcome_of(&self, resource: &FollowedResource) -> Result<String, Problem> {
        let ending = resource.ending();
        if ending == Some(Ending::Succeeded) {
            return Ok(resource.result());
        }

        let mut text = match resource.waiting() {
            Some(waiting) if ending.is_none() => format!("{}; {waiting}\n", resource.sentence()),
            _ => resource.outcome(),
        };
        text += &failure_details(resource).unwrap_or_default();
        if let FollowedResource::Rollout(rollout) = resource {
            text += &self.reads.new_errors(rollout).await?;
        }
        if ending.is_none() {
            text += &format!("{}\n", resource.how_to_resume());
        }
        Ok(text)
    }
}

/// Whether `resource` waits for a person, or for longer than anybody watches a terminal.
fn waits_long(resource: &FollowedResource) -> bool {
    let FollowedResource::Rollout(rollout) = resource else { return false };
    let has_long_bake = rollout.gate.as_ref().is_some_and(|at| {
        at.gate == GateKind::Bake && Duration::from_millis(at.limit_ms) > BAKE_MAX
    });
    has_long_bake
        || rollout.needs_person
        || rollout.wait_code.as_deref().is_some_and(|code| LONG_WAITS.contains(&code))
}
