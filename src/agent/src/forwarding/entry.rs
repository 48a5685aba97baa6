//! Encodes entries in journald's native protocol, which has one datagram for each entry. Every
//! value is preceded by its length, so no byte that a service prints can begin another field.

use serde::{Deserialize, Serialize};

use crate::state::journal::Instance;
use swell_values::{
    color::without_colors,
    ids::{EnvironmentName, ReleaseId, ServiceName, TargetName, TaskId},
};
use swell_wire::service_logs::ServiceLine;

/// The priorities `err`, `warning` and `info` of syslog.
const ERROR: &str = "3";
const WARNING: &str = "4";
const INFO: &str = "6";

/// The process that printed some output.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Origin {
    pub release: ReleaseId,
    pub environment: EnvironmentName,
    /// The name of the service or the task.
    pub service: ServiceName,
    pub target: TargetName,
    /// The number of the process, or of the task's run.
    pub run: u64,
    pub is_task: bool,
}

impl Origin {
    pub fn of(instance: &Instance, target: &TargetName) -> Self {
        Self {
            release: instance.release.clone(),
            environment: instance.environment.clone(),
            service: instance.service.clone(),
            target: target.clone(),
            run: instance.run,
            is_task: instance.is_task(),
        }
    }

    /// Whether both belong to the same service of the same deployment.
    pub fn is_same_service(&self, other: &Self) -> bool {
        self.release.pipeline == other.release.pipeline
            && self.environment == other.environment
            && self.service == other.service
    }

    /// The entry for a line of output.
    pub fn line_entry(&self, line: &ServiceLine) -> Vec<u8> {
        let (stream, priority) = if line.stderr { ("stderr", ERROR) } else { ("stdout", INFO) };
        let instance = format!("{}-{}-{}", self.release.pipeline, self.service, self.run);
        let mut entry = self.entry(priority, without_colors(&line.text).trim_end_matches('\r'));
        add(&mut entry, "SWELL_RELEASE", &self.release.to_string());
        add(&mut entry, "SWELL_INSTANCE", &instance);
        add(&mut entry, "SWELL_STREAM", stream);
        add(&mut entry, "SWELL_TIME_MS", &line.at.0.to_string());
        if line.is_partial {
            add(&mut entry, "SWELL_PARTIAL", "true");
        }
        if self.is_task {
            add(&mut entry, "SWELL_TASK_RUN", &TaskId(self.run).to_string());
        }
        entry
    }

    /// The entry which says that `bytes` of this service's output were dropped.
    pub fn loss_entry(&self, bytes: u64) -> Vec<u8> {
        let message = format!(
            "Groundswell dropped about {bytes} bytes of this output, because they were deleted \
             before the journal could take them"
        );
        let mut entry = self.entry(WARNING, &message);
        add(&mut entry, "SWELL_DROPPED_BYTES", &bytes.to_string());
        entry
    }

    fn entry(&self, priority: &str, message: &str) -> Vec<u8> {
        let pipeline = &self.release.pipeline;
        let mut entry = Vec::new();
        add(&mut entry, "MESSAGE", message);
        add(&mut entry, "PRIORITY", priority);
        // No program of the system has a slash in its name, so a pipeline cannot pose as one.
        add(&mut entry, "SYSLOG_IDENTIFIER", &format!("{}/{}", pipeline.owner(), self.service));
        add(&mut entry, "SWELL_PIPELINE", pipeline.as_str());
        add(&mut entry, "SWELL_ENVIRONMENT", self.environment.as_str());
        add(&mut entry, "SWELL_SERVICE", self.service.as_str());
        add(&mut entry, "SWELL_TARGET", self.target.as_str());
        entry
    }
}

fn add(entry: &mut Vec<u8>, name: &str, value: &str) {
    entry.extend_from_slice(name.as_bytes());
    entry.push(b'\n');
    entry.extend_from_slice(&(value.len() as u64).to_le_bytes());
    entry.extend_from_slice(value.as_bytes());
    entry.push(b'\n');
}
