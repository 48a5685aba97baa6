//! The mesh of servers: ractor_cluster over connections on the peer port, plus the reconnects,
//! deadlines and limits that ractor_cluster lacks. A server can ask another one a small question,
//! and may get no answer. The callers define the questions.
//!
//! - `actors`: ractor_cluster's server, and this node's only actor that other nodes can address
//! - `connection`: copies bytes between a connection and a session

mod actors;
mod connection;

use std::{collections::BTreeMap, convert::Infallible, io, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use ractor::ActorCell;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use actors::MeshActors;
use swell_peers::{PeerStream, Peers};
use swell_system::backoff::Backoff;

/// Timeout for an answer, and for each step of opening a session.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

/// Maximum number of concurrent questions to one server. Further ones wait, within their timeout.
const QUESTIONS_MAX: usize = 512;

/// The first delay before a server is dialed again. It doubles each time, up to the maximum.
const REDIAL: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// The sessions with other servers. There are none until the mesh runs. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Mesh {
    sessions: Arc<Mutex<BTreeMap<u64, Session>>>,
}

#[derive(Clone)]
struct Session {
    /// The other server's actor, once the handshake is complete.
    actor: Option<ActorCell>,
    questions: Arc<Semaphore>,
    ended: CancellationToken,
}

impl Mesh {
    /// Keeps one session with each member, and answers their questions with `answer`, which must
    /// not block. Ends only when it fails.
    pub async fn run<Q, A>(
        self,
        peers: Peers,
        answer: impl Fn(Q) -> A + Send + Sync + 'static,
    ) -> io::Result<()>
    where
        Q: DeserializeOwned + 'static,
        A: Serialize + 'static,
    {
        // A question from a newer version cannot be decoded, and gets no answer.
        let answer = move |question: &[u8]| {
            rmp_serde::to_vec_named(&answer(rmp_serde::from_slice(question).ok()?)).ok()
        };
        let (actors, running) =
            MeshActors::start(peers.id(), Box::new(answer)).await.map_err(io::Error::other)?;
        let mesh = self.clone();
        let accepting = actors.clone();
        peers.accept_mesh(move |server, stream| {
            let mesh = mesh.clone();
            let actors = accepting.clone();
            async move { mesh.keep_session(&actors, server, stream, true).await }
        });

        // In each pair of servers, the one with the lower id dials.
        let id = peers.id();
        let members = peers.clone();
        let dialing = for_each_member(&members, move |server| {
            let dialing = self.clone().dial(peers.clone(), actors.clone(), server);
            (id < server).then_some(dialing)
        });
        tokio::select! {
            () = dialing => Ok(()),
            () = running.ended() => Err(io::Error::other("an actor of the mesh has ended")),
        }
    }

    /// The servers that can be asked now.
    pub fn servers(&self) -> Vec<u64> {
        self.sessions()
            .iter()
            .filter(|(_, session)| session.actor.is_some())
            .map(|(server, _)| *server)
            .collect()
    }

    /// Asks `server` once. Returns `None` immediately if there is no session, or after
    /// [`ANSWERED_WITHIN`] if there is no answer.
    pub async fn ask<A: DeserializeOwned>(
        &self,
        server: u64,
        question: &impl Serialize,
    ) -> Option<A> {
        let Session { actor, questions, .. } = self.sessions().get(&server).cloned()?;
        let actor = actor?;
        let question = rmp_serde::to_vec_named(question).ok()?;
        let asking = async {
            let _place = questions.acquire().await.ok()?;
            actors::call(&actor, question, ANSWERED_WITHIN).await
        };
        rmp_serde::from_slice(&timeout(ANSWERED_WITHIN, asking).await.ok()??).ok()
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<u64, Session>> {
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, session| !session.ended.is_cancelled());
        sessions
    }

    async fn dial(self, peers: Peers, actors: MeshActors, server: u64) {
        let mut failures = 0_u32;
        loop {
            let began = Instant::now();
            match peers.connect_mesh(server).await {
                Ok(stream) => self.keep_session(&actors, server, stream, false).await,
                Err(error) => tracing::debug!(server, %error, "failed to connect the mesh"),
            }
            failures = if began.elapsed() > REDIAL.max() { 0 } else { failures.saturating_add(1) };
            sleep(REDIAL.delay_after(failures)).await;
        }
    }

