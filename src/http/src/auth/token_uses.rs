//! Tracks sessions, streams and transfers by token, and cuts their connections when the token is
//! revoked or expires. A machine's token that is in use is renewed before that.
//!
//! Sessions and streams are also cut when this server loses contact with the majority, because it
//! would then learn of neither updates nor revocations.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::auth::peer::Peer;
use swell_raft::{FeedItem, Node};
use swell_records::{
    event::{Event, EventKind},
    tables::{ReadTables, TablesError, key},
    token::{BrowserSession, Token, TokenAction},
};
use swell_rules::authentication::token::holder::limit_to_holder;
use swell_values::{
    ids::TokenId,
    principal::Principal,
    subject::Subject,
    units::{Millis, Timestamp},
};
use swell_wire::interfaces::{Proposal, Proposer as _, SessionSink};

/// Minimum interval between two reads of the change feed, so that not every write wakes this task.
/// The next constant limits the batches per read.
const FOLLOW_EVERY: Duration = Duration::from_millis(50);
const FEED_ITEMS_MAX: usize = 4096;

/// Interval at which expiries are checked while nothing is applied.
const EXPIRY_EVERY: Duration = Duration::from_secs(1);

/// Delay after which a renewal that failed is repeated.
const RENEW_AGAIN_AFTER: Millis = Millis::from_secs(600);

/// The long-running requests in progress. The limits on requests also bound this set.
pub struct TokenUses {
    uses: Arc<Mutex<Uses>>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Uses {
    next_number: u64,
    /// Uses by token and use number.
    by_token: BTreeMap<(TokenId, u64), Use>,
    /// The uses by people, each with the subject of the events about its person.
    of_people: BTreeMap<(TokenId, u64), Subject>,
    by_due: BTreeSet<(Timestamp, TokenId, u64)>,
    /// Sessions and streams by use number. They are cut if the majority is lost.
    needing_majority: BTreeMap<u64, Weak<Peer>>,
}

struct Use {
    /// When the token must be checked again.
    due: Timestamp,
    admission: Admission,
    peer: Weak<Peer>,
}

/// What a request was admitted as. It is cut when that no longer holds.
pub struct Admission {
    pub sender: Principal,
    pub session: Option<BrowserSession>,
}

impl Admission {
    fn holds_for(&self, token: &Token) -> bool {
        let is_signed_out = self.session.is_some_and(|own| token.ended_sessions.contains(&own));
        self.sender.role == token.grant.role && !is_signed_out
    }
}

/// One use of a token. The use ends when this guard is dropped.
pub struct TokenUse {
    uses: Arc<Mutex<Uses>>,
    token: TokenId,
    number: u64,
}

impl TokenUses {
    /// Starts a task that watches the tokens in the state of `node`, until this value is dropped.
    pub fn start(node: Node, sessions: Arc<dyn SessionSink>) -> Self {
        let uses = Arc::default();
        let task = tokio::spawn(follow(node, sessions, Arc::clone(&uses)));
        Self { uses, _task: AbortOnDropHandle::new(task) }
    }

