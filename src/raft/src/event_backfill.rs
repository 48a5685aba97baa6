//! Fetches missing events from other servers. A server lacks events when it has received its state
//! as a snapshot, because snapshots contain no events.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::{join_all, ready};
use swell_peers::{Channel, Method, Peers};
use swell_records::event::{Event, follow_chain};
use swell_storage::events::{EventsError, Gap};
use swell_values::event_seq::EventSeq;
use tokio::task::spawn_blocking;

use crate::{
    consensus::Consensus,
    history::{CHAIN_HEAD, History},
};

/// Maximum number of events in one answer.
const PAGE_EVENTS: usize = 1000;
/// Pause between checks while no events are missing, or no server has the missing ones.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Asks for the events after a sequence number. The answer is empty if the server lacks the next
/// event, and `None` if the server cannot tell.
pub const EVENTS: Method<EventSeq, Option<Vec<Event>>> =
    Method::new("raft/events", Channel::Bulk).timeout(Duration::from_secs(10)).bytes_max(64 << 20);

/// Asks where the server's events resume, if it has a gap after the given sequence number.
const GAP_END: Method<EventSeq, Option<EventSeq>> =
    Method::new("raft/events-gap-end", Channel::Bulk).timeout(Duration::from_secs(10));

/// Fills this server's gaps, and answers the other servers' requests for events. Once this future
/// is dropped, no handler keeps `history` open.
pub async fn run(consensus: Arc<Consensus>, history: Arc<History>) {
    let Some(peers) = &consensus.peers else { return };
    consensus.answer(&EVENTS, &Arc::downgrade(&history), page);
    consensus.answer(&GAP_END, &Arc::downgrade(&history), |history, _, after| {
        ready(history.upgrade().and_then(|history| history.events.gap_end(after)))
    });
    consensus.answer(&CHAIN_HEAD, &Arc::downgrade(&history), |history, _, at| {
        ready(history.upgrade().and_then(|history| history.chain_head(at)))
    });
    history.events.set_fetching(true);

    // The gaps that no server could fill in a round in which all servers answered. Readers do not
    // wait for these gaps again, even if a server later stops answering.
    let mut lost = Vec::new();
    loop {
        let missing = history.events.missing();
        match fill(&consensus, peers, &history, &missing).await {
            Ok(true) if history.events.missing() == missing => lost = missing,
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to store events of another server");
                lost.clear();
            }
        }
        history.events.set_fetching(lost.is_empty() || history.events.missing() != lost);
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

async fn page(history: Weak<History>, _: u64, after: EventSeq) -> Option<Vec<Event>> {
    let read = move || {
        // A lagging server cannot tell, because it may still receive these events.
        let history = history.upgrade().filter(|history| after < history.events.last())?;
        answer_of(history.events.range(after, PAGE_EVENTS))
    };
    spawn_blocking(read).await.ok()?
}

/// Converts a read into the answer for another server. A failed read must not look like an empty
/// page: events that every server claims to lack are given up, and then deleted everywhere.
pub(crate) fn answer_of(read: Result<Vec<Event>, EventsError>) -> Option<Vec<Event>> {
    match read {
        Ok(events) => Some(events),
        Err(EventsError::Gone { .. } | EventsError::Fetching) => Some(Vec::new()),
        Err(EventsError::Storage(error)) => {
            tracing::warn!(%error, "failed to read events for another server");
            None
        }
    }
}

/// Fetches the first events of `gap` that `server` has, with the sequence number that they follow.
/// Returns `None` if the server cannot tell.
///
/// The server may have a smaller gap of its own at the start of `gap`. The events after that gap
/// must still be fetched: the archive skips events that were not fetched, and all servers then
/// delete them.
async fn next_page(consensus: &Consensus, server: u64, gap: Gap) -> Option<(EventSeq, Vec<Event>)> {
    let page = consensus.call(server, &EVENTS, &gap.after).await??;
    if page.is_empty()
        && let Some(end) = consensus.call(server, &GAP_END, &gap.after).await?
        && gap.after < end
        && end < gap.up_to
    {
        return Some((end, consensus.call(server, &EVENTS, &end).await??));
    }
    Some((gap.after, page))
}

/// Fills the `missing` gaps from other servers. Returns whether every server that was asked either
/// sent intact events or said that it lacks them.
async fn fill(
    consensus: &Consensus,
    peers: &Peers,
    history: &Arc<History>,
    missing: &[Gap],
) -> io::Result<bool> {
    let mut all_answered = true;
    for mut gap in missing.iter().copied() {
        // The events of a diverged server also form a valid chain, but that chain ends in a
        // different hash, so such a server is skipped. Servers that do not know their hash are
        // asked last.
        let ours = history.chain_head(gap.up_to);
        let mut sources = VecDeque::new();
        let ask =
            |server| async move { (server, consensus.call(server, &CHAIN_HEAD, &gap.up_to).await) };
        for (server, head) in join_all(peers.others().into_iter().map(ask)).await {
            match (head, ours) {
                (None, _) => all_answered = false,
                (Some(Some(theirs)), Some(ours)) if theirs == ours => sources.push_front(server),
                (Some(Some(_)), Some(_)) => {
                    tracing::debug!(server, "events of another server lead to another state")
                }
                (Some(_), _) => sources.push_back(server),
            }
        }

        for server in sources {
            while gap.after < gap.up_to {
                let Some((after, mut page)) = next_page(consensus, server, gap).await else {
                    all_answered = false;
                    break;
                };
                page.retain(|event| after < event.seq && event.seq <= gap.up_to);
                let Some(last) = page.last() else { break };
                if let Err(seq) = follow_chain(page[0].previous, &page) {
                    tracing::warn!(server, event = %seq, "event chain of another server is broken, asking the next");
                    all_answered = false;
                    break;
                }
                gap.after = last.seq;
                let history = Arc::clone(history);
                spawn_blocking(move || history.events.fill(after, &page)).await??;
            }
        }
    }
    Ok(all_answered)
}
