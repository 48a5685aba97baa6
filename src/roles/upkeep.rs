//! Maintains a running server's own membership. The server announces its addresses, notices when it
//! must stop, and hands over leadership before it stops.

use std::{convert::Infallible, future::ready, path::Path, time::Duration};

use anyhow::{Result, anyhow};
use futures::future::join_all;
use swell_peers::{Channel, Method, PeerError};
use swell_records::server::Servers;
use swell_rules::{
    authentication::identity::peer::PeerRefusal, control_plane::server::majority::successor,
};
use tokio::time::{sleep, timeout};

use super::{full_disk, member::Member, misconfigured};

const CHECK_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Timeout for handing over leadership. After it, the other servers elect a leader as they do after
/// a crash.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(8);

/// A greeting to another server. The argument is the sender's peer address.
const HELLO: Method<String, ()> =
    Method::new("servers/hello", Channel::Calls).timeout(CHECK_EVERY).bytes_max(512);

/// Runs until this server cannot continue, and returns the reason.
pub async fn run(member: &Member, data: &Path) -> anyhow::Error {
    let peers = member.peers.clone();
    member.peers.answer(&HELLO, move |server, address| {
        peers.redirect(server, address);
        ready(())
    });
    full_disk::answer_others(member);
    member.node.answer_surveys(false);

    let Err(why) = tokio::select! {
        ended = greet(member) => ended,
        ended = keep_record(member, data) => ended,
        why = member.node.stopped() => match full_disk::check(member, data, true).await {
            Ok(()) => Err(anyhow!("this server has stopped: {why}")),
            Err(full) => Err(full.into()),
        },
    };
    why
}

/// Greets the other servers periodically. Replication does not reach a server that has moved or was
/// removed, so the server must send its address and learn of its removal this way.
async fn greet(member: &Member) -> Result<Infallible> {
    let id = member.id;
    let removed = PeerRefusal::Removed(member.id).to_string();
    loop {
        let greetings: Vec<_> = member
            .peers
            .others()
            .into_iter()
            .map(|other| member.peers.call(other, &HELLO, &member.info.peer_address))
            .collect();
        let answers = join_all(greetings).await;
        let is_refused = answers.iter().any(
            |answer| matches!(answer, Err(PeerError::Refused { reason, .. }) if *reason == removed),
        );
        if is_refused || Servers::load(&member.node.view())?.is_removed(id) {
            let hint = "delete its data directory; with an empty one and `swell server --join TOKEN` it joins anew";
            return Err(misconfigured(anyhow!("server {id} was removed from its cluster; {hint}")));
        }
        sleep(CHECK_EVERY).await;
    }
}

async fn keep_record(member: &Member, data: &Path) -> Result<Infallible> {
    loop {
        full_disk::check(member, data, false).await?;
        if let Err(error) = member.announce().await {
            tracing::warn!(%error, "failed to record the addresses and version of this server, retrying");
            sleep(RETRY_AFTER).await;
        }
        sleep(CHECK_EVERY).await;
    }
}

/// Tells the other servers that this one is leaving. If it is the leader, transfers leadership to
/// one of them.
pub async fn hand_over(member: &Member) {
    let node = &member.node;
    node.answer_surveys(true);
    node.stop_campaigning();
    if !node.leadership().borrow().is_leader || member.is_sole_voter() {
        return;
    }

    let transfer = async {
        let survey = node.survey().await?;
        let next = successor(&survey.servers, member.id, None, &survey.healthy())?;
        node.transfer_leadership(next).await?;
        anyhow::Ok(next)
    };
    match timeout(HAND_OVER_WITHIN, transfer).await.unwrap_or_else(|late| Err(late.into())) {
        Ok(leader) => tracing::info!(leader, "handed leadership over"),
        Err(error) => tracing::warn!(%error, "failed to hand leadership over"),
    }
}
