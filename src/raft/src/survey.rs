//! Asks the servers for their health, and answers such requests. A survey needs no leader.
//! `rules::control_plane::server` evaluates the results.

use std::{collections::BTreeMap, time::Duration};

use futures::future::{join_all, ready};
use serde::{Serialize, de::DeserializeOwned};
use swell_peers::{Channel, Method, PeerError};
use swell_records::{server::Servers, tables::TablesError};
use swell_rules::control_plane::server::health::{ServerReport, Survey};
use swell_values::{digest::Digest, event_seq::EventSeq};

use crate::{history::CHAIN_HEAD, node::Node};

/// Timeout for a server's answer. A person waits this long for the status if a server does not
/// respond.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

const REPORT: Method<(), ServerReport> =
    Method::new("servers/report", Channel::Calls).timeout(ANSWER_WITHIN);

impl Node {
    /// Answers the surveys of other servers from now on. Until the first call, they assume that
    /// this server is still starting.
    pub fn answer_surveys(&self, is_stopping: bool) {
        let Some(peers) = self.peers() else { return };
        let node = self.clone();
        peers.answer(&REPORT, move |_, ()| ready(ServerReport { is_stopping, ..node.report() }));
    }

    /// Asks all members that this server knows of for their health.
    pub async fn survey(&self) -> Result<Survey, TablesError> {
        let servers = Servers::load(&self.view())?;
        let answers = self.ask_members(&servers, &REPORT, &(), self.report()).await;
        let cause = |error| match error {
            PeerError::Unsupported { .. } => "it is starting".to_owned(),
            PeerError::TimedOut { .. } => format!("no answer within {ANSWER_WITHIN:?}"),
            PeerError::Unreachable { cause, .. } | PeerError::Broken { cause, .. } => cause,
            refused => refused.to_string(),
        };

        Ok(Survey {
            servers,
            reports: answers
                .into_iter()
                .map(|(server, answer)| (server, answer.map_err(cause)))
                .collect(),
        })
    }

    /// The hash over all events up to `at`, on each of `servers` that answers and knows it.
    pub async fn chain_heads(&self, servers: &Servers, at: EventSeq) -> BTreeMap<u64, Digest> {
        let answers = self.ask_members(servers, &CHAIN_HEAD, &at, self.chain_head(at)).await;
        answers.into_iter().filter_map(|(server, head)| Some((server, head.ok()??))).collect()
    }

    async fn ask_members<Q: Serialize, A: DeserializeOwned + Copy>(
        &self,
        servers: &Servers,
        method: &Method<Q, A>,
        request: &Q,
        own: A,
    ) -> Vec<(u64, Result<A, PeerError>)> {
        let ask = |server: u64| async move {
            match self.peers() {
                Some(peers) if peers.id() != server => {
                    (server, peers.call(server, method, request).await)
                }
                _ => (server, Ok(own)),
            }
        };
        let asked: Vec<_> = servers.members.keys().copied().map(ask).collect();
        join_all(asked).await
    }

    fn report(&self) -> ServerReport {
        let view = self.view();
        let has_joined =
            Servers::load(&view).is_ok_and(|servers| servers.members.contains_key(&self.id()));
        let is_in_touch = *self.in_touch().borrow();
        let is_fetching_events = self.events().is_fetching_after(EventSeq::default())
            || swell_system::crash::setting("survey::fetching_events") != 0;
        ServerReport {
            applied: has_joined.then(|| view.applied()),
            is_in_touch,
            is_stopping: false,
            is_fetching_events,
        }
    }
}
