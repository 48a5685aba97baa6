//! The two actors of a mesh node: ractor_cluster's server, with its port closed, and the actor that
//! other nodes can address. The caller supplies the connections.

use std::{
    io,
    net::Ipv4Addr,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use ractor::{
    Actor, ActorCell, ActorProcessingErr, ActorRef, Message, RpcReplyPort, SpawnErr,
    SupervisionEvent,
    message::{BoxedDowncastErr, SerializedMessage},
};
use ractor_cluster::{
    BoxRead, BoxWrite, ClusterBidiStream, NodeServer, NodeServerMessage, node::NodeServerState,
};
use tokio::{io::DuplexStream, sync::oneshot, task::JoinHandle};

/// The cookie need not be secret, because a connection gets here only with a server's certificate.
const COOKIE: &str = "swell";

/// Interval at which a handshake's progress is polled.
const HANDSHAKE_CHECK_EVERY: Duration = Duration::from_millis(10);

/// Counter that numbers connections, so that their sessions can be found.
static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

/// Makes the encoded answer to an encoded question.
pub type Answerer = Box<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync>;

/// The addresses of both actors.
#[derive(Clone)]
pub struct MeshActors {
    server: ActorRef<NodeServerMessage>,
    responder: ActorRef<Call>,
}

/// Keeps both actors and all sessions alive until it is dropped.
pub struct Running {
    server: ActorCell,
    tasks: [JoinHandle<()>; 2],
}

impl MeshActors {
    /// Starts the actors of server `id`.
    pub async fn start(id: u64, answerer: Answerer) -> Result<(Self, Running), SpawnErr> {
        let server = NodeServer::new(
            0,
            COOKIE.to_owned(),
            "swell".to_owned(),
            format!("server-{id}"),
            None,
            None,
        );

        let (server, serving) = Actor::spawn(
            None,
            ClosedServer(server.with_listen_addr(Ipv4Addr::LOCALHOST.into())),
            (),
        )
        .await?;
        let (responder, responding) =
            Actor::spawn_linked(None, Responder(answerer), (), server.get_cell()).await?;
        let running = Running { server: server.get_cell(), tasks: [serving, responding] };
        Ok((Self { server, responder }, running))
    }

    /// The id by which other nodes address this node's actor.
    pub fn pid(&self) -> u64 {
        self.responder.get_id().pid()
    }

    /// Begins a session over `stream`, and waits until the other side has announced its actor
    /// `pid`. The wait has no timeout.
    pub async fn open(
        &self,
        stream: DuplexStream,
        is_server: bool,
        pid: u64,
    ) -> io::Result<ActorCell> {
        let label = CONNECTIONS.fetch_add(1, Ordering::Relaxed).to_string();
        self.send(NodeServerMessage::ConnectionOpenedExternal {
            stream: Box::new(Labeled { stream, label: label.clone() }),
            is_server,
        })?;
        loop {
            tokio::time::sleep(HANDSHAKE_CHECK_EVERY).await;
            let (reply, sessions) = oneshot::channel();
            self.send(NodeServerMessage::GetSessions(reply.into()))?;
            let session = sessions
                .await
                .map_err(io::Error::other)?
                .into_values()
                .find(|session| session.peer_addr == label);
            let announced = session.map(|session| session.actor.get_children()).unwrap_or_default();
            if let Some(actor) = announced
                .into_iter()
                .find(|actor| !actor.get_id().is_local() && actor.get_id().pid() == pid)
            {
                return Ok(actor);
            }
        }
    }

    fn send(&self, message: NodeServerMessage) -> io::Result<()> {
        self.server.send_message(message).map_err(|_| io::Error::other("the mesh has stopped"))
    }
}

impl Running {
    /// Waits until either actor has ended.
    pub async fn ended(mut self) {
        let [serving, responding] = &mut self.tasks;
        futures::future::select(serving, responding).await;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.server.kill();
    }
}

/// Asks the actor of another node, which must answer within `limit`. The caller must apply its own
/// timeout.
pub async fn call(actor: &ActorCell, question: Vec<u8>, limit: Duration) -> Option<Vec<u8>> {
    let (reply, answer) = oneshot::channel::<Vec<u8>>();
    let call = SerializedMessage::Call {
        variant: String::new(),
        args: question,
        reply: (reply, limit).into(),
        metadata: None,
    };
    actor.send_serialized(call).ok()?;
    answer.await.ok()
}

struct Labeled {
    stream: DuplexStream,
    label: String,
}

impl ClusterBidiStream for Labeled {
    fn split(self: Box<Self>) -> (BoxRead, BoxWrite) {
        let (read, write) = tokio::io::split(self.stream);
        (Box::new(read), Box::new(write))
    }

    fn peer_label(&self) -> Option<String> {
        Some(self.label.clone())
    }
}

/// ractor_cluster's server always opens its own port. This wrapper closes the port immediately, and
/// drops any connection that was made in between.
struct ClosedServer(NodeServer);

impl Actor for ClosedServer {
    type Msg = NodeServerMessage;
    type State = NodeServerState;
    type Arguments = ();

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        (): (),
    ) -> Result<Self::State, ActorProcessingErr> {
        let state = self.0.pre_start(myself.clone(), ()).await?;
        for listener in myself.get_children() {
            // Unlink the listener, because its supervisor would otherwise restart it.
            listener.unlink(myself.get_cell());
            listener.kill();
        }
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            NodeServerMessage::ConnectionOpened { .. } => Ok(()),
            message => self.0.handle(myself, message, state).await,
        }
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        self.0.handle_supervisor_evt(myself, event, state).await
    }
}

/// A question from another node, with the port for its answer.
struct Call(Vec<u8>, RpcReplyPort<Vec<u8>>);

impl Message for Call {
    fn serializable() -> bool {
        true
    }

    fn deserialize(message: SerializedMessage) -> Result<Self, BoxedDowncastErr> {
        match message {
            SerializedMessage::Call { args, reply, .. } => Ok(Self(args, reply)),
            _ => Err(BoxedDowncastErr),
        }
    }
}

struct Responder(Answerer);

impl Actor for Responder {
    type Msg = Call;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Call>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<Call>,
        Call(question, reply): Call,
        _: &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if let Some(answer) = (self.0)(&question) {
            // The question may have timed out.
            reply.send(answer).ok();
        }
        Ok(())
    }
}
