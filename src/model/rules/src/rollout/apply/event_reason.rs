//! Adds to a rollout's event the reason why the rollout is waiting, is rolling back or has ended.

use swell_analysis::{Assessment, Concern, Finding, Symptom};
use swell_records::{
    event::DataKey,
    rollout::{
        BlockReason, Disturbance, EndReason, Evidence, FailureCause, PauseReason, QueryResult,
        RollbackReason, Verdict,
        finding::{self, FindingKind, Obstacle, Rates},
        processes::{ProcessEvidence, ProcessSymptom},
    },
};

use crate::context::Draft;

/// A reason that can be written into an event. A stable code and any numbers go into the event's
/// data, and a person's comment goes into its `why`.
pub(crate) trait EventReason {
    fn describe(&self, event: &mut Draft);
}

impl EventReason for Evidence {
    fn describe(&self, event: &mut Draft) {
        match self {
            Evidence::Converged { healthy, failed, down_before, left_out } => {
                event
                    .data(DataKey::Reason, "converged")
                    .data(DataKey::Healthy, healthy)
                    .data(DataKey::Failed, failed);
                event.data(DataKey::DownBefore, down_before).data(DataKey::LeftOut, left_out);
            }
            Evidence::Switch { ready, missing } => {
                event
                    .data(DataKey::Reason, "switch")
                    .data(DataKey::Targets, ready)
                    .data(DataKey::Failed, missing.count);
            }
            Evidence::Baked { healthy, changed, duration } => {
                event
                    .data(DataKey::Reason, "baked")
                    .data(DataKey::Healthy, healthy)
                    .data(DataKey::Changed, changed)
                    .data(DataKey::DurationMs, duration.0);
            }
            Evidence::TooManyFailures { failed, max_failures, cause } => {
                event
                    .data(DataKey::Reason, "too-many-failures")
                    .data(DataKey::Failed, failed.count)
                    .data(DataKey::MaxFailures, max_failures);
                describe_cause(cause.as_ref(), event);
            }
            Evidence::NoneHealthy { failed, cause } => {
                event.data(DataKey::Reason, "none-healthy").data(DataKey::Failed, failed.count);
                describe_cause(cause.as_ref(), event);
            }
            Evidence::NoneReached { targets } => {
                event
                    .data(DataKey::Reason, "none-reached")
                    .data(DataKey::Unreachable, targets.count);
            }
            Evidence::UnavailabilityExhausted { unchanged, unavailable } => {
                event.data(DataKey::Reason, "unavailability-exhausted");
                event
                    .data(DataKey::Unchanged, unchanged.count)
                    .data(DataKey::Unavailable, unavailable.count);
            }
            Evidence::Traffic(traffic) => {
                let Assessment { finding, new, .. } = traffic.assessment;
                let reason = match finding {
                    Finding::Worse(symptom) | Finding::Suspect(symptom) => match symptom {
                        Symptom::Errors | Symptom::SharedErrors | Symptom::IgnoredErrors => {
                            "more-errors"
                        }
                        Symptom::MainClients => "main-clients",
                        Symptom::Latency | Symptom::WarmUp => "slower",
                        Symptom::LostNames => "names-lost",
                        Symptom::RouteUse => "route-use",
                        Symptom::Unusual => "unusual-answers",
                        Symptom::Assets => "assets-missing",
                    },
                    Finding::TooFewRequests => "not-judged",
                    Finding::Leaning | Finding::Fine => "no-worse",
                };
                event
                    .data(DataKey::Reason, reason)
                    .data(DataKey::Service, &traffic.service)
                    .data(DataKey::Traffic, traffic.weight);
                event.data(DataKey::Requests, new.requests).data(DataKey::Failed, new.errors);
                if matches!(finding, Finding::Worse(_) | Finding::Suspect(_))
                    && let Some(concern) = traffic.details.concerns.first()
                {
                    concern.describe(event);
                }
            }
            Evidence::BothReleasesFail { service, .. } => {
                event.data(DataKey::Reason, "both-releases-fail").data(DataKey::Service, service);
            }
            Evidence::TimedOutUnderLoad { failed } => {
                event
                    .data(DataKey::Reason, "timed-out-under-load")
                    .data(DataKey::Failed, failed.count);
            }
            Evidence::Disturbed(disturbance) => disturbance.describe(event),
            Evidence::Fuse(fuse) => {
                event
                    .data(DataKey::Reason, "fuse-blown")
                    .data(DataKey::Service, &fuse.service)
                    .data(DataKey::Gateway, &fuse.gateway);
            }
            Evidence::Watch(finding) => finding.describe(event),
            Evidence::Process(evidence) => evidence.describe(event),
            Evidence::Maintenance => {
                event.data(DataKey::Reason, "maintenance");
            }
            Evidence::GatewaysSilent { names, .. } => {
                event
                    .data(DataKey::Reason, "gateways-silent")
                    .data(DataKey::Gateway, names.join(", "));
            }
            Evidence::Http { requests, failed, .. } => {
                event
                    .data(DataKey::Reason, "http-checked")
                    .data(DataKey::Requests, requests)
                    .data(DataKey::Failed, failed);
            }
            Evidence::Query { result: QueryResult::Unanswered(_), .. } => {
                event.data(DataKey::Reason, "query-unanswered");
            }
            Evidence::Query { .. } => {
                event.data(DataKey::Reason, "query-answered");
            }
            Evidence::Task { name, exit, .. } => {
                event.data(DataKey::Reason, "task").data(DataKey::Task, name);
                if let Some(exit) = exit {
                    event.why(format!("{name} {exit}"));
                }
            }
            Evidence::Promoted { by, why } => {
                event
                    .data(DataKey::Reason, "promoted")
                    .data(DataKey::By, by)
                    .why_given(why.as_ref());
            }
        }
    }
}

