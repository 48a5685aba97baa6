//! `/v1/audit/chain`: recomputes the hash chain of events. Each request covers a bounded range.

use axum::{Json, extract::State};

use crate::{
    app::App,
    history::{archive, event_reads::read_events},
    input::Params,
    problem::Problem,
};
use swell_api::cluster::{ChainQuery, ChainView};
use swell_artifacts::segments::events::Wanted;
use swell_records::event::follow_chain;
use swell_values::event_seq::EventSeq;

/// The most events that one request hashes.
const EVENTS_MAX: usize = 2000;

/// Verifies the hash chain of up to 2,000 events, archived or not.
#[utoipa::path(
    get, path = "/v1/audit/chain", operation_id = "verifyAuditChain", tag = "events",
    params(ChainQuery), responses((status = OK, body = ChainView)),
)]
pub async fn verify(
    State(app): State<App>,
    Params(query): Params<ChainQuery>,
) -> Result<Json<ChainView>, Problem> {
    let after = seq("after", query.after)?.unwrap_or_default();
    let up_to = seq("up_to", query.up_to)?;
    let is_archived = after < app.read_here(|view| Ok(archive::sealed_up_to(view)?))?;
    let archived = if is_archived {
        Some(archive::events(&app, after, Wanted::All, EVENTS_MAX).await?.events)
    } else {
        None
    };
    let store = app.node.events();

    app.read(move |_| {
        let mut events = archived.map_or_else(|| read_events(&store, after, EVENTS_MAX), Ok)?;
        events.retain(|event| up_to.is_none_or(|up_to| event.seq <= up_to));
        let previous = events.first().map(|first| first.previous).unwrap_or_default();
        let head = follow_chain(previous, &events);
        Ok(Json(ChainView {
            events: events.len(),
            up_to: events.last().map_or(after, |last| last.seq).to_string(),
            previous: previous.to_string(),
            head: head.ok().map(|head| head.to_string()),
            broken_at: head.err().map(|seq| seq.to_string()),
        }))
    })
    .await
}

fn seq(name: &str, text: Option<String>) -> Result<Option<EventSeq>, Problem> {
    let parsed = text.map(|text| text.parse()).transpose();
    parsed.map_err(|_| {
        Problem::invalid(format!("`{name}` is not the number of an event"), "write it as `120.3`")
    })
}
