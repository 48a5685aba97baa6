//! Writes the data directory of a server that has run for some days, with builds, releases, deploys
//! and events as the product would leave them. Everything that is due for archiving is in the
//! archive. Half of the pipelines keep their history for a week, and the others for the default
//! time.
//!
//! The product's own rules create the records, with made-up times and with ids that follow from a
//! seed. Events that no rule creates (reports of targets) are added to reach the requested number.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Instant, SystemTime},
};

use anyhow::{Context as _, Result, bail, ensure};
use parking_lot::Mutex;
use swell_actors::{ArchiveSource, Archiver};
use swell_artifacts::{
    segments::events::{EventsWriter, SealedEvents},
    store::{ContentStore, Embedded, EmbeddedOptions, stream_of},
};
use swell_pipeline_file::PipelineFile;
use swell_raft::{
    EventStore, View,
    bulk::{Batch, BulkFolder},
};
use swell_records::{
    build::{AttemptEnd, Build, BuildAction, BuildFailure, Cause, Phase, PhaseRecord, Resources},
    cluster::clock::MonotonicTime,
    command::{Action, ClusterAction, Command, Outcome},
    event::{Event, EventKind},
    fleet::{EnvironmentAction, FleetAction, PolicyLimits, observation::AssignedBy},
    pipeline::{PipelineAction, Retention, Source},
    rejection::{Rejection, RuleError},
    release::StoredArtifact,
    repository::RepositoryAction,
    rollout::{Purpose, RolloutAction, RolloutHead},
    tables::{ReadTables as _, key},
};
use swell_rules::{
    control_plane::archive::decide::ArchiveSettings, rollout::decide::start_or_reject,
};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::{BuildId, EnvironmentName, PipelineName, RunnerName},
    principal::Principal,
    subject::Subject,
    units::{ByteSize, Millis, Timestamp},
};
use swell_wire::interfaces::ProposeError;

use crate::apply::world::{ENVIRONMENT, file, healthy, info, pass};

const DAY_MS: u64 = 86_400_000;

/// Pipelines, runners and targets of the cluster.
pub const PIPELINES: u64 = 40;
const RUNNERS: u64 = 20;
const TARGETS: u32 = 12;

/// The number of builds that are written in one transaction.
const BATCH: u64 = 100;

/// The number of builds that are still queued at the end.
const QUEUED: u64 = 20;

/// How large a history is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    pub days: u64,
    pub builds: u64,
    pub events: u64,
    pub releases: u64,
    pub seed: u64,
}

impl Default for Size {
    fn default() -> Self {
        Self { days: 30, builds: 500_000, events: 20_000_000, releases: 50_000, seed: 1 }
    }
}

impl Size {
    /// The same cluster on its first day.
    pub fn first_day(self) -> Self {
        let day = |count: u64| (count / self.days).max(1);
        Self {
            days: 1,
            builds: day(self.builds),
            events: day(self.events),
            releases: day(self.releases),
            seed: self.seed,
        }
    }

    /// Reads `--days N` and the like.
    pub fn parse(arguments: &[String]) -> Result<(PathBuf, Self)> {
        let mut folder = None;
        let mut size = Self::default();
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let field = match argument.as_str() {
                "--days" => &mut size.days,
                "--builds" => &mut size.builds,
                "--events" => &mut size.events,
                "--releases" => &mut size.releases,
                "--seed" => &mut size.seed,
                _ if argument.starts_with('-') || folder.is_some() => {
                    bail!(
                        "usage: make-history DIR [--days N] [--builds N] [--events N] [--releases N] [--seed N]"
                    )
                }
                _ => {
                    folder = Some(PathBuf::from(argument));
                    continue;
                }
            };
            let value = arguments.next().with_context(|| format!("{argument} needs a number"))?;
            *field = value.parse().with_context(|| format!("{argument} {value}: not a number"))?;
        }

        ensure!(
            size.days >= 1 && size.builds >= 1 && size.releases <= size.builds,
            "there is at least a day and a build, and a build a release"
        );
        Ok((folder.context("which directory? usage: make-history DIR [--days N] …")?, size))
    }
}

