//! The API's view of a deployment's diagnosis, and the words that it shares with events.

use serde::{Deserialize, Serialize};
use swell_records::event::{DataKey, Event, EventKind};
use swell_values::units::ByteSize;
use utoipa::ToSchema;

use crate::remedy::RemedyView;

/// One cause of a deployment's trouble.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CauseView {
    /// Stable name of the kind of cause, such as `accessory`, `memory-kill` or `release`. Later
    /// versions may add kinds.
    pub kind: String,
    /// The cause and its evidence, in a phrase.
    pub summary: String,
    /// What helps against this cause, best first. None if it ends by itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<RemedyView>,
    /// The same in a sentence.
    pub hint: Option<String>,
}

/// Says that an instance was killed for lack of memory.
pub fn memory_kill(service: &str, release: &str, limit: Option<ByteSize>) -> String {
    let killed =
        format!("service {service} of {release} ran out of memory, and a process was killed");
    match limit {
        Some(limit) => format!("{killed} at its limit of {limit}"),
        None => killed,
    }
}

/// Says that a job which used to work fails on `release`.
pub fn broken_job(name: &str, release: &str) -> String {
    format!("the job {name} worked until {release} was deployed, and fails since")
}

/// Renders the events that warn of those causes.
pub(crate) fn event_sentence(event: &Event) -> Option<String> {
    let data = |key| event.data.get(&key).map_or("", String::as_str);
    let release = data(DataKey::Release);
    match event.kind {
        EventKind::EnvironmentMemoryExhausted => {
            let limit = data(DataKey::SizeBytes).parse().ok().map(ByteSize);
            Some(memory_kill(data(DataKey::Service), release, limit))
        }
        EventKind::EnvironmentJobBroken => Some(broken_job(data(DataKey::Task), release)),
        _ => None,
    }
}