    /// Ties the connection of `peer` to a token. The token is checked again soon, because it may
    /// have been revoked after it was verified.
    pub fn begin(
        &self,
        token: TokenId,
        admission: Admission,
        peer: &Arc<Peer>,
        needs_majority: bool,
    ) -> TokenUse {
        let mut uses = self.uses.lock();
        uses.next_number += 1;
        let number = uses.next_number;
        if admission.sender.role.is_person() {
            uses.of_people.insert((token, number), Subject::Person(admission.sender.name.clone()));
        }
        let begun = Use { due: Timestamp(0), admission, peer: Arc::downgrade(peer) };
        uses.by_token.insert((token, number), begun);
        uses.by_due.insert((Timestamp(0), token, number));
        uses.needing_majority.extend(needs_majority.then(|| (number, Arc::downgrade(peer))));
        TokenUse { uses: Arc::clone(&self.uses), token, number }
    }
}

impl Drop for TokenUse {
    fn drop(&mut self) {
        let mut uses = self.uses.lock();
        uses.needing_majority.remove(&self.number);
        uses.of_people.remove(&(self.token, self.number));
        if let Some(Use { due, .. }) = uses.by_token.remove(&(self.token, self.number)) {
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
        let mut due: BTreeSet<TokenId> = uses
            .lock()
            .by_due
            .iter()
            .take_while(|(at, ..)| *at <= now)
            .map(|(_, token, _)| *token)
            .collect();
        for item in items {
            match item {
                FeedItem::StartOver(_) => {
                    due.extend(uses.lock().by_token.keys().map(|(token, _)| *token))
                }
                FeedItem::Applied(batch) => {
                    due.extend(batch.events.iter().flat_map(|event| affected_by(event, &uses)))
                }
            }
        }

        for token in due {
            check(&node, &uses, token, now);
            tokio::task::consume_budget().await;
        }

        if !sessions.may_serve() {
            let cut = std::mem::take(&mut uses.lock().needing_majority);
            for peer in cut.values().filter_map(Weak::upgrade) {
                peer.cut();
            }
        }
        sleep(FOLLOW_EVERY).await;
    }
}

/// The tokens that `event` may have ended or changed.
fn affected_by(event: &Event, uses: &Mutex<Uses>) -> Vec<TokenId> {
    let is_about_everyone = event.kind == EventKind::ClusterSsoEdited;
    match event.subject {
        Subject::Token(token) => return vec![token],
        Subject::Person(_) => {}
        _ if is_about_everyone => {}
        _ => return Vec::new(),
    }

    let uses = uses.lock();
    let affected =
        uses.of_people.iter().filter(|(_, person)| is_about_everyone || **person == event.subject);
    affected.map(|((token, _), _)| *token).collect()
}

/// Reads a token as its holder may use it at `now`.
fn usable(node: &Node, id: TokenId, now: Timestamp) -> Result<Option<Token>, TablesError> {
    let view = node.view();
    let Some(mut token) = view.get::<Token>(&key(id.0))? else { return Ok(None) };
    Ok(limit_to_holder(&view, &mut token, now)?.then_some(token))
}

/// Cuts all uses of the token if it is no longer valid. Otherwise schedules their next check.
fn check(node: &Node, uses: &Mutex<Uses>, id: TokenId, now: Timestamp) {
    let token = usable(node, id, now).unwrap_or_else(|error| {
        tracing::error!(token = %id, %error, "failed to read a token, taking it for invalid");
        None
    });
    let valid_until = token.as_ref().and_then(|token| token.sessions_end(now));
    let renewal = token.as_ref().and_then(Token::renewal_due);
    let is_renewal_due = renewal.is_some_and(|due| due <= now);
    let renew_next = if is_renewal_due { Some(now.plus(RENEW_AGAIN_AFTER)) } else { renewal };
    let check_next = valid_until.map(|end| renew_next.unwrap_or(end).min(end));

    let mut is_in_use = false;
    let mut cut = Vec::new();
    {
        let Uses { by_token, by_due, .. } = &mut *uses.lock();
        for (&(_, number), Use { due, admission, peer }) in
            by_token.range_mut((id, 0)..=(id, u64::MAX))
        {
            by_due.remove(&(*due, id, number));
            if let Some(until) = check_next
                && token.as_ref().is_some_and(|token| admission.holds_for(token))
            {
                is_in_use = true;
                *due = until;
                by_due.insert((until, id, number));
            } else {
                cut.push(std::mem::take(peer));
            }
        }
    }
    // The lock must not be held here: dropping a peer ends its use, which takes the lock.
    for peer in cut.iter().filter_map(Weak::upgrade) {
        tracing::warn!(token = %id, address = %peer.address, "token was revoked or has expired, closing its connection");
        peer.cut();
    }

    if is_in_use && is_renewal_due {
        tokio::spawn(renew(node.clone(), id));
    }
}

async fn renew(node: Node, token: TokenId) {
    let why = Some("its machine is connected".to_owned());
    let action = TokenAction::Renew { token, lifetime: None, why };
    if let Err(error) = node.propose(Proposal::new(action, Principal::system("server"))).await {
        tracing::warn!(%token, %error, "failed to renew the token of a machine, trying again later");
    }
}
