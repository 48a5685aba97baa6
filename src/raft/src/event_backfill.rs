//! Fetches the events that this server never had, since its state came as a snapshot, from servers that have them.

use std::{
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use swell_model::event::{Event, EventSeq, follow_chain};
use swell_peers::{Channel, Method, Peers};
use swell_storage::EventStore;
use tokio::task::spawn_blocking;

use crate::consensus::Consensus;

/// Events in one answer.
const PAGE_EVENTS: usize = 1000;
/// Pause while nothing is missing, or nobody has it.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The events that follow one; none where the server lacks the next.
const EVENTS: Method<EventSeq, Vec<Event>> =
    Method::new("raft/events", Channel::Bulk).timeout(Duration::from_secs(10)).bytes_max(64 << 20);

/// Fills this server's gaps and answers the others. Once this is dropped, no handler keeps `events` open.
pub async fn run(consensus: Arc<Consensus>, events: Arc<EventStore>) {
    let Some(peers) = &consensus.peers else { return };
    consensus.answer(&EVENTS, &Arc::downgrade(&events), page);
    events.set_fetching(true);
    loop {
        if let Err(error) = fill(&consensus, peers, &events).await {
            tracing::warn!(%error, "failed to store events of another server");
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

async fn page(events: Weak<EventStore>, _: u64, after: EventSeq) -> Vec<Event> {
    let read = spawn_blocking(move || events.upgrade()?.range(after, PAGE_EVENTS).ok());
    read.await.ok().flatten().unwrap_or_default()
}

async fn fill(consensus: &Consensus, peers: &Peers, events: &Arc<EventStore>) -> io::Result<()> {
    let missing = events.missing();
    let mut all_answered = true;
    for mut gap in missing.iter().copied() {
        for server in peers.others() {
            while gap.after < gap.up_to {
                let after = gap.after;
                let page = consensus.call(server, &EVENTS, &after).await;
                all_answered &= page.is_some();
                let mut page = page.unwrap_or_default();
                page.retain(|event| after < event.seq && event.seq <= gap.up_to);
                let Some(last) = page.last() else { break };
                if let Err(seq) = follow_chain(page[0].previous, &page) {
                    tracing::warn!(server, event = %seq, "event chain of another server is broken, asking the next");
                    break;
                }
                gap.after = last.seq;
                let events = Arc::clone(events);
                spawn_blocking(move || events.fill(after, &page)).await??;
            }
        }
    }
    let nobody_has_them = all_answered && !missing.is_empty() && events.missing() == missing;
    events.set_fetching(!nobody_has_them);
    Ok(())
}
