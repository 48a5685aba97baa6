//! The API's view of a rehearsal, and the words for what it has found.

use serde::{Deserialize, Serialize};
use swell_records::{
    clone::{
        Doubt, FailedRoute, Findings, Lock, Obstacle, ProcessFailure, RehearsalOutcome,
        RehearsalPlan, ReleaseTrial,
    },
    rollout::RolloutHead,
    task::Effect,
};
use utoipa::ToSchema;

use crate::{access::protection::StatementView, open::Open, reason::REHEARSING};

/// The trial of a deploy's migration on a copy of the data.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RehearsalView {
    /// Id of the rollout.
    pub rollout: String,
    /// Name of the pipeline.
    pub pipeline: String,
    /// Name of the environment whose data was copied.
    pub environment: String,
    /// How far the rehearsal has come.
    #[schema(value_type = RehearsalState)]
    pub state: Open<RehearsalState>,
    /// How the deploy goes on. Null until the rehearsal has a result.
    #[schema(value_type = Option<PlanKind>)]
    pub plan: Option<Open<PlanKind>>,
    /// Whether the rollout ends after the rehearsal, and deploys nothing.
    pub only: bool,
    /// The main finding and its consequence, in a sentence.
    pub summary: String,
    /// The findings that `summary` leaves out, or that have output.
    pub findings: Vec<RehearsalFindingView>,
    /// Why a person has to accept the plan, in phrases with the figures.
    pub doubts: Vec<String>,
    /// Who accepted the plan.
    pub accepted: Option<StatementView>,
    /// Sentences that say what was not rehearsed, and why.
    pub not_rehearsed: Vec<String>,
    /// Time that the migration took on the copy.
    pub migration_ms: Option<u64>,
    /// The longest time for which it blocked requests or writes.
    pub lock_ms: Option<u64>,
    /// Time for which a switch would hold requests.
    pub switch_ms: Option<u64>,
    /// Number of recorded requests that were replayed.
    pub requests: u32,
    /// Name of the target that ran the clone.
    pub target: Option<String>,
    /// Time at which the rehearsal began.
    pub began_at: u64,
    /// Time of its result.
    pub ended_at: Option<u64>,
}

/// One thing that a rehearsal found.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RehearsalFindingView {
    /// The finding in a sentence, such as `the migration locks orders for 61 s`.
    pub summary: String,
    /// The last lines of the process that failed, or the type and the place of a request's
    /// exception. Empty unless the caller may read the deployment's output.
    pub clone_output: String,
}

/// State of a rehearsal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RehearsalState {
    Running,
    /// A person has to accept the plan.
    Waiting,
    /// The migration was tried, and the deploy may go on.
    Done,
    /// The migration or the new release failed, so the deploy was canceled.
    Stopped,
    /// The migration was not tried, or its failure proves nothing.
    NotRehearsed,
    /// The rollout ended before the rehearsal had a result.
    Abandoned,
}

/// How a rehearsed deploy goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PlanKind {
    /// As the pipeline file says.
    Usual,
    /// Gateways hold requests while the old release stops, the migration runs and the new release
    /// starts.
    Switch,
    /// Not at all.
    Stop,
}

impl RehearsalView {
    /// The rehearsal of `rollout`, if it has one.
    pub fn of(rollout: &RolloutHead) -> Option<Self> {
        let rehearsal = rollout.clearance.rehearsal.as_deref()?;
        let (state, summary) = if rollout.state.is_end() {
            (RehearsalState::Abandoned, "the rollout ended before its rehearsal")
        } else {
            (RehearsalState::Running, REHEARSING)
        };
        let mut view = Self {
            rollout: rollout.id.to_string(),
            pipeline: rollout.pipeline.to_string(),
            environment: rollout.environment.to_string(),
            state: Open::Known(state),
            plan: None,
            only: rollout.clearance.only_rehearses,
            summary: summary.to_owned(),
            findings: Vec::new(),
            doubts: Vec::new(),
            accepted: None,
            not_rehearsed: Vec::new(),
            migration_ms: None,
            lock_ms: None,
            switch_ms: None,
            requests: 0,
            target: rehearsal.target.as_ref().map(|home| home.name.to_string()),
            began_at: rehearsal.began_at.0,
            ended_at: None,
        };
        if let Some(outcome) = &rehearsal.outcome {
            let old = rehearsal.against.as_ref().map(ToString::to_string);
            let old = old.as_deref().unwrap_or("the old release");
            let words = Words { outcome, old, new: &rollout.release.to_string() };
            view.add_outcome(&words, rollout.state.is_end());
        }
        Some(view)
    }