    /// Serves a connection until it fails or a newer one replaces it. A server that dials again has
    /// abandoned its older connection.
    async fn keep_session(
        &self,
        actors: &MeshActors,
        server: u64,
        stream: PeerStream,
        is_accepted: bool,
    ) {
        let ended = CancellationToken::new();
        let _ends = ended.clone().drop_guard();
        let session = Session {
            actor: None,
            questions: Arc::new(Semaphore::new(QUESTIONS_MAX)),
            ended: ended.clone(),
        };
        if let Some(older) = self.sessions().insert(server, session) {
            older.ended.cancel();
        }

        let opened = |actor| {
            if let Some(session) = self.sessions().get_mut(&server)
                && !ended.is_cancelled()
            {
                session.actor = Some(actor);
            }
        };
        if let Some(Err(error)) =
            ended.run_until_cancelled(serve(actors, stream, is_accepted, opened)).await
        {
            tracing::debug!(server, %error, "session of the mesh ended");
        }
    }
}

/// Runs a session of ractor_cluster over `stream`, and hands the other side's actor to `opened`.
async fn serve(
    actors: &MeshActors,
    mut stream: PeerStream,
    is_accepted: bool,
    opened: impl FnOnce(ActorCell),
) -> io::Result<Infallible> {
    // Each side sends the id of its actor here, where the certificate proves the sender. A process
    // group would not be safe, because any node can join one under any name.
    let introduce = async {
        stream.write_u64(actors.pid()).await?;
        stream.flush().await?;
        stream.read_u64().await
    };
    let pid = timeout(ANSWERED_WITHIN, introduce).await??;
    let (end, carrying) = connection::carry(stream);
    let open = async {
        opened(timeout(ANSWERED_WITHIN, actors.open(end, is_accepted, pid)).await??);
        Ok::<(), io::Error>(())
    };
    tokio::try_join!(carrying, open).map(|(never, ())| never)
}

/// Runs `task` for each other server for which it returns a future, for as long as that server is a
/// member.
pub(crate) async fn for_each_member<F>(peers: &Peers, task: impl Fn(u64) -> Option<F>)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut members = peers.addresses();
    let mut tasks = BTreeMap::new();
    members.mark_changed();
    while members.changed().await.is_ok() {
        let others = peers.others();
        tasks.retain(|server, _| others.contains(server));
        for server in others {
            tasks.entry(server).or_insert_with(|| {
                task(server).map(|task| AbortOnDropHandle::new(tokio::spawn(task)))
            });
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_peers::testing::Network;

    const WAIT_MAX: Duration = Duration::from_secs(60);

    /// A server that answers a number with its id and that number.
    fn start(network: &Network, id: u64) -> (Mesh, AbortOnDropHandle<io::Result<()>>) {
        let mesh = Mesh::default();
        let running =
            tokio::spawn(mesh.clone().run(network.start(id), move |number: u32| (id, number)));
        (mesh, AbortOnDropHandle::new(running))
    }

    async fn wait_for_sessions(mesh: &Mesh, servers: &[u64]) {
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        let found = async {
            while mesh.servers() != servers {
                ticks.tick().await;
            }
        };
        timeout(WAIT_MAX, found).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn servers_answer_each_other_also_after_a_refusal_and_after_a_restart() {
        let network = Network::new(3);
        let [(first, _first), (second, _second), (_, third)] =
            [1, 2, 3].map(|id| start(&network, id));
        wait_for_sessions(&first, &[2, 3]).await;
        wait_for_sessions(&second, &[1, 3]).await;
        assert_eq!(first.ask::<(u64, u32)>(2, &"of a newer version").await, None);
        assert_eq!(first.ask(2, &7).await, Some((2, 7)));
        assert_eq!(second.ask(1, &8).await, Some((1, 8)));

        network.refuse(2, 1);
        wait_for_sessions(&first, &[3]).await;
        assert_eq!(first.ask::<(u64, u32)>(2, &7).await, None);
        network.heal();
        network.stop(3);
        drop(third);
        wait_for_sessions(&first, &[2]).await;
        let _third = start(&network, 3);
        wait_for_sessions(&first, &[2, 3]).await;
        assert_eq!(first.ask(3, &9).await, Some((3, 9)));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn connection_with_malformed_bytes_is_closed_and_other_sessions_go_on() {
        let network = Network::new(3);
        let [(second, _second), _third] = [2, 3].map(|id| start(&network, id));
        wait_for_sessions(&second, &[3]).await;
        let mut stream = network.start(1).connect_mesh(2).await.unwrap();
        stream.write_all(&[0xff; 64]).await.unwrap();
        timeout(WAIT_MAX, stream.read_to_end(&mut Vec::new())).await.unwrap().ok();
        assert_eq!(second.ask(3, &1).await, Some((3, 1)));
    }
}