impl EventReason for Disturbance {
    fn describe(&self, event: &mut Draft) {
        event.data(DataKey::Reason, self.name());
        match self {
            Disturbance::Stall { targets } => {
                let names = Vec::from_iter(targets.names.iter().map(ToString::to_string));
                event.data(DataKey::Target, names.join(", "));
            }
            Disturbance::Flood { service } => {
                event.data(DataKey::Service, service);
            }
        }
    }
}

impl EventReason for finding::Finding {
    fn describe(&self, event: &mut Draft) {
        let Rates { old, new } = self.rates;
        let shown = if new.errors > 0 || old.requests == 0 { new } else { old };
        event
            .data(DataKey::Reason, self.kind.name())
            .data(DataKey::Requests, shown.requests)
            .data(DataKey::Failed, shown.errors);
        if let FindingKind::Untested(Obstacle::Accessory(accessory)) = &self.kind {
            event.data(DataKey::Service, accessory);
        }
        if let Some(migration) = &self.migration {
            event.data(DataKey::Task, &migration.name);
        }
        if !self.snapshots.is_empty() {
            let each = self.snapshots.iter().map(|(of, number)| format!("{number} of {of}"));
            event.data(DataKey::Snapshot, Vec::from_iter(each).join(", "));
        }
    }
}

impl EventReason for Concern {
    fn describe(&self, event: &mut Draft) {
        if self.symptom == Symptom::Errors {
            event
                .data(DataKey::Requests, self.new.requests)
                .data(DataKey::Failed, self.new.affected);
        }
        if let Some(route) = &self.route {
            event.data(DataKey::Route, route);
        }
        if !self.endings.is_empty() {
            let statuses =
                Vec::from_iter(self.endings.iter().map(|(ending, _)| ending.to_string()));
            event.data(DataKey::Statuses, statuses.join(", "));
        }
        if !self.request_ids.is_empty() {
            event.data(DataKey::RequestIds, self.request_ids.join(", "));
        }
    }
}

impl EventReason for ProcessEvidence {
    fn describe(&self, event: &mut Draft) {
        event
            .data(DataKey::Reason, "processes")
            .data(DataKey::Service, &self.service)
            .data(DataKey::ProcessSignal, self.symptom.name());
        match self.symptom {
            ProcessSymptom::Errors { count } | ProcessSymptom::ConnectionErrors { count } => {
                event.data(DataKey::Count, count)
            }
            ProcessSymptom::Cpu { percent } | ProcessSymptom::LessWork { percent } => {
                event.data(DataKey::Percent, percent)
            }
            ProcessSymptom::Idle { within } => event.data(DataKey::DurationMs, within.0),
            ProcessSymptom::Memory { bytes, within } => {
                event.data(DataKey::SizeBytes, bytes).data(DataKey::DurationMs, within.0)
            }
        };
    }
}

fn describe_cause(cause: Option<&FailureCause>, event: &mut Draft) {
    match cause {
        Some(FailureCause::Reported(why)) => event.why(why),
        Some(FailureCause::Deadline(deadline)) => event.data(DataKey::DeadlineMs, deadline.0),
        Some(FailureCause::TooLarge(oversize)) => event.data(DataKey::SizeBytes, oversize.bytes),
        None => event,
    };
}