/// Name of pipeline `number`.
pub fn pipeline(number: u64) -> Result<PipelineName> {
    Ok(format!("service-{number}").parse()?)
}

/// Writes a history of `size` that ends now into `data`, which does not exist or is empty.
pub async fn make(data: &Path, size: Size) -> Result<()> {
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .context("the clock is before 1970")?
        .as_millis() as u64;
    std::fs::create_dir_all(data)
        .with_context(|| format!("failed to create {}", data.display()))?;

    let occupied = std::fs::read_dir(data)
        .with_context(|| format!("failed to read {}", data.display()))?
        .next()
        .is_some();
    ensure!(!occupied, "{} is not empty; name a new directory", data.display());

    let content: Arc<dyn ContentStore> =
        Arc::new(Embedded::open(data.join("content"), EmbeddedOptions::default()).await?);
    let mut maker = Maker::new(BulkFolder::create(data, 1)?, content, size, Timestamp(now))?;
    maker.begin().await?;

    let began = Instant::now();
    for first in (0..size.builds).step_by(BATCH as usize) {
        maker.builds(first..size.builds.min(first + BATCH)).await?;
        if first % (BATCH * 100) == 0 {
            eprintln!(
                "{first} of {} builds, {} events, {:.0?}",
                size.builds,
                maker.events,
                began.elapsed()
            );
        }
    }
    maker.finish().await
}

struct Maker {
    folder: BulkFolder,
    content: Arc<dyn ContentStore>,
    size: Size,
    from: Timestamp,
    to: Timestamp,
    settings: ArchiveSettings,
    file: PipelineFile,
    /// Writes events that are old enough straight to the archive. Once this is `None`, the
    /// remaining events go to the event log.
    writer: Option<EventsWriter>,
    events: u64,
}

impl Maker {
    fn new(
        folder: BulkFolder,
        content: Arc<dyn ContentStore>,
        size: Size,
        to: Timestamp,
    ) -> Result<Self> {
        let file = *file()?;
        let from = Timestamp(to.0.saturating_sub(size.days * DAY_MS));
        let settings = ArchiveSettings::default();
        let writer = Some(EventsWriter::new(Digest::default()));
        Ok(Self { folder, content, size, from, to, settings, file, writer, events: 0 })
    }

    fn command(&self, at: Timestamp, action: impl Into<Action>) -> Command {
        Command {
            action: action.into(),
            principal: Principal::system("history"),
            at,
            monotonic: MonotonicTime { run: 1, elapsed: at.since(self.from) },
            idempotency_key: None,
            fingerprint: None,
            epoch: None,
            if_revision: None,
        }
    }

    /// When build `number` was requested.
    fn at(&self, number: u64) -> Timestamp {
        let span = u128::from(self.to.since(self.from).0);
        Timestamp(
            self.from.0
                + 1000
                + (span * u128::from(number) / u128::from(self.size.builds + 1)) as u64,
        )
    }

    /// Creates the pipelines, the runners, an environment and its targets.
    async fn begin(&mut self) -> Result<()> {
        let mut actions: Vec<Action> = vec![
            EnvironmentAction::Create {
                name: ENVIRONMENT.parse()?,
                selector: BTreeMap::new(),
                policy: PolicyLimits::default(),
            }
            .into(),
        ];

        for number in 0..PIPELINES {
            let history =
                if number % 2 == 0 { Retention::default().history } else { Millis(7 * DAY_MS) };
            let name = pipeline(number)?;
            actions.push(
                RepositoryAction::Create {
                    name: name.as_str().parse()?,
                    default_branch: "main".into(),
                    team: None,
                }
                .into(),
            );
            let create = PipelineAction::Create {
                name: name.clone(),
                source: Source::Hosted(name.as_str().parse()?),
                file: "swell.toml".into(),
                concurrency: 4,
                supersede: false,
                retention: Retention { history, ..Retention::default() },
                team: None,
            };
            actions.push(create.into());
        }

        let resources = Resources { cpu_millis: 64_000, memory: ByteSize(256 << 30) };
        for number in 0..RUNNERS {
            actions.push(
                FleetAction::RegisterRunner {
                    name: format!("runner-{number}").parse()?,
                    info: resources.into(),
                }
                .into(),
            );
        }

        for number in 0..TARGETS {
            actions.push(FleetAction::Join { info: info(number, ENVIRONMENT)? }.into());
        }
        actions.push(
            FleetAction::RecordPresence {
                server: 1,
                connected: (0..TARGETS).collect(),
                disconnected: [].into(),
            }
            .into(),
        );

        let commands: Vec<Command> =
            actions.into_iter().map(|action| self.command(self.from, action)).collect();
        let events = self.folder.batch(|batch| {
            let mut events = Vec::new();
            for command in &commands {
                events.extend(batch.apply(command)?.1);
            }
            Ok(events)
        })?;
        self.keep(events).await
    }

