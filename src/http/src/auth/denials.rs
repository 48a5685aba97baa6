//! Records refused requests in the event log, at a bounded rate. A sender's first denials are
//! recorded immediately, and the rest as one event with a count.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use swell_records::token::{Denial, TokenAction};
use swell_values::{ids::TokenId, principal::Principal, text::cut};
use swell_wire::interfaces::{Proposal, Proposer};

/// The period to which the limits below apply. Counts are recorded at its end.
const WINDOW: Duration = Duration::from_secs(600);

/// Maximum number of unauthenticated addresses, and of tokens, that are tracked individually. The
/// limits are separate, so that unauthenticated senders cannot crowd out token holders.
const STRANGERS_MAX: usize = 10;
const TOKENS_MAX: usize = 50;

/// Maximum number of distinct requests per token that are recorded individually. For an
/// unauthenticated sender, one request is recorded per reason.
const REQUESTS_MAX: usize = 5;

/// Maximum length of a request's recorded text, in bytes.
const REQUEST_BYTES_MAX: usize = 300;

/// The principal of requests whose token the cluster does not know.
pub fn anonymous() -> Principal {
    Principal::system("anonymous")
}

/// Records the denials of one server. Counts that are not recorded yet are lost when it is dropped.
pub struct Denials {
    shared: Arc<(Mutex<Window>, Notify)>,
    _task: AbortOnDropHandle<()>,
}

impl Denials {
    /// Starts a task that proposes denials one at a time, until the recorder is dropped.
    pub fn start(proposer: Arc<dyn Proposer>) -> Self {
        let shared = Arc::default();
        Self {
            _task: AbortOnDropHandle::new(tokio::spawn(propose(proposer, Arc::clone(&shared)))),
            shared,
        }
    }

    /// Notes that a request of `sender` was refused. Never waits.
    pub fn record(&self, sender: Principal, denial: Denial, request: &str) {
        let request = cut(request, REQUEST_BYTES_MAX)
            .replace(|c: char| c != '…' && !(' '..='~').contains(&c), "?");
        let (window, noted) = &*self.shared;
        let mut window = window.lock();
        window.note(Entry { sender, denial, request, count: 1 });
        if !window.due.is_empty() {
            noted.notify_one();
        }
    }
}

async fn propose(proposer: Arc<dyn Proposer>, shared: Arc<(Mutex<Window>, Notify)>) {
    let (window, noted) = &*shared;
    let mut ends_at = Instant::now() + WINDOW;
    loop {
        let has_ended = timeout_at(ends_at, noted.notified()).await.is_err();
        if has_ended {
            ends_at = Instant::now() + WINDOW;
        }

        let due = window.lock().take(has_ended);
        for Entry { sender, denial, request, count } in due {
            let token = sender
                .origin
                .as_ref()
                .and_then(|origin| origin.token)
                .map(|token| token.to_string());
            let address = sender.origin.as_ref().map(|origin| origin.address.to_string());
            tracing::warn!(%sender, token, address, reason = denial.name(), request, count, "access denied");
            if let Err(error) = proposer
                .propose(Proposal::new(
                    TokenAction::RecordDenial { denial, request, count },
                    sender,
                ))
                .await
            {
                tracing::warn!(%error, "failed to record a denial");
            }
        }
    }
}

/// Refused requests that become one event.
struct Entry {
    sender: Principal,
    denial: Denial,
    request: String,
    count: u64,
}

/// The denials of one [`WINDOW`].
#[derive(Default)]
struct Window {
    strangers: BTreeMap<Option<IpAddr>, Tally>,
    tokens: BTreeMap<TokenId, Tally>,
    /// The combined tally of all senders beyond the limits.
    others: Tally,
    due: Vec<Entry>,
}

#[derive(Default)]
struct Tally {
    /// The requests that were recorded one by one.
    recorded: Vec<(Denial, String)>,
    /// The last of the remaining requests, with their total count.
    rest: Option<Entry>,
}

impl Window {
    fn note(&mut self, mut entry: Entry) {
        let origin = entry.sender.origin.as_deref().copied();
        let own = match origin.and_then(|origin| origin.token) {
            Some(token) => tally(&mut self.tokens, token, TOKENS_MAX).zip(Some(REQUESTS_MAX)),
            None => tally(&mut self.strangers, origin.map(|origin| origin.address), STRANGERS_MAX)
                .zip(Some(REQUESTS_MAX)),
        };
        if own.is_none() {
            entry.sender = Principal::system("others");
        }

        let (tally, recorded_max) = own.unwrap_or((&mut self.others, 0));
        let is_stranger = origin.is_none_or(|origin| origin.token.is_none());
        let refused =
            (entry.denial, if is_stranger { String::new() } else { entry.request.clone() });
        if tally.recorded.len() < recorded_max && !tally.recorded.contains(&refused) {
            tally.recorded.push(refused);
            self.due.push(entry);
        } else {
            entry.count += tally.rest.as_ref().map_or(0, |rest| rest.count);
            tally.rest = Some(entry);
        }
    }

    /// Removes and returns the entries that are due. If the window has ended, these include the
    /// counts, and a new window begins.
    fn take(&mut self, has_ended: bool) -> Vec<Entry> {
        let mut due = std::mem::take(&mut self.due);
        if has_ended {
            let Self { strangers, tokens, others, .. } = std::mem::take(self);
            due.extend(
                tokens
                    .into_values()
                    .chain(strangers.into_values())
                    .chain([others])
                    .filter_map(|tally| tally.rest),
            );
        }
        due
    }
}

fn tally<K: Ord>(
    tallies: &mut BTreeMap<K, Tally>,
    sender: K,
    senders_max: usize,
) -> Option<&mut Tally> {
    if tallies.len() < senders_max {
        Some(tallies.entry(sender).or_default())
    } else {
        tallies.get_mut(&sender)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swell_values::principal::Origin;

    #[test]
    fn flood_of_denials_is_counted_in_few_events_and_hides_no_token() {
        let mut window = Window::default();
        let mut note = |token: Option<u64>, number: u32| {
            let origin =
                Origin { token: token.map(TokenId), address: (number % 1000).to_be_bytes().into() };
            let sender = anonymous().with_origin(origin);
            let request = format!("GET /{number}");
            window.note(Entry { sender, denial: Denial::Forbidden, request, count: 1 });
        };

        for number in 0..10_000 {
            note(None, number);
            note(Some(1), number);
        }

        note(Some(2), 77_777);
        let at_once = window.take(false);
        let at_end = window.take(true);
        assert_eq!(
            (at_once.len(), at_end.len()),
            (STRANGERS_MAX + REQUESTS_MAX + 1, STRANGERS_MAX + 2)
        );
        assert!(at_once.iter().any(|entry| entry.request == "GET /77777"));
        assert_eq!(at_once.iter().chain(&at_end).map(|entry| entry.count).sum::<u64>(), 20_001);
        assert!(window.take(true).is_empty());
    }
}