    fn add_outcome(&mut self, words: &Words<'_>, has_rollout_ended: bool) {
        let outcome = words.outcome;
        let findings = &outcome.findings;
        self.state = Open::Known(match outcome.plan {
            RehearsalPlan::Stop => RehearsalState::Stopped,
            _ if outcome.needs_person() && !has_rollout_ended => RehearsalState::Waiting,
            _ if findings.migration.is_none() => RehearsalState::NotRehearsed,
            _ => RehearsalState::Done,
        });
        self.plan = Some(Open::Known(match outcome.plan {
            RehearsalPlan::Usual => PlanKind::Usual,
            RehearsalPlan::Switch => PlanKind::Switch,
            RehearsalPlan::Stop => PlanKind::Stop,
        }));

        self.summary = words.summary();
        self.findings = words.findings();
        self.findings
            .retain(|it| !it.clone_output.is_empty() || !self.summary.contains(&it.summary));
        self.doubts = outcome.doubts.iter().map(|doubt| words.doubt(*doubt)).collect();
        self.accepted = outcome.accepted.as_ref().map(Into::into);
        self.not_rehearsed = words.not_rehearsed();

        self.migration_ms = findings.migration.as_ref().map(|it| it.took.0);
        self.lock_ms = findings.lock.as_ref().map(|lock| lock.time.0);
        self.switch_ms = outcome.switch_time.map(|time| time.0);
        self.requests = findings.requests;
        self.ended_at = Some(outcome.at.0);
    }

    /// Whether the rollout has done all that was asked of it, although it deployed nothing.
    pub fn is_success_in_itself(&self) -> bool {
        self.only && self.state == RehearsalState::Done
    }
}

/// A measured time, such as `0.4 s` or `61 s`. People compare it with timeouts, which are seconds.
pub fn seconds(ms: u64) -> String {
    match ms.div_ceil(100) {
        tenths @ ..100 => format!("{}.{} s", tenths / 10, tenths % 10),
        _ => format!("{} s", ms.saturating_add(500) / 1000),
    }
}

/// The words for `obstacle` that follow "because", and what its target said. That may quote the
/// output of a process, so it belongs in a field `clone_output`.
pub fn obstacle_words(obstacle: &Obstacle) -> (String, String) {
    match obstacle {
        Obstacle::Other(said) => ("the clone could not be made".to_owned(), said.clone()),
        obstacle => (obstacle.to_string(), String::new()),
    }
}

/// An outcome with the names of its two releases.
struct Words<'w> {
    outcome: &'w RehearsalOutcome,
    old: &'w str,
    new: &'w str,
}