    /// Writes the builds with these numbers, each from its request to its end, and the events
    /// between them.
    async fn builds(&mut self, numbers: std::ops::Range<u64>) -> Result<()> {
        let size = self.size;
        let before = self.events;
        let environment = ENVIRONMENT.parse()?;
        let wanted = |builds: u64| {
            (u128::from(size.events) * u128::from(builds) / u128::from(size.builds)) as u64
        };
        let mut steps: Vec<(u64, Timestamp, Vec<Command>)> = Vec::new();
        for number in numbers {
            let at = self.at(number);
            let later = |place: usize| Timestamp(at.0 + 10 * place as u64);
            let actions = self.steps(number)?.into_iter().enumerate();
            steps.push((
                number,
                at,
                actions.map(|(place, action)| self.command(later(place), action)).collect(),
            ));
        }

        let events = self.folder.batch(|batch| {
            let mut events = Vec::new();
            for (number, at, commands) in steps {
                events.extend(one_build(batch, commands, &environment)?);
                let missing =
                    wanted(number + 1).saturating_sub(before + events.len() as u64) as u32;
                events.extend(
                    batch.note(missing, |seq, previous| report(size.seed, seq, previous, at))?,
                );
            }
            Ok(events)
        })?;
        self.keep(events).await
    }

    /// The actions in the life of build `number`. The build's id is unknown until it is requested,
    /// so 0 is a placeholder.
    fn steps(&self, number: u64) -> Result<Vec<Action>> {
        let pipeline = pipeline(random(self.size.seed, number) % PIPELINES)?;
        let commit =
            Digest::of(format!("{} {number}", self.size.seed).as_bytes()).hex()[..40].parse()?;
        let git_ref = "refs/heads/main".to_owned();

        // The builds that make a release are spread evenly, and add up to the requested number of
        // releases.
        let makes_release = (number + 1) * self.size.releases / self.size.builds
            > number * self.size.releases / self.size.builds;
        if makes_release {
            let digest = Digest::of(format!("artifact {} {number}", self.size.seed).as_bytes());
            let artifact = StoredArtifact {
                digest,
                size: ByteSize(20 << 20),
                unpacked_size: ByteSize(60 << 20),
                manifest: digest,
                lost_manifest: None,
                provenance: None,
            };
            let file = Box::new(self.file.clone());
            return Ok(vec![
                BuildAction::ImportArtifact {
                    pipeline,
                    commit,
                    git_ref,
                    artifact,
                    file,
                    skips_auto: false,
                }
                .into(),
            ]);
        }

        let build = BuildId(0);
        let runner: RunnerName = format!("runner-{}", number % RUNNERS).parse()?;
        let request = BuildAction::Request {
            pipeline,
            commit,
            git_ref,
            cause: Cause::Push,
            again: false,
            no_cache: false,
            resources: Resources::default(),
        };

        if number + QUEUED >= self.size.builds {
            return Ok(vec![request.into()]);
        }
        let phase = |phase: Phase| PhaseRecord {
            phase,
            started_at: self.at(number),
            ended_at: Some(Timestamp(self.at(number).0 + 5)),
            skipped: false,
            exit_code: Some(0),
            memory_peak: Some(ByteSize(300 << 20)),
            cpu_time: Some(Millis(4000)),
        };

        let failure = BuildFailure {
            phase: Phase::Build,
            reason: "`make` ended with exit code 2".to_owned(),
            hint: "read the log's last lines".to_owned(),
            output: format!(
                "src/lib.rs:{}: cannot find value `total` in this scope\n",
                number % 977
            )
            .repeat(3),
        };

        let end = BuildAction::EndAttempt {
            build,
            attempt: 1,
            end: AttemptEnd::Failed(failure),
            log: None,
        };
        Ok(vec![
            request.into(),
            BuildAction::Assign { build, runner }.into(),
            BuildAction::Acknowledge { build, attempt: 1, unisolated: None }.into(),
            BuildAction::RecordPhase { build, attempt: 1, phase: phase(Phase::Checkout) }.into(),
            end.into(),
        ])
    }

