//! Pulls the images that pipelines name and the cluster lacks. The rules decide whether and from
//! where. Every server passes its questions on to the leader, so an image is pulled once however
//! many builds wait for it. Those who wait keep asking, so a new leader simply begins again.
//!
//! - `puller`: one pull, from the first registry that has the image
//! - `wording`: why an image is missing, and the commands that provide it

mod puller;
mod wording;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use hyper::StatusCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::{
    puller::Puller,
    wording::{of_fork, refused},
};
use crate::problem::Problem;
use swell_artifacts::image::PullProgress;
use swell_peers::{Channel, Method};
use swell_rules::artifact::image::pulls::{Availability, PullPlan, availability};
use swell_values::{ids::PipelineName, image::ImageName};
use swell_wire::build::images::ImageStatus;

/// How long a question waits for the end of a pull, before it is answered with the progress.
const ANSWER_AFTER: Duration = Duration::from_secs(2);
/// How long the result of a pull is kept after the last question about it.
const RESULT_KEPT_FOR: Duration = Duration::from_secs(120);
/// Maximum number of pulls that wait, run or have a result. Further ones begin later.
const PULLS_MAX: usize = 1024;
/// Maximum number of askers that one pull remembers.
const ASKERS_MAX: usize = 4096;

/// Asks the leader about an image. `None` if it cannot read its state.
const ASK: Method<Question, Option<ImageStatus>> =
    Method::new("images/pull", Channel::Bulk).timeout(Duration::from_secs(15)).bytes_max(1 << 20);

/// A question about an image that a pipeline needs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Question {
    pub pipeline: PipelineName,
    pub name: ImageName,
    pub architecture: String,
    /// Names the attempt or request that waits. A failure is told to those who waited for it, and
    /// anybody else causes another try.
    pub asker: String,
}

/// How a pull ended, with the reason for a failure. `None` until then.
type Ending = Option<Result<(), String>>;

struct Pull {
    progress: Arc<PullProgress>,
    ending: watch::Receiver<Ending>,
    askers: BTreeSet<String>,
    asked_at: Instant,
    _task: AbortOnDropHandle<()>,
}

impl Pull {
    fn has_ended(&self) -> bool {
        self.ending.borrow().is_some() || self.ending.has_changed().is_err()
    }
}

/// An asker's view of a pull.
struct Joined {
    progress: Arc<PullProgress>,
    ending: watch::Receiver<Ending>,
    /// Whether the asker has not asked about it before.
    is_new: bool,
}

/// The pulls of this server.
pub(crate) struct Pulls {
    pub puller: Puller,
    by_name: Mutex<BTreeMap<ImageName, Pull>>,
}

impl Pulls {
    /// Begins to answer the questions of other servers.
    pub fn start(puller: Puller) -> Arc<Self> {
        let pulls = Arc::new(Self { puller, by_name: Mutex::default() });
        if let Some(peers) = pulls.puller.node.peers() {
            let weak = Arc::downgrade(&pulls);
            peers.answer(&ASK, move |_, question: Question| {
                let pulls = weak.upgrade();
                async move { pulls?.answer(&question).await.ok() }
            });
        }
        pulls
    }

    /// Has the image pulled unless that has begun, and waits a moment for the result.
    pub async fn ask(&self, question: &Question) -> Result<ImageStatus, Problem> {
        let node = &self.puller.node;
        let leader = node.leadership().borrow().leader;
        match node.peers().zip(leader) {
            Some((peers, leader)) if leader != node.id() => {
                let answer = peers.call(leader, &ASK, question).await;
                answer.ok().flatten().ok_or_else(|| {
                    let detail = "the leader did not answer about the pull of an image";
                    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "pull_failed", detail, "retry")
                        .retryable()
                })
            }
            _ => self.answer(question).await,
        }
    }

    async fn answer(&self, question: &Question) -> Result<ImageStatus, Problem> {
        let name = &question.name;
        let plan = match self.availability(question)? {
            Availability::Stored(image) => return Ok(ImageStatus::Found(image)),
            Availability::Missing(why) => return Ok(ImageStatus::Missing(refused(name, &why))),
            Availability::Pullable(plan) => plan,
        };
        let Some(Joined { progress, mut ending, is_new }) = self.join(question, plan) else {
            tokio::time::sleep(ANSWER_AFTER).await;
            return Ok(ImageStatus::Pulling { done_bytes: 0, total_bytes: 0 });
        };

        // The first answer does not wait, so that even a short pull shows in a build's log.
        let is_over =
            !is_new && timeout(ANSWER_AFTER, ending.wait_for(Option::is_some)).await.is_ok();
        if !is_over {
            let done_bytes = progress.done_bytes.load(Relaxed);
            let total_bytes = progress.total_bytes.load(Relaxed);
            return Ok(ImageStatus::Pulling { done_bytes, total_bytes });
        }
        match self.availability(question)? {
            Availability::Stored(image) => return Ok(ImageStatus::Found(image)),
            Availability::Missing(why) => return Ok(ImageStatus::Missing(refused(name, &why))),
            Availability::Pullable(_) => {}
        }
        let failure = ending.borrow().clone().and_then(Result::err);
        let why = failure.unwrap_or_else(|| "and kept".to_owned());
        Ok(ImageStatus::Missing(wording::failed(name, &why)))
    }

    fn availability(&self, question: &Question) -> Result<Availability, Problem> {
        Ok(availability(&self.puller.node.view(), &question.pipeline, &question.name)?)
    }

    /// Adds the asker to the image's pull, which begins if necessary. `None` if there is no room.
    fn join(&self, question: &Question, plan: PullPlan) -> Option<Joined> {
        let mut pulls = self.by_name.lock();
        pulls.retain(|_, pull| !pull.has_ended() || pull.asked_at.elapsed() < RESULT_KEPT_FOR);
        let name = plan.name.clone();
        let mut pull = match pulls.remove(&name) {
            Some(pull) if !pull.has_ended() || pull.askers.contains(&question.asker) => pull,
            Some(ended) => self.begin(question, plan, ended.askers),
            None if pulls.len() >= PULLS_MAX => return None,
            None => self.begin(question, plan, BTreeSet::new()),
        };

        if pull.askers.len() >= ASKERS_MAX {
            pull.askers.pop_first();
        }
        let is_new = pull.askers.insert(question.asker.clone());
        pull.asked_at = Instant::now();
        let joined =
            Joined { progress: Arc::clone(&pull.progress), ending: pull.ending.clone(), is_new };
        pulls.insert(name, pull);
        Some(joined)
    }

    fn begin(&self, question: &Question, plan: PullPlan, askers: BTreeSet<String>) -> Pull {
        let progress = Arc::new(PullProgress::default());
        let (end, ending) = watch::channel(None);
        let puller = self.puller.clone();
        let question = question.clone();
        let counted = Arc::clone(&progress);
        let task = tokio::spawn(async move {
            let Question { pipeline, name, architecture, .. } = question;
            let pulled = puller.pull_for(pipeline, name, &plan, &architecture, &counted).await;
            if let Err(why) = &pulled {
                tracing::warn!(image = %plan.name, why, "failed to pull an image");
            }
            end.send_replace(Some(pulled));
        });
        let asked_at = Instant::now();
        Pull { progress, ending, askers, asked_at, _task: AbortOnDropHandle::new(task) }
    }
}