impl EventReason for BlockReason {
    fn describe(&self, event: &mut Draft) {
        match self {
            BlockReason::Rollout(id) => {
                event.data(DataKey::Reason, "rollout").data(DataKey::Rollout, id)
            }
            BlockReason::Window { name, .. } => {
                event.data(DataKey::Reason, "freeze-window").data(DataKey::Window, name)
            }
            BlockReason::Promotion(_) => event.data(DataKey::Reason, "promotion"),
            BlockReason::Approval { .. } => event.data(DataKey::Reason, "approval"),
            BlockReason::Transfer(_) => event.data(DataKey::Reason, "data-transfer"),
            BlockReason::Snapshot { .. } => event.data(DataKey::Reason, "snapshot"),
            BlockReason::Accessory { .. } => event.data(DataKey::Reason, "accessory"),
            BlockReason::Restart => event.data(DataKey::Reason, "restart"),
            BlockReason::Withdrawal { rollout } => {
                event.data(DataKey::Reason, "withdrawal").data(DataKey::Rollout, rollout)
            }
            BlockReason::Rehearsal => event.data(DataKey::Reason, "rehearsal"),
            BlockReason::RehearsalDoubts => event.data(DataKey::Reason, "rehearsal-doubts"),
            BlockReason::Planning => event.data(DataKey::Reason, "planning"),
            BlockReason::Frozen(freeze) => {
                event.data(DataKey::Reason, "frozen").data(DataKey::By, &freeze.by).why(&freeze.why)
            }
        };
    }
}

impl EventReason for PauseReason {
    fn describe(&self, event: &mut Draft) {
        match self {
            PauseReason::Requested(why) => {
                event.data(DataKey::Reason, "requested").why_given(why.as_ref());
            }
            PauseReason::RolledBackIn(_) => {
                event.data(DataKey::Reason, "rolled-back-elsewhere");
            }
            PauseReason::Irreversible(evidence) => {
                evidence.describe(event);
                event.data(DataKey::Reason, "irreversible");
            }
            PauseReason::NoWayBack(evidence) => {
                evidence.describe(event);
                event.data(DataKey::Verdict, "no-way-back");
            }
            PauseReason::Suspect(evidence) => {
                evidence.describe(event);
                event.data(DataKey::Verdict, Verdict::Suspect.name());
            }
            PauseReason::Inconclusive(evidence) => {
                evidence.describe(event);
                event.data(DataKey::Verdict, Verdict::Inconclusive.name());
            }
        }
    }
}

impl EventReason for RollbackReason {
    fn describe(&self, event: &mut Draft) {
        match self {
            RollbackReason::Verdict { wave, gate, evidence } => {
                evidence.describe(event);
                event.data(DataKey::Wave, wave + 1).data(DataKey::Gate, gate.name());
            }
            RollbackReason::Aborted { by, why } => {
                event
                    .data(DataKey::Reason, "aborted")
                    .data(DataKey::By, by)
                    .why_given(why.as_ref());
            }
            RollbackReason::Requested { by, why } => {
                event
                    .data(DataKey::Reason, "requested")
                    .data(DataKey::By, by)
                    .why_given(why.as_ref());
            }
        }
    }
}

impl EventReason for EndReason {
    fn describe(&self, event: &mut Draft) {
        match self {
            EndReason::Aborted { by, why } => {
                event
                    .data(DataKey::Reason, "aborted")
                    .data(DataKey::By, by)
                    .why_given(why.as_ref());
            }
            EndReason::Superseded { by } => {
                event.data(DataKey::Reason, "superseded").data(DataKey::Rollout, by);
            }
            EndReason::Rejected(rejection) => {
                event.data(DataKey::Reason, "rejected").rejection((**rejection).clone());
            }
            EndReason::Preempted { by, why } => {
                event
                    .data(DataKey::Reason, "preempted")
                    .data(DataKey::Rollout, by)
                    .why_given(why.as_ref());
            }
            EndReason::Rehearsed => {
                event.data(DataKey::Reason, "rehearsed");
            }
            EndReason::NothingChanged => {
                event.data(DataKey::Reason, "nothing-changed");
            }
            EndReason::Restored { unreachable } => {
                event.data(DataKey::Reason, "restored").data(DataKey::Unreachable, unreachable);
            }
            EndReason::NotRestored { targets } => {
                event.data(DataKey::Reason, "not-restored").data(DataKey::Targets, targets);
            }
            EndReason::Verdict { wave, gate, evidence } => {
                evidence.describe(event);
                event.data(DataKey::Wave, wave + 1).data(DataKey::Gate, gate.name());
            }
        }
    }
}