    /// Puts events where the product would have them at the end of the history.
    async fn keep(&mut self, events: Vec<Event>) -> Result<()> {
        self.events += events.len() as u64;
        let sealed_before = Timestamp(self.to.0.saturating_sub(self.settings.events_kept.0));
        let mut pending: std::collections::VecDeque<Event> = events.into();
        while let Some(event) = pending.pop_front() {
            if event.at >= sealed_before
                && self.writer.as_ref().is_some_and(|writer| writer.count() > 0)
            {
                pending.push_front(event);
                pending.extend(
                    self.seal(pending.back().map_or(sealed_before, |event| event.at)).await?,
                );
                self.writer = None;
                continue;
            }

            match &mut self.writer {
                Some(writer) if event.at < sealed_before => {
                    let at = event.at;
                    writer.push(&event)?;
                    if writer.count() >= self.settings.events_at_once || writer.is_full() {
                        pending
                            .extend(self.seal(pending.back().map_or(at, |event| event.at)).await?);
                    }
                }
                _ => {
                    self.writer = None;
                    let rest: Vec<Event> =
                        std::iter::once(event).chain(pending.drain(..)).collect();
                    self.folder.events().append(&rest)?;
                }
            }
        }
        Ok(())
    }

    /// Seals the current segment, begins the next, and returns the events of the command that
    /// records this.
    async fn seal(&mut self, at: Timestamp) -> Result<Vec<Event>> {
        let Some(writer) = self.writer.take() else { return Ok(Vec::new()) };
        let SealedEvents { sealed, up_to, head } = writer.finish()?;
        self.content.put(stream_of(sealed.bytes), Some(sealed.summary.digest)).await?;
        let forget = ClusterAction::ArchiveEvents {
            up_to,
            chain_head: head,
            segment: sealed.summary,
            lost_up_to: None,
        };

        let command = self.command(at, forget);
        let (_, events) = self.folder.batch(|batch| batch.apply(&command))?;
        self.folder.events().forget_up_to(up_to, || true)?;
        self.writer = Some(EventsWriter::new(head));
        self.events += events.len() as u64;
        Ok(events)
    }

    /// Archives what is due and merges segments as the leader would have, then closes the data
    /// directory.
    async fn finish(self) -> Result<()> {
        let Self { folder, content, settings, to, from, .. } = self;
        let began = Instant::now();
        let events = folder.events();
        let source = Arc::new(Shared { folder: Mutex::new(Some(folder)), events });
        let mut archiver =
            Archiver::new(Arc::clone(&source) as Arc<dyn ArchiveSource>, content, settings);
        let propose =
            |action: Action| -> futures::future::BoxFuture<'_, Result<Outcome, ProposeError>> {
                let command = Command {
                    action,
                    principal: Principal::system("archiver"),
                    at: to,
                    monotonic: MonotonicTime { run: 1, elapsed: to.since(from) },
                    idempotency_key: None,
                    fingerprint: None,
                    epoch: None,
                    if_revision: None,
                };
                Box::pin(std::future::ready(source.apply(&command)))
            };

        let mut steps = 0;
        while archiver.step(&propose).await? {
            steps += 1;
            if steps % 100 == 0 {
                eprintln!("{steps} steps of the archiver, {:.0?}", began.elapsed());
            }
        }

        drop(archiver);
        let folder = source.folder.lock().take();
        Ok(folder.context("the directory is closed already")?.finish().await?)
    }
}

/// The data directory, shared with the archiver while that reads and changes it.
struct Shared {
    folder: Mutex<Option<BulkFolder>>,
    events: EventStore,
}

