//! The API's view of an event.

pub mod summary;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_records::event::Event;
use swell_values::{event_seq::EventSeq, ids::PipelineName};
use utoipa::{IntoParams, ToSchema};

use crate::problem::ProblemView;

/// Entry of the event log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EventView {
    /// Sequence number, such as `120.3`. It also serves as the cursor to continue after this event.
    pub seq: String,
    /// Time of the event, by the leader's clock.
    pub at: u64,
    /// Principal that caused the event, such as `developer:ada`.
    pub by: String,
    /// Id of the token that authenticated the principal, if a request caused the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_id: Option<String>,
    /// IP address that the request came from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Resource that the event is about, such as `build/b42`.
    pub subject: String,
    /// Stable name of the kind of event, such as `build.queued`.
    pub kind: String,
    /// The event in a sentence, without its reason.
    pub summary: String,
    /// Name of the pipeline that the event is about. Missing for some routine steps of builds and
    /// rollouts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<String>,
    /// State before the event, if it changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// State after the event, if it changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Reason for the event, as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Stable code of the reason, such as `frozen`, if the event records a refusal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Details by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, String>,
    /// Hash over all earlier events.
    pub previous: String,
}

impl From<Event> for EventView {
    fn from(event: Event) -> Self {
        let why = crate::reason::event_why(&event);
        Self {
            seq: event.seq.to_string(),
            at: event.at.0,
            by: event.principal.to_string(),
            token_id: event
                .principal
                .origin
                .as_ref()
                .and_then(|origin| origin.token)
                .map(|token| token.to_string()),
            address: event.principal.origin.as_ref().map(|origin| origin.address.to_string()),
            subject: event.subject.to_string(),
            kind: event.kind.to_string(),
            summary: summary::summary(&event),
            pipeline: event.pipeline().map(str::to_owned),
            from: event.from,
            to: event.to,
            why,
            code: event.rejection.map(|rejection| rejection.code().to_owned()),
            data: event.data.into_iter().map(|(key, value)| (key.to_string(), value)).collect(),
            previous: event.previous.to_string(),
        }
    }
}

/// An event as `/v1/events` shows it, for notifications.
pub fn event_json(event: Event) -> serde_json::Value {
    serde_json::json!(EventView::from(event))
}

/// Filters and position of an event list or stream.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventQuery {
    /// Returns only events after this one, such as `120.3`. `0.0` starts with the oldest event. By
    /// default a stream starts with the next event (or after `Last-Event-ID`), and a page starts
    /// with the oldest.
    pub after: Option<String>,
    /// Returns only events about these subjects, separated by commas. Name one subject as
    /// `rollout/r7`, or all of a kind as `build/`.
    pub subject: Option<String>,
    /// Pages only: `audit` returns only people's actions, events about tokens and secrets, denials,
    /// joins of servers, and losses of events. `changes` leaves out routine steps.
    #[param(inline)]
    pub only: Option<Only>,
    /// Pages only: returns only actions of the person with this name.
    pub by: Option<String>,
    /// Pages only: returns only events that name this pipeline, or one of its releases.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Pages only: returns only events from this time on, in milliseconds since 1970.
    pub since: Option<u64>,
    /// Pages only: returns only events up to this time, in milliseconds since 1970.
    pub until: Option<u64>,
    /// Pages only: `newest` begins with the last event and goes back in time. Default: `oldest`.
    #[param(inline)]
    pub order: Option<Order>,
    /// Pages only: `next` of the previous page. Cannot be combined with `after`.
    pub cursor: Option<String>,
    /// Pages only: number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

/// Order of a page.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    Oldest,
    Newest,
}

/// Part of the event log.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Only {
    Audit,
    Changes,
}

/// A message of the WebSocket stream that is not an event.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum StreamNotice<'a> {
    /// The position after which a client resumes the stream.
    Cursor(EventSeq),
    /// The reason why the stream ends.
    Problem(&'a ProblemView),
}
