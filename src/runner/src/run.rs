//! Starts or resumes an attempt and runs it to its end. This module orders the steps and reports
//! progress. The phases themselves are in `checkout`, `phase` and `upload`.

use std::{
    fs::File,
    io::{BufWriter, Write},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, task::spawn_blocking, time::timeout};

use super::{
    accessory_shims::clear_accessories,
    cluster::ClusterError,
    context::{Context, Hold},
    folder::{AttemptKey, Ending, Folder, FolderError, Record, now},
    job::AttemptJob,
    log::{Found, LogReader, LogWriter},
    report::{ReportOutcome, Reporter},
    transfer::{stream_of_file, upload},
};
use swell_artifacts::{hash::digest_of_file, log::LogEncoder};
use swell_records::{
    build::{AttemptEnd, LossReason, Phase, PhaseRecord, facts::AttemptFacts},
    release::StoredArtifact,
};
use swell_sandbox::scrub::Scrubber;
use swell_sandbox::shim::boot_id;
use swell_system::{error_chain::chain, files::failed};
use swell_values::{digest::Digest, secret::AttemptSecrets, units::Millis};
use swell_wire::build::report::{AttemptReport, UploadKind};

/// How long to wait for the servers to answer a report before returning to the caller, which
/// retries. This is longer than a leader election takes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for storing the log, including any time in which no server answers.
const STORE_LOG_WITHIN: Duration = Duration::from_secs(30 * 60);

/// Why an attempt does not go on.
#[derive(Debug)]
pub(super) enum Stop {
    /// The attempt ended with this result.
    End(AttemptEnd),
    /// The attempt is no longer the live one.
    Fenced,
    /// The attempt must be resumed later, for example because no server answered.
    Later(String),
    /// A cached layer is unusable, and has been forgotten. The Dockerfile's steps must begin again.
    CacheMiss,
}

impl From<FolderError> for Stop {
    fn from(error: FolderError) -> Self {
        lost(format!("failed to use the runner's disk: {}", chain(&error)))
    }
}

/// Ends the attempt as lost, which blames the infrastructure.
pub(super) fn lost(why: impl Into<String>) -> Stop {
    Stop::End(AttemptEnd::Lost(LossReason::Reported(why.into())))
}

/// An attempt that is in progress.
pub(super) struct Run {
    pub context: Arc<Context>,
    pub job: AttemptJob,
    pub folder: Folder,
    pub record: Record,
    pub log: LogWriter,
    pub secrets: AttemptSecrets,
    /// Masks `secrets` in the runner's own messages, which may quote text from the build, such as a
    /// file name.
    pub scrubber: Scrubber,
    stopped: watch::Receiver<bool>,
    reporter: Reporter,
    hold: Hold,
}

impl Run {
    pub fn new(
        context: Arc<Context>,
        job: AttemptJob,
        stopped: watch::Receiver<bool>,
        hold: Hold,
    ) -> Self {
        let folder = context.folder((job.build.id, job.attempt));
        let reporter = Reporter::start(context.cluster.clone(), (job.build.id, job.attempt));
        let record = Record::new(&job.build, job.attempt);
        let log = LogWriter::open(folder.log());
        Self {
            context,
            job,
            folder,
            record,
            log,
            secrets: AttemptSecrets::new(),
            scrubber: Scrubber::default(),
            stopped,
            reporter,
            hold,
        }
    }

    pub fn key(&self) -> AttemptKey {
        (self.job.build.id, self.job.attempt)
    }

    /// Runs the attempt and reports its result. The error says why the result could not be
    /// reported.
    pub async fn until_its_end(mut self) -> Result<(), String> {
        let (build, attempt) = self.key();
        let unisolated = self.context.unisolated.clone();
        self.reporter.report(AttemptReport::Acknowledged { unisolated }).await;
        swell_system::crash::point("attempt::acknowledging");

        let reported = match self.ending().await {
            Ok(ending) => self.tell(ending).await,
            Err(stop) => Err(stop),
        };
        match reported {
            Ok(()) => Ok(()),
            Err(Stop::Fenced) => {
                tracing::info!(%build, attempt, "attempt was fenced, discarding it");
                self.context.discard(self.key(), self.hold.clone()).await;
                Ok(())
            }
            Err(Stop::Later(why)) => Err(why),
            Err(Stop::CacheMiss) => Err("a cached layer is unusable".to_owned()),
            Err(Stop::End(end)) => {
                Err(format!("the attempt ended ({end:?}), but its result could not be saved"))
            }
        }
    }