impl Shared {
    fn apply(&self, command: &Command) -> Result<Outcome, ProposeError> {
        let mut folder = self.folder.lock();
        let stopped = |why: String| ProposeError::Stopped(why);
        let folder =
            folder.as_mut().ok_or_else(|| stopped("the directory is closed".to_owned()))?;
        let (outcome, events) = folder
            .batch(|batch| batch.apply(command))
            .map_err(|error| stopped(error.to_string()))?;
        self.events.append(&events).map_err(|error| stopped(error.to_string()))?;
        Ok(outcome)
    }
}

impl ArchiveSource for Shared {
    fn view(&self) -> View {
        let folder = self.folder.lock();
        // The value is taken out only after the archiver has finished.
        folder
            .as_ref()
            .map(BulkFolder::view)
            .unwrap_or_else(|| unreachable!("the archiver has ended"))
    }

    fn events(&self) -> EventStore {
        self.events.clone()
    }
}

/// Applies the commands of one build, with the id that its request got, and deploys its release.
fn one_build(
    batch: &mut Batch<'_>,
    commands: Vec<Command>,
    environment: &EnvironmentName,
) -> Result<Vec<Event>, RuleError> {
    let mut id = BuildId(0);
    let mut events = Vec::new();
    for mut command in commands {
        if let Action::Build(
            BuildAction::Assign { build, .. }
            | BuildAction::Acknowledge { build, .. }
            | BuildAction::RecordPhase { build, .. }
            | BuildAction::EndAttempt { build, .. },
        ) = &mut command.action
        {
            *build = id;
        }

        let (outcome, happened) = batch.apply(&command)?;
        if let Subject::Build(build) = outcome.subject {
            id = build;
        }

        events.extend(happened);
        if matches!(command.action, Action::Build(BuildAction::ImportArtifact { .. }))
            && let Some(release) =
                batch.tables().get::<Build>(&key(id.0))?.and_then(|build| build.release)
        {
            let create = RolloutAction::Create {
                environment: environment.clone(),
                release,
                purpose: Purpose::Deploy,
                why: None,
                if_plan: None,
                force: false,
                options: Default::default(),
            };
            events.extend(one_rollout(batch, Command { action: create.into(), ..command })?);
        }
    }
    Ok(events)
}

/// Creates a rollout and runs it to its end.
fn one_rollout(batch: &mut Batch<'_>, create: Command) -> Result<Vec<Event>, RuleError> {
    let (outcome, mut events) = batch.apply(&create)?;
    let missing = || RuleError::from(Rejection::NotFound(outcome.subject.clone()));
    let Subject::Rollout(rollout) = outcome.subject else { return Err(missing()) };
    let head: RolloutHead = batch.tables().get(&key(rollout.0))?.ok_or_else(missing)?;
    let steps: [Action; 4] = [
        start_or_reject(batch.tables(), &head, Default::default())?.into(),
        RolloutAction::AssignTargets {
            rollout,
            targets: (0..TARGETS).collect(),
            left_out: [].into(),
        }
        .into(),
        healthy(head, 0..TARGETS, AssignedBy::Change(rollout), rollout.0).into(),
        pass(rollout, TARGETS).into(),
    ];

    for action in steps {
        events.extend(batch.apply(&Command { action, ..create.clone() })?.1);
    }
    Ok(events)
}

/// A pseudorandom number that depends only on `seed` and `place`.
fn random(seed: u64, place: u64) -> u64 {
    let digest = Digest::of(format!("{seed} {place}").as_bytes());
    digest.0.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// A routine event of the kind that targets report all day.
fn report(seed: u64, seq: EventSeq, previous: Digest, at: Timestamp) -> Event {
    let number = random(seed, seq.index) % u64::from(TARGETS);
    Event {
        seq,
        at: Timestamp(at.0 + 60),
        principal: Principal::system("agent"),
        subject: format!("target-{number}").parse().map_or(Subject::Cluster, Subject::Target),
        kind: EventKind::InstanceRecovered,
        from: Some("starting".to_owned()),
        to: Some("healthy".to_owned()),
        why: None,
        rejection: None,
        data: BTreeMap::new(),
        previous,
    }
}