impl Words<'_> {
    fn summary(&self) -> String {
        let finding = self.main_finding();
        let held = self.outcome.switch_time.map(|time| format!(" for about {}", seconds(time.0)));
        match self.outcome.plan {
            RehearsalPlan::Usual => finding,
            RehearsalPlan::Stop => format!("on a copy of the data, {finding}"),
            RehearsalPlan::Switch => format!(
                "{finding}, so the plan is a switch, which has no canary and holds requests{}",
                held.unwrap_or_default()
            ),
        }
    }

    fn main_finding(&self) -> String {
        let Findings { migration, lock, schema, requests, old, new, .. } = &self.outcome.findings;
        let Some(migration) = migration else {
            let first = self.not_rehearsed().into_iter().next();
            return first.unwrap_or_else(|| "not rehearsed".to_owned());
        };
        if let Some(failure) = &migration.failure {
            return migration_failure(failure);
        }
        if let Some(broken) = self.breakage(self.new, new).or_else(|| self.breakage(self.old, old))
        {
            return broken;
        }
        if let Some(change) = schema.first() {
            return format!("the migration {change}, which may break {}", self.old);
        }
        if let Some(lock) = lock
            && self.outcome.doubts.contains(&Doubt::LongLock)
        {
            return locks(lock);
        }

        let took = format!("the migration took {}", seconds(migration.took.0));
        if migration.effect == Effect::Unchanged {
            "the migration changed nothing".to_owned()
        } else if *requests > 0 && self.outcome.findings.obstacles.is_empty() {
            format!("{took}, and both releases then answered {}", recorded(*requests))
        } else {
            format!("{took}, and nothing spoke against it")
        }
    }

    /// How `release` fails on the migrated data, if it does.
    fn breakage(&self, release: &str, trial: &ReleaseTrial) -> Option<String> {
        if let Some((service, _)) = &trial.not_started {
            return Some(format!("service {service} of {release} fails after the migration"));
        }
        let all = recorded(self.outcome.findings.requests);
        let failed = trial.failed;
        (failed > 0).then(|| format!("{release} fails {failed} of {all} after the migration"))
    }

    fn findings(&self) -> Vec<RehearsalFindingView> {
        let Findings { migration, lock, schema, old, new, obstacles, .. } = &self.outcome.findings;
        let mut all = Vec::new();
        if let Some(failure) = migration.as_ref().and_then(|it| it.failure.as_ref()) {
            all.push(finding(migration_failure(failure), failure.output.clone()));
        }
        all.extend(schema.iter().map(|it| finding(format!("the migration {it}"), String::new())));
        all.extend(lock.iter().map(|lock| finding(locks(lock), String::new())));

        for (release, trial) in [(self.new, new), (self.old, old)] {
            if let Some((service, ProcessFailure { exit, output })) = &trial.not_started {
                let end =
                    exit.as_ref().map_or("never passed its probe".into(), ToString::to_string);
                all.push(finding(format!("service {service} of {release} {end}"), output.clone()));
            }
            all.extend(trial.routes.iter().map(|route| failed_route(release, route)));
        }
        let said = obstacles.iter().map(obstacle_words).filter(|(_, said)| !said.is_empty());
        all.extend(said.map(|(why, said)| finding(why, said)));
        all
    }

    fn doubt(&self, doubt: Doubt) -> String {
        let outcome = self.outcome;
        match doubt {
            Doubt::LongLock => {
                outcome.findings.lock.as_ref().map_or("the migration blocks requests".into(), locks)
            }
            Doubt::LongSwitch => format!(
                "the switch takes about {}, which is too long to hold {} requests a minute",
                seconds(outcome.switch_time.unwrap_or_default().0),
                outcome.requests_per_minute
            ),
            Doubt::UnknownSwitch => {
                format!("{} was not started on the copy, so the switch may take long", self.new)
            }
            Doubt::NoCanary => "the environment insists on a canary, which a switch lacks".into(),
        }
    }

    fn not_rehearsed(&self) -> Vec<String> {
        let findings = &self.outcome.findings;
        let how = if findings.migration.is_some() { "not fully" } else { "not" };
        let sentence = |it| format!("{how} rehearsed, because {}", obstacle_words(it).0);
        findings.obstacles.iter().map(sentence).collect()
    }
}

fn finding(summary: String, clone_output: String) -> RehearsalFindingView {
    RehearsalFindingView { summary, clone_output }
}

fn recorded(count: u32) -> String {
    format!("{count} recorded request{}", if count == 1 { "" } else { "s" })
}

fn migration_failure(failure: &ProcessFailure) -> String {
    let end = failure.exit.as_ref().map_or("failed".into(), ToString::to_string);
    format!("the migration {end}")
}

fn locks(Lock { time, table }: &Lock) -> String {
    match table {
        Some(table) => format!("the migration locks {table} for {}", seconds(time.0)),
        None => format!("the migration blocks requests for {}", seconds(time.0)),
    }
}

fn failed_route(release: &str, failed: &FailedRoute) -> RehearsalFindingView {
    let FailedRoute { service, route, status, exception, place } = failed;
    let summary = match status {
        Some(status) => format!("service {service} of {release} answers {route} with {status}"),
        None => format!("service {service} of {release} does not answer {route}"),
    };
    let parts = exception.iter().chain(place).map(String::as_str);
    finding(summary, Vec::from_iter(parts).join(" at "))
}