    /// Runs the attempt to its result, which is saved to disk unless the disk is full.
    async fn ending(&mut self) -> Result<Ending, Stop> {
        match self.resume().await {
            Ok(Some(ending)) => return Ok(ending),
            Ok(None) => {}
            Err(stop) => return self.conclude(stop).await,
        }
        match self.work().await {
            Ok((artifact, file)) => {
                let log = self.store_log().await;
                self.keep(Ending::Succeeded { artifact, file, log }).await
            }
            Err(stop) => self.conclude(stop).await,
        }
    }

    /// Loads the attempt's state from disk. Returns the ending if the attempt has already ended.
    async fn resume(&mut self) -> Result<Option<Ending>, Stop> {
        let folder = self.folder.clone();
        let (kept, ending) = self
            .run_blocking(move || {
                folder.create()?;
                Ok::<_, FolderError>((folder.read_record()?, folder.read_end()?))
            })
            .await??;
        swell_system::crash::point("attempt::begun");

        if let Some(record) = &kept
            && !record.is_of(&self.job.build, self.job.attempt)
        {
            tracing::warn!(folder = %self.folder.path().display(), "discarding an attempt of another cluster with the same name");
            self.context.discard(self.key(), self.hold.clone()).await;
            let folder = self.folder.clone();
            self.run_blocking(move || folder.create()).await??;
            self.log = LogWriter::open(self.folder.log());
        } else {
            let is_fresh = kept.is_none();
            self.record = kept.unwrap_or_else(|| self.record.clone());
            self.log = LogWriter::open(self.folder.log());
            // Do this even if the attempt has ended, because the servers accept a success only
            // after the last phase.
            self.repeat_phases().await;
            if ending.is_some() {
                return Ok(ending);
            }
            if self.record.boot_id != boot_id() {
                return Err(lost("the runner's machine restarted"));
            }
            if !is_fresh {
                return Ok(None);
            }
        }

        self.keep_record().await?;
        if let Some(why) = self.context.unisolated.clone() {
            self.line(
                Phase::Checkout,
                &format!("WARNING: NOT ISOLATED: {why}; what this build runs can do whatever the runner can"),
            )?;
        }
        Ok(None)
    }

    /// Reports again the phases that the servers may not have received before a crash.
    async fn repeat_phases(&mut self) {
        let attempts = &self.job.build.attempts;
        let known = attempts
            .iter()
            .find(|known| known.number == self.job.attempt)
            .map_or(&[][..], |known| &known.phases);
        let unknown: Vec<_> =
            self.record.phases.iter().filter(|phase| !known.contains(phase)).cloned().collect();
        for phase in unknown {
            self.say_phase(phase).await;
        }
    }

    /// Runs everything from the checkout to the stored artifact, and skips the steps that are
    /// already done.
    async fn work(&mut self) -> Result<(StoredArtifact, String), Stop> {
        let checkout = self.check_out().await?;
        let file = checkout.file.clone();
        Box::pin(self.take_mounted_files(&file)).await?;
        self.fetch_secrets(&file).await?;
        self.unpack_image().await?;

        let scripts = [
            (Phase::Build, file.build.run.as_deref(), None),
            (
                Phase::Test,
                file.test.as_ref().map(|test| test.run.as_str()),
                file.test.as_ref().map(|test| &test.env),
            ),
            (
                Phase::Package,
                file.package.as_ref().map(|package| package.run.as_str()),
                file.package.as_ref().map(|package| &package.env),
            ),
        ];

        for (phase, script, env) in scripts {
            match script {
                None if phase == Phase::Build && file.builds_images() => {
                    Box::pin(self.build_image(&checkout)).await?
                }
                Some(script) => {
                    self.run_phase(phase, script, env, &file, checkout.committed_at_s).await?
                }
                None => self.skip_phase(phase).await?,
            }
        }

        self.save_caches(&file).await?;
        let artifact = self.upload(checkout.committed_at_s).await?;
        Ok((artifact, checkout.text))
    }

    /// Closes the open phases, and saves the attempt's result.
    async fn conclude(&mut self, stop: Stop) -> Result<Ending, Stop> {
        let stop = match stop {
            Stop::CacheMiss => lost("a cached layer was lost after the build phase"),
            other => other,
        };
        let Stop::End(mut end) = stop else { return Err(stop) };
        if let Err(error) = clear_accessories(&self.folder).await {
            tracing::warn!(error, "failed to stop an accessory, removing its attempt tries again");
        }
        self.mask(&mut end);
        let open = self
            .record
            .phases
            .iter()
            .filter(|phase| phase.ended_at.is_none())
            .cloned()
            .collect::<Vec<_>>();

        for phase in open {
            let ended = PhaseRecord { ended_at: Some(now()), ..phase };
            self.record.set_phase(ended.clone());
            self.say_phase(ended).await;
        }

        let (phase, text) =
            last_line(&end, self.record.phases.last().map_or(Phase::Checkout, |phase| phase.phase));
        if let Err(error) = self.log.line(phase, &text) {
            tracing::warn!(error = %chain(&error), "failed to write the last line of a build's log");
        }
        let log = self.store_log().await;
        self.keep(Ending::Ended { end, log }).await
    }

