//! Sessions, streams and transfers by their tokens: cuts their connections when the token is
//! revoked or expires, and those of sessions and streams when this server has lost touch with the
//! majority, and would hear of neither news nor revocations. Knows nothing of what they carry.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::auth::peer::Peer;
use swell_model::{
    event::Subject,
    ids::TokenId,
    interfaces::SessionSink,
    tables::{ReadTables, key},
    token::Token,
    units::Timestamp,
};
use swell_raft::{FeedItem, Node};

/// The least time between two looks at what was applied, so that writes wake nobody here, and the
/// most batches of one.
const FOLLOW_EVERY: Duration = Duration::from_millis(50);
const FEED_ITEMS_MAX: usize = 4096;

/// How often expiries are looked at while nothing is applied.
const EXPIRY_EVERY: Duration = Duration::from_secs(1);

/// The long requests that are under way. Bounded as they are.
pub struct TokenUses {
    uses: Arc<Mutex<Uses>>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Uses {
    next_number: u64,
    /// By token and number, each with the time at which its token is read again.
    by_token: BTreeMap<(TokenId, u64), (Timestamp, Weak<Peer>)>,
    by_due: BTreeSet<(Timestamp, TokenId, u64)>,
    /// Sessions and streams, by number.
    needing_majority: BTreeMap<u64, Weak<Peer>>,
}

/// One use of a token, until it is dropped.
pub struct TokenUse {
    uses: Arc<Mutex<Uses>>,
    token: TokenId,
    number: u64,
}

impl TokenUses {
    /// Follows the tokens of `node` until dropped.
    pub fn start(node: Node, sessions: Arc<dyn SessionSink>) -> Self {
        let uses = Arc::default();
        let task = tokio::spawn(follow(node, sessions, Arc::clone(&uses)));
        Self { uses, _task: AbortOnDropHandle::new(task) }
    }

    /// Ties the connection of `peer` to a token. The token is read again soon, since it may have
    /// been revoked since it was verified.
    pub fn begin(&self, token: TokenId, peer: &Arc<Peer>, needs_majority: bool) -> TokenUse {
        let mut uses = lock(&self.uses);
        uses.next_number += 1;
        let number = uses.next_number;
        uses.by_token.insert((token, number), (Timestamp(0), Arc::downgrade(peer)));
        uses.by_due.insert((Timestamp(0), token, number));
        uses.needing_majority.extend(needs_majority.then(|| (number, Arc::downgrade(peer))));
        TokenUse { uses: Arc::clone(&self.uses), token, number }
    }
}

impl Drop for TokenUse {
    fn drop(&mut self) {
        let mut uses = lock(&self.uses);
        uses.needing_majority.remove(&self.number);
        if let Some((due, _)) = uses.by_token.remove(&(self.token, self.number)) {
            uses.by_due.remove(&(due, self.token, self.number));
        }
    }
}

async fn follow(node: Node, sessions: Arc<dyn SessionSink>, uses: Arc<Mutex<Uses>>) {
    let mut feed = node.changes();
    while let Some(items) =
        timeout(EXPIRY_EVERY, feed.next_chunk(FEED_ITEMS_MAX)).await.unwrap_or(Some(Vec::new()))
    {
        let now = node.now();
        let mut due: BTreeSet<TokenId> = lock(&uses)
            .by_due
            .iter()
            .take_while(|(at, ..)| *at <= now)
            .map(|(_, token, _)| *token)
            .collect();
        for item in items {
            match item {
                FeedItem::StartOver(_) => {
                    due.extend(lock(&uses).by_token.keys().map(|(token, _)| *token))
                }
                FeedItem::Applied(batch) => {
                    due.extend(batch.events.iter().filter_map(|event| match event.subject {
                        Subject::Token(token) => Some(token),
                        _ => None,
                    }))
                }
            }
        }
        for token in due {
            check(&node, &uses, token, now);
            tokio::task::consume_budget().await;
        }
        if !sessions.may_serve() {
            let cut = std::mem::take(&mut lock(&uses).needing_majority);
            cut.values().filter_map(Weak::upgrade).for_each(|peer| peer.cut());
        }
        sleep(FOLLOW_EVERY).await;
    }
}

/// Cuts the uses of a token that is not valid, and notes when the others are due again.
fn check(node: &Node, uses: &Mutex<Uses>, id: TokenId, now: Timestamp) {
    let token: Option<Token> = node.view().get(&key(id.0)).unwrap_or_else(|error| {
        tracing::error!(token = %id, %error, "failed to read a token, taking it for invalid");
        None
    });
    let valid_until = token.and_then(|token| token.sessions_end(now));
    let mut cut = Vec::new();
    {
        let Uses { by_token, by_due, .. } = &mut *lock(uses);
        for (&(_, number), (due, peer)) in by_token.range_mut((id, 0)..=(id, u64::MAX)) {
            by_due.remove(&(*due, id, number));
            if let Some(until) = valid_until {
                *due = until;
                by_due.insert((until, id, number));
            } else {
                cut.push(std::mem::take(peer));
            }
        }
    }
    // Without the lock: a peer that is dropped here ends its use.
    for peer in cut.iter().filter_map(Weak::upgrade) {
        tracing::warn!(token = %id, address = %peer.address, "token was revoked or has expired, closing its connection");
        peer.cut();
    }
}

fn lock(uses: &Mutex<Uses>) -> MutexGuard<'_, Uses> {
    uses.lock().unwrap_or_else(PoisonError::into_inner)
}