#[cfg(test)]
mod tests {
    use swell_records::{
        clone::{MigrationTrial, SchemaChange},
        task::TaskExit,
    };
    use swell_values::{
        testing::name,
        units::{Millis, Timestamp},
    };

    use super::*;

    fn migrated() -> Findings {
        let trial = MigrationTrial { took: Millis(1200), effect: Effect::Changed, failure: None };
        Findings { migration: Some(trial), requests: 20, ..Findings::default() }
    }

    fn outcome(plan: RehearsalPlan, findings: Findings) -> RehearsalOutcome {
        RehearsalOutcome {
            at: Timestamp(1),
            findings,
            plan,
            switch_time: Some(Millis(3400)),
            requests_per_minute: 600,
            doubts: Vec::new(),
            accepted: None,
        }
    }

    fn words(outcome: &RehearsalOutcome) -> Words<'_> {
        Words { outcome, old: "shop@1", new: "shop@2" }
    }

    #[test]
    fn harmless_migration_says_what_was_tried() {
        assert_eq!(
            words(&outcome(RehearsalPlan::Usual, migrated())).summary(),
            "the migration took 1.2 s, and both releases then answered 20 recorded requests"
        );
    }

    #[test]
    fn deploy_without_a_clone_says_why() {
        let outcome = outcome(RehearsalPlan::Usual, Findings::none(Obstacle::DataElsewhere));
        assert_eq!(
            words(&outcome).summary(),
            "not rehearsed, because the database is not kept by Groundswell"
        );
    }

    #[test]
    fn switch_names_its_cause_and_its_time() {
        let change = SchemaChange::ColumnDropped { table: "orders".into(), column: "note".into() };
        let findings = Findings { schema: vec![change], ..migrated() };
        assert_eq!(
            words(&outcome(RehearsalPlan::Switch, findings)).summary(),
            "the migration drops orders.note, which may break shop@1, so the plan is a switch, \
             which has no canary and holds requests for about 3.4 s"
        );
    }

    #[test]
    fn long_lock_is_named_with_its_table_and_its_time() {
        let lock = Lock { time: Millis(61_200), table: Some("orders".into()) };
        let mut outcome =
            outcome(RehearsalPlan::Usual, Findings { lock: Some(lock), ..migrated() });
        outcome.doubts = vec![Doubt::LongLock];
        assert_eq!(words(&outcome).summary(), "the migration locks orders for 61 s");
        assert_eq!(words(&outcome).doubt(Doubt::LongLock), "the migration locks orders for 61 s");
    }

    /// Servers withhold only `clone_output` from those who may not read output.
    #[test]
    fn what_a_process_printed_is_only_in_the_restricted_field() {
        let mut findings = migrated();
        let failure = ProcessFailure { exit: Some(TaskExit::Status(1)), output: "SECRET".into() };
        findings.migration.iter_mut().for_each(|it| it.failure = Some(failure.clone()));
        findings.old.not_started = Some((name("web"), failure));
        findings.obstacles.push(Obstacle::Other("SECRET".into()));
        findings.new.routes.push(FailedRoute {
            service: name("web"),
            route: "/orders/{id}".into(),
            status: Some(500),
            exception: Some("SECRET".into()),
            place: Some("views.py:12".into()),
        });

        let outcome = outcome(RehearsalPlan::Stop, findings);
        let summary = words(&outcome).summary();
        assert_eq!(summary, "on a copy of the data, the migration exited with status 1");
        let found = words(&outcome).findings();
        assert_eq!(found[1].summary, "service web of shop@2 answers /orders/{id} with 500");
        assert_eq!(found[1].clone_output, "SECRET at views.py:12");
        assert!(found.iter().all(|it| !it.summary.contains("SECRET")));
        assert!(found.iter().all(|it| it.clone_output.contains("SECRET")));
        assert!(!words(&outcome).not_rehearsed().concat().contains("SECRET"));
    }
}
