//! Reads pages of the event log, forward or backward, from the event store and the archive.

use std::{collections::BTreeSet, sync::Arc};

use axum::Json;

use crate::{
    app::App,
    history::{
        archive,
        event_reads::{read_audited, read_events, read_newest, read_subject},
        event_stream::SubjectFilter,
    },
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::event::{EventView, Only};
use swell_artifacts::segments::events::Wanted;
use swell_records::event::Event;
use swell_rules::authorization::access::Rights;
use swell_values::{event_seq::EventSeq, ids::PipelineName, subject::Subject, units::Timestamp};

/// Maximum number of events that one read returns while a page is filled.
const READ_EVENTS_MAX: usize = 256;
/// Maximum number of events that are decoded for one page. If few events match the filter, the page
/// may be short and still have a cursor.
const DECODED_MAX: usize = 2000;

/// The filters that select the events of a page.
#[derive(Clone)]
pub struct Selection {
    pub rights: Arc<Rights>,
    pub filter: SubjectFilter,
    pub only: Option<Only>,
    /// Name of a person.
    pub by: Option<String>,
    pub pipeline: Option<PipelineName>,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
}

impl Selection {
    /// Chooses the index that contains all selected events and usually the fewest others. Neither
    /// candidate is small: the audit index has every join of a machine, and the subject `cluster`
    /// has every change of the fleet's presence.
    fn index(&self) -> Wanted<'_> {
        match self.filter.wanted() {
            Wanted::All | Wanted::About(Subject::Cluster)
                if matches!(self.only, Some(Only::Audit)) || self.by.is_some() =>
            {
                Wanted::Audited
            }
            wanted => wanted,
        }
    }

    fn window(&self) -> (Timestamp, Timestamp) {
        (self.since.unwrap_or(Timestamp(0)), self.until.unwrap_or(Timestamp(u64::MAX)))
    }

    /// Those of `events` that match the filters, and that the caller may see.
    fn among(&self, app: &App, events: &[Event]) -> Result<BTreeSet<EventSeq>, Problem> {
        let matching = events.iter().filter(|event| self.matches(event));
        // This view is taken after the events were read, so it knows their owners.
        let hidden = self.rights.hidden_events(&app.node.view(), matching.clone())?;
        Ok(matching.map(|event| event.seq).filter(|seq| !hidden.contains(seq)).collect())
    }

    fn matches(&self, event: &Event) -> bool {
        let (since, until) = self.window();
        let is_in_part = match self.only {
            Some(Only::Audit) => event.is_audited(),
            Some(Only::Changes) => !event.kind.is_routine(),
            None => true,
        };
        is_in_part
            && (since..=until).contains(&event.at)
            && self.by.as_ref().is_none_or(|name| {
                event.principal.role.is_person() && event.principal.name == *name
            })
            && self.pipeline.as_ref().is_none_or(|name| event.is_about(name))
            && self.filter.matches(event)
    }
}

/// Returns the page of events after `after`, or the page that starts with the oldest event.
pub async fn oldest_first(
    app: &App,
    after: Option<EventSeq>,
    selection: Selection,
    limit: Option<usize>,
) -> Result<Json<Page<EventView>>, Problem> {
    let limit = page::limit(limit)?;
    let events = app.node.events();
    let sealed_up_to = app.read(|view| Ok(archive::sealed_up_to(view)?)).await?;
    // Without a position, a page begins with the oldest event of all.
    let mut cursor = after.unwrap_or_default();

    // Old events are in the archive, and newer ones in this server's event store. A page comes from
    // only one of the two. A page from the archive therefore always has a cursor, even if it is
    // empty, and the client crosses into the event store by following it.
    //
    // The cursor says how far we have read, and not what we have returned. Filters and the caller's
    // rights may hide any number of events, and a cursor at the last visible one would read the
    // hidden ones again and again. Only if the limit cuts off events that the caller wants does the
    // cursor stay at the last one returned.
    if cursor < sealed_up_to {
        let indexed = selection.index();
        let decoded_max = if matches!(indexed, Wanted::All) { DECODED_MAX } else { limit };
        let read = archive::events(app, cursor, indexed, decoded_max).await?;
        let selected = selection.among(app, &read.events)?;
        let mut wanted = read.events.into_iter().filter(|event| selected.contains(&event.seq));
        let found: Vec<Event> = wanted.by_ref().take(limit).collect();
        let is_cut = wanted.next().is_some();
        let next = match found.last() {
            Some(last) if is_cut => last.seq,
            _ => read.up_to,
        };
        let as_of = app.node.view().applied();
        return Ok(Json(Page {
            items: found.into_iter().map(EventView::from).collect(),
            next: Some(next.to_string()),
            as_of,
        }));
    }

    let reader = app.clone();
    app.read(move |view| {
        // An index finds the events of one subject, or the audited ones, without reading the
        // others. The remaining filters apply afterward, so whether more may follow depends on the
        // count before they apply.
        let indexed = match selection.index() {
            Wanted::Audited => Some(read_audited(&events, cursor, limit)?),
            Wanted::About(subject) => Some(read_subject(&events, subject, cursor, limit)?),
            Wanted::All => None,
        };
        if let Some(found) = indexed {
            let next = if found.len() >= limit {
                found.last().map(|event| event.seq.to_string())
            } else {
                None
            };
            let selected = selection.among(&reader, &found)?;
            let wanted = found.into_iter().filter(|event| selected.contains(&event.seq));
            return Ok(Json(Page {
                items: wanted.map(EventView::from).collect(),
                next,
                as_of: view.applied(),
            }));
        }

        // Without an index, every event must be decoded to be tested. A filter that matches almost
        // nothing would read the whole log in one request. So the work is bounded, and the client
        // gets a short page with a cursor.
        let mut items = Vec::new();
        let mut decoded = 0;
        loop {
            let found = read_events(&events, cursor, READ_EVENTS_MAX)?;
            let is_last = found.is_empty();
            let selected = selection.among(&reader, &found)?;
            for event in found {
                cursor = event.seq;
                decoded += 1;
                if selected.contains(&event.seq) {
                    items.push(EventView::from(event));
                }
                if items.len() >= limit || decoded >= DECODED_MAX {
                    break;
                }
            }
            if is_last || items.len() >= limit || decoded >= DECODED_MAX {
                let has_more = !is_last && cursor < events.last();
                let next = has_more.then(|| cursor.to_string());
                return Ok(Json(Page { items, next, as_of: view.applied() }));
            }
        }
    })
    .await
}

