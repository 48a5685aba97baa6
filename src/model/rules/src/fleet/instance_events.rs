//! Turns a batch of reports into events about instances that failed, were restarted or recovered.

use std::collections::BTreeMap;

use swell_records::{
    event::{DataKey, EventKind},
    fleet::{
        Target,
        observation::{InstanceObserved, Observation, Progress, Report},
    },
    tables::{Tables, TablesError, key},
};
use swell_values::subject::Subject;

use crate::context::Context;

/// The maximum number of events about individual targets in one command. One further event counts
/// the rest, because a whole fleet may crash at once.
const NAMED_MAX: usize = 20;

/// The events of one batch of reports.
#[derive(Default)]
pub(super) struct InstanceEvents {
    named: usize,
    /// The number of events of each kind beyond [`NAMED_MAX`].
    counted: BTreeMap<EventKind, u64>,
}

impl InstanceEvents {
    /// Appends an event for each failure, restart or recovery that the report shows in comparison
    /// with the previous report, `before`.
    pub fn observe<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        before: Option<&Report>,
        observation: &Observation,
    ) -> Result<(), TablesError> {
        let report = &observation.report;
        // A stall is the trouble of the machine, which the rollout reports as such.
        let fails = |report: &Report| report.progress.is_failing() && !report.is_stalled();
        let was_failing =
            before.is_some_and(|before| fails(before) && before.release == report.release);
        if fails(report) && !was_failing {
            self.append(context, EventKind::InstanceFailed, observation, None)?;
        }

        for (place, instance) in report.staying().enumerate().filter(|(_, one)| one.restarts > 0) {
            // Several instances of a service may have no port that tells them apart, so they are
            // compared in their order.
            let is_alike = |other: &&InstanceObserved| {
                other.service == instance.service
                    && other.release == instance.release
                    && other.ports == instance.ports
            };
            let place = report.staying().take(place).filter(is_alike).count();
            let known =
                before.and_then(|before| before.instances.iter().filter(is_alike).nth(place));
            if known.is_none_or(|known| known.restarts < instance.restarts) {
                self.append(context, EventKind::InstanceRestarted, observation, Some(instance))?;
            }
        }

        if was_failing && report.progress == Progress::Healthy {
            self.append(context, EventKind::InstanceRecovered, observation, None)?;
        }
        Ok(())
    }

    fn append<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        kind: EventKind,
        Observation { target, report, .. }: &Observation,
        restarted: Option<&InstanceObserved>,
    ) -> Result<(), TablesError> {
        if self.named == NAMED_MAX {
            *self.counted.entry(kind).or_default() += 1;
            return Ok(());
        }

        let Some(target) = context.tables.get::<Target>(&key(*target))? else { return Ok(()) };
        self.named += 1;
        let event = context
            .event(Subject::Target(target.info.name), kind)
            .data(DataKey::Pipeline, &report.pipeline);
        let failure = report.failure.as_ref();
        let failed_service = failure.and_then(|failure| failure.service.as_ref());
        let service = restarted.map(|instance| &instance.service).or(failed_service);
        if let Some(service) = service {
            event.data(DataKey::Service, service);
        }
        if let Some(release) =
            restarted.map(|instance| &instance.release).or(report.release.as_ref())
        {
            event.data(DataKey::Release, release);
        }

        event.data(DataKey::Environment, &report.environment);
        if let Some(instance) = restarted {
            let exit = match failure {
                Some(failure) if failed_service == service => failure.exit.as_ref(),
                _ => None,
            };
            event.data(DataKey::Restarts, instance.restarts).why_given(exit);
        } else if kind == EventKind::InstanceFailed {
            event.why_given(failure.map(|failure| &failure.reason));
        }
        Ok(())
    }

    /// Appends the event that counts the omitted events, if there are any.
    pub fn finish<T: Tables>(self, context: &mut Context<'_, T>) {
        if self.counted.is_empty() {
            return;
        }
        let count = |kind| self.counted.get(&kind).copied().unwrap_or(0);
        context
            .event(Subject::Cluster, EventKind::FleetInstancesChanged)
            .data(DataKey::Failed, count(EventKind::InstanceFailed))
            .data(DataKey::Restarts, count(EventKind::InstanceRestarted))
            .data(DataKey::Healthy, count(EventKind::InstanceRecovered));
    }
}