    /// Writes `ending` to disk if possible. On a full disk, the result is reported anyway.
    async fn keep(&mut self, ending: Ending) -> Result<Ending, Stop> {
        swell_system::crash::point("attempt::log_stored");
        let folder = self.folder.clone();
        let kept = ending.clone();
        if let Err(error) = self.run_blocking(move || folder.write_end(&kept)).await? {
            tracing::warn!(error = %chain(&error), "failed to record how an attempt ended, reporting it all the same");
        }
        swell_system::crash::point("attempt::end_recorded");
        Ok(ending)
    }

    /// Reports the attempt's result, and waits for the answer.
    async fn tell(&mut self, ending: Ending) -> Result<(), Stop> {
        let log = match &ending {
            Ending::Succeeded { log, .. } | Ending::Ended { log, .. } => *log,
        };
        let report = match ending {
            Ending::Succeeded { artifact, file, log } => {
                AttemptReport::Succeeded { artifact, file, log }
            }
            Ending::Ended { end, log } => AttemptReport::Ended { end, log },
        };

        if self.record.facts != AttemptFacts::default() {
            self.reporter.report(AttemptReport::Facts(Box::new(self.record.facts.clone()))).await;
        }
        self.reporter.report(report).await;

        let mut answer = self.reporter.answer(ANSWER_TIMEOUT).await;
        if answer == ReportOutcome::Refused {
            let reason =
                "the server rejected the attempt's result; the runner's log says why".to_owned();
            let end = AttemptEnd::Lost(LossReason::Reported(reason));
            self.reporter.report(AttemptReport::Ended { end, log }).await;
            answer = self.reporter.answer(ANSWER_TIMEOUT).await;
        }

        swell_system::crash::point("attempt::end_told");
        match answer {
            ReportOutcome::Applied => Ok(()),
            ReportOutcome::Fenced => Err(Stop::Fenced),
            ReportOutcome::Refused => {
                Err(Stop::Later("the cluster rejected the attempt's result".to_owned()))
            }
            ReportOutcome::Silence => {
                Err(Stop::Later(format!("no answer within {ANSWER_TIMEOUT:?}")))
            }
        }
    }

    /// Waits until the servers have acknowledged that the attempt belongs to this runner. No code
    /// from the repository runs before that.
    pub async fn acknowledged(&mut self) -> Result<(), Stop> {
        match self.reporter.first_answer(ANSWER_TIMEOUT).await {
            ReportOutcome::Applied | ReportOutcome::Refused => Ok(()),
            ReportOutcome::Fenced => Err(Stop::Fenced),
            ReportOutcome::Silence => {
                Err(Stop::Later(format!("no answer within {ANSWER_TIMEOUT:?}")))
            }
        }
    }

    /// Records and reports the start of a phase. If the phase has already begun, returns its
    /// existing record.
    pub async fn begin(&mut self, phase: Phase) -> Result<PhaseRecord, Stop> {
        if let Some(begun) = self.record.phase(phase) {
            return Ok(begun.clone());
        }
        let begun = new_phase(phase);
        self.record.set_phase(begun.clone());
        self.keep_record().await?;
        self.say_phase(begun.clone()).await;
        Ok(begun)
    }

    /// Records and reports that a phase succeeded after `took`.
    pub async fn end_well(&mut self, ended: PhaseRecord, took: Millis) -> Result<(), Stop> {
        self.record.set_phase(ended.clone());
        self.record.spent.0 += took.0;
        self.record.running = None;
        self.keep_record().await?;
        self.say_phase(ended).await;
        Ok(())
    }

    async fn skip_phase(&mut self, phase: Phase) -> Result<(), Stop> {
        if self.record.has_ended(phase) {
            return Ok(());
        }
        let begun = new_phase(phase);
        self.end_well(
            PhaseRecord { skipped: true, ended_at: Some(begun.started_at), ..begun },
            Millis(0),
        )
        .await
    }

    pub async fn say_phase(&mut self, phase: PhaseRecord) {
        self.reporter.report(AttemptReport::Phase(phase)).await;
    }

    /// Lets the build's record show the steps so far.
    pub fn show_steps(&mut self) {
        self.reporter.report_progress(self.record.facts.clone());
    }

    pub async fn keep_record(&self) -> Result<(), Stop> {
        let folder = self.folder.clone();
        let record = self.record.clone();
        Ok(self.run_blocking(move || folder.write_record(&record)).await??)
    }