/// Returns the page of events before `before`, or the page that starts with the newest event.
pub async fn newest_first(
    app: &App,
    before: Option<EventSeq>,
    selection: Selection,
    limit: Option<usize>,
) -> Result<Json<Page<EventView>>, Problem> {
    let limit = page::limit(limit)?;
    let (since, _) = selection.window();
    let mut before = before;
    let mut items = Vec::new();
    let mut decoded = 0;
    let next = 'read: loop {
        let found = earlier(app, before, &selection).await?;
        if found.is_empty() {
            break None;
        }
        decoded += found.len();
        let selected = selection.among(app, &found)?;
        for event in found {
            if event.at < since {
                break 'read None;
            }
            before = Some(event.seq);
            items.extend(selected.contains(&event.seq).then(|| EventView::from(event)));
            if items.len() == limit {
                break 'read before;
            }
        }
        if decoded >= DECODED_MAX {
            break before;
        }
    };

    Ok(Json(Page {
        items,
        next: next.map(|seq| seq.to_string()),
        as_of: app.node.view().applied(),
    }))
}

/// Returns some events just before `before`, newest first. They include all events in that range
/// that `selection` matches. The result is empty at the beginning of the log.
async fn earlier(
    app: &App,
    before: Option<EventSeq>,
    selection: &Selection,
) -> Result<Vec<Event>, Problem> {
    let events = app.node.events();
    let wanted = selection.clone();
    let live = app.read(move |view| {
        let before = match (before, wanted.until) {
            (Some(before), _) => before,
            (None, Some(until)) => events.end_at(until).map_err(Problem::internal)?,
            (None, None) => EventSeq { index: u64::MAX, ordinal: 0 },
        };
        Ok((
            before,
            read_newest(
                &events,
                wanted.index(),
                archive::sealed_up_to(view)?,
                before,
                READ_EVENTS_MAX,
            )?,
        ))
    });

    match live.await? {
        (before, found) if found.is_empty() => {
            archive::earlier_events(
                app,
                before,
                selection.window(),
                selection.index(),
                READ_EVENTS_MAX,
            )
            .await
        }
        (_, found) => Ok(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swell_records::tables::MemoryTables;
    use swell_values::principal::Principal;

    #[test]
    fn audit_of_the_cluster_or_of_many_subjects_is_read_from_its_own_index() {
        let is_from_audit = |subject| {
            let filter = SubjectFilter::parse(Some(subject)).ok()?;
            let rights = Rights::load(&MemoryTables::new(), &Principal::system("test")).ok()?;
            let selection = Selection {
                rights: Arc::new(rights),
                filter,
                only: Some(Only::Audit),
                by: None,
                pipeline: None,
                since: None,
                until: None,
            };
            Some(matches!(selection.index(), Wanted::Audited))
        };
        assert_eq!(
            ["cluster", "token/", "build/b1"].map(is_from_audit),
            [true, true, false].map(Some)
        );
    }
}