    pub fn line(&mut self, phase: Phase, text: &str) -> Result<(), Stop> {
        Ok(self.log.line(phase, &self.scrubber.scrub_text(text))?)
    }

    /// Runs `work` on a blocking thread. The attempt stays locked until the work has finished.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Stop> {
        let hold = self.hold.clone();
        let done = spawn_blocking(move || {
            let _held = hold;
            work()
        });
        done.await
            .map_err(|error| Stop::Later(format!("a disk operation was interrupted: {error}")))
    }

    /// Completes when the attempt is asked to stop.
    pub fn is_stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopped = self.stopped.clone();
        async move {
            // If the sender is gone, the attempt can never be stopped.
            if stopped.wait_for(|stopped| *stopped).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Whether the attempt has been asked to stop.
    pub fn was_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    pub fn is_fenced(&self) -> impl Future<Output = ()> + Send + use<> {
        self.reporter.fenced()
    }

    /// Awaits `work`, unless the attempt is stopped or fenced first.
    pub async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, Stop> {
        tokio::select! {
            biased;
            () = self.is_fenced() => Err(Stop::Fenced),
            () = self.is_stopped() => Err(Stop::End(AttemptEnd::Canceled)),
            done = work => Ok(done),
        }
    }

    /// Uploads the whole log. A failure to store it does not fail the build.
    async fn store_log(&mut self) -> Option<Digest> {
        let folder = self.folder.clone();
        let path = self.folder.part("log");
        let to = path.clone();
        let written = self
            .run_blocking(move || write_log(folder, &to).inspect_err(|_| remove_part(&to)))
            .await;
        let why = match written {
            Ok(Ok(digest)) => {
                let stored =
                    upload(&*self.context.cluster, self.key(), UploadKind::Log, digest, |offset| {
                        stream_of_file(&path, offset)
                    });
                match timeout(STORE_LOG_WITHIN, stored).await {
                    Ok(Ok(())) => return Some(digest),
                    Ok(Err(ClusterError::Fenced)) => return None,
                    Ok(Err(error)) => error.to_string(),
                    Err(_) => format!("no server accepted the log within {STORE_LOG_WITHIN:?}"),
                }
            }
            Ok(Err(error)) => chain(&error),
            Err(_) => return None,
        };

        let (build, attempt) = self.key();
        tracing::error!(%build, attempt, error = why, "failed to store the log of an attempt");
        None
    }
}

/// Frees the space of a file that could not be finished.
fn remove_part(path: &std::path::Path) {
    if let Err(error) = std::fs::remove_file(path) {
        tracing::debug!(%error, path = %path.display(), "failed to remove an unfinished file");
    }
}

fn write_log(folder: Folder, path: &std::path::Path) -> Result<Digest, FolderError> {
    let failed = |source| FolderError::from(failed("write", path)(source));
    let file = BufWriter::new(File::create(path).map_err(failed)?);
    let mut encoder = LogEncoder::new(file).map_err(failed)?;
    let mut reader = LogReader::open(folder, 0);
    let mut chunks = Vec::new();
    loop {
        let found = reader.read(&mut chunks);
        if found != Found::More {
            reader.finish(&mut chunks);
        }
        for chunk in chunks.drain(..) {
            encoder.push(&chunk).map_err(failed)?;
        }
        if found != Found::More {
            return encoder
                .finish()
                .and_then(|mut file| file.flush())
                .and_then(|()| digest_of_file(path))
                .map_err(failed);
        }
    }
}

pub(super) fn new_phase(phase: Phase) -> PhaseRecord {
    PhaseRecord {
        phase,
        started_at: now(),
        ended_at: None,
        skipped: false,
        exit_code: None,
        memory_peak: None,
        cpu_time: None,
    }
}

/// The log's last line, and the phase that it belongs to.
fn last_line(end: &AttemptEnd, present: Phase) -> (Phase, String) {
    match end {
        AttemptEnd::Succeeded => (present, "done".to_owned()),
        AttemptEnd::Failed(failure) | AttemptEnd::TimedOut(failure) => {
            let shown = if failure.phase == Phase::Checkout { failure.output.as_str() } else { "" };
            let gap = if shown.is_empty() { "" } else { "\n" };
            (failure.phase, format!("{}{gap}{}; {}", shown.trim_end(), failure.reason, failure.hint))
        }
        AttemptEnd::Lost(LossReason::Reported(why)) => (present, format!("the attempt is lost: {why}")),
        AttemptEnd::Lost(LossReason::NeedsMore(_)) => (
            present,
            "[build] asks for more CPU or memory than this attempt was scheduled for; queued again with the larger request".to_owned(),
        ),
        AttemptEnd::Lost(reason) => (present, format!("the attempt is lost: {}", reason.name())),
        AttemptEnd::Canceled => (present, "canceled".to_owned()),
    }
}
