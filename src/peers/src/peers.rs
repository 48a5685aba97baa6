//! The handle with which a server calls other servers and answers their calls.

use std::{collections::BTreeMap, sync::Arc};

use futures::FutureExt as _;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Request, StatusCode};
use parking_lot::{Mutex, RwLockWriteGuard};
use serde::{Serialize, de::DeserializeOwned};
use swell_system::error_chain::chain;
use tokio::{net::TcpListener, runtime::Handle, sync::watch};

use crate::{
    accept::{Acceptor, Handler, Handlers},
    authenticator::Authenticator,
    dial::{Connection, Destination},
    error::PeerError,
    method::{Channel, Method},
    wire::{self, Body, ByteStream, PeerStream},
};

/// Maximum length of a failure's reason, in bytes.
const REASON_BYTES_MAX: usize = 4096;

/// The other servers of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    id: u64,
    acceptor: Arc<Acceptor>,
    addresses: watch::Sender<BTreeMap<u64, String>>,
    redirects: Arc<Mutex<BTreeMap<u64, String>>>,
    connections: Arc<Mutex<BTreeMap<(u64, Channel), Connection>>>,
}

impl Peers {
    /// Creates the handle for server `id`. It knows no other server until
    /// [`set_addresses`](Self::set_addresses) is called. Connections run on the caller's runtime.
    ///
    /// # Panics
    /// When called outside a tokio runtime.
    pub fn new(id: u64, authenticator: Arc<dyn Authenticator>) -> Self {
        let acceptor = Arc::new(Acceptor {
            authenticator,
            handlers: Default::default(),
            general_threads: Handle::current(),
        });
        Self {
            id,
            acceptor,
            addresses: watch::Sender::default(),
            redirects: Arc::default(),
            connections: Arc::default(),
        }
    }

    /// The id of this server.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The HOST:PORT of the peer port of each member, learners and this server included.
    pub fn addresses(&self) -> watch::Receiver<BTreeMap<u64, String>> {
        self.addresses.subscribe()
    }

    /// The ids of all members but this server, reachable or not.
    pub fn others(&self) -> Vec<u64> {
        self.addresses.borrow().keys().copied().filter(|server| *server != self.id).collect()
    }

    /// Replaces the members and their addresses. Only consensus calls this.
    pub fn set_addresses(&self, addresses: BTreeMap<u64, String>) {
        self.connections.lock().retain(|(server, _), _| addresses.contains_key(server));
        self.addresses.send_if_modified(|known| std::mem::replace(known, addresses) != *known);
    }

    /// Dials `server` at the new `address` that it has announced, before the membership has that
    /// address. Committing the new address may need the vote of the server that moved.
    pub fn redirect(&self, server: u64, address: String) {
        let members = self.addresses.borrow().clone();
        let mut redirects = self.redirects.lock();
        redirects.insert(server, address);
        redirects
            .retain(|server, address| members.get(server).is_some_and(|agreed| agreed != address));
    }

    /// Runs the connections of [`Channel::Consensus`] and their handlers on `threads`.
    pub fn set_consensus_threads(&self, threads: Handle) {
        self.handlers().consensus_threads = Some(threads);
    }

    /// Answers other servers until `stop` completes. Then closes their connections, and drops all
    /// handlers together with the state that they hold.
    pub async fn serve(&self, listener: TcpListener, stop: impl Future<Output = ()>) {
        tokio::select! {
            never = Arc::clone(&self.acceptor).run(listener) => match never {},
            () = stop => {}
        }
        let handlers = std::mem::take(&mut *self.handlers());
        drop(handlers);
    }

    /// Registers `handler` to answer `method`. The handler receives the id of the calling server,
    /// and its future is dropped if that server cancels the request.
    pub fn answer<Q, A, F>(
        &self,
        method: &Method<Q, A>,
        handler: impl Fn(u64, Q) -> F + Send + Sync + 'static,
    ) where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + 'static,
        F: Future<Output = A> + Send + 'static,
    {
        self.register(method, move |server, request, _| {
            handler(server, request).map(|answer| (answer, None))
        });
    }

    /// Like [`answer`](Self::answer), but a stream of bytes follows both the request and the
    /// answer.
    pub fn answer_stream<Q, A, F>(
        &self,
        method: &Method<Q, A>,
        handler: impl Fn(u64, Q, ByteStream) -> F + Send + Sync + 'static,
    ) where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + 'static,
        F: Future<Output = (A, ByteStream)> + Send + 'static,
    {
        self.register(method, move |server, request, bytes| {
            handler(server, request, bytes).map(|(answer, rest)| (answer, Some(rest)))
        });
    }

    /// Hands the connections of [`connect_mesh`](Self::connect_mesh) to `handler`. Its future is
    /// dropped when the other server's certificate is no longer accepted.
    pub fn accept_mesh<F>(&self, handler: impl Fn(u64, PeerStream) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.handlers().mesh =
            Some(Arc::new(move |server, stream| handler(server, stream).boxed()));
    }

    /// Sends a request once and waits for the answer.
    ///
    /// # Errors
    /// When no answer arrives within the method's timeout.
    pub async fn call<Q, A>(
        &self,
        server: u64,
        method: &Method<Q, A>,
        request: &Q,
    ) -> Result<A, PeerError>
    where
        Q: Serialize,
        A: DeserializeOwned,
    {
        Ok(self.send(server, method, wire::encode(request, None, method.bytes_max)).await?.0)
    }

    /// Like [`call`](Self::call), but a stream of bytes follows both the request and the answer.
    /// Both streams may flow at the same time.
    ///
    /// # Errors
    /// When the answer does not begin within the method's timeout.
    pub async fn stream<Q, A>(
        &self,
        server: u64,
        method: &Method<Q, A>,
        request: &Q,
        bytes: ByteStream,
    ) -> Result<(A, ByteStream), PeerError>
    where
        Q: Serialize,
        A: DeserializeOwned,
    {
        self.send(server, method, wire::encode(request, Some(bytes), method.bytes_max)).await
    }

    /// Opens a raw connection, over which the caller speaks its own protocol.
    ///
    /// # Errors
    /// When `server` cannot be reached, or fails to authenticate.
    pub async fn connect_mesh(&self, server: u64) -> Result<PeerStream, PeerError> {
        self.destination(server, wire::MESH)?.connect().await
    }

    fn handlers(&self) -> RwLockWriteGuard<'_, Handlers> {
        self.acceptor.handlers.write()
    }

    fn register<Q, A, F>(
        &self,
        method: &Method<Q, A>,
        handler: impl Fn(u64, Q, ByteStream) -> F + Send + Sync + 'static,
    ) where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + 'static,
        F: Future<Output = (A, Option<ByteStream>)> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let bytes_max = method.bytes_max;
        let decoding: Handler = Arc::new(move |server, body| {
            let handler = Arc::clone(&handler);
            Box::pin(async move {
                let (request, bytes) = wire::decode(body, bytes_max).await?;
                let (answer, rest) = handler(server, request, bytes).await;
                wire::encode(&answer, rest, bytes_max)
            })
        });
        self.handlers().methods.insert(method.name, decoding);
    }

    fn destination(&self, server: u64, protocol: &'static [u8]) -> Result<Destination, PeerError> {
        let address = self.addresses.borrow().get(&server).cloned();
        let address = address.ok_or_else(|| PeerError::Unreachable {
            server,
            cause: "that server is not a member of the cluster".to_owned(),
        })?;
        let address = self.redirects.lock().get(&server).cloned().unwrap_or(address);

        Ok(Destination {
            server,
            address,
            protocol,
            authenticator: Arc::clone(&self.acceptor.authenticator),
        })
    }

    fn connection(&self, server: u64, channel: Channel) -> Result<Connection, PeerError> {
        let protocol = if channel == Channel::Consensus { wire::CONSENSUS } else { wire::HTTP2 };
        let destination = self.destination(server, protocol)?;
        let mut connections = self.connections.lock();
        if let Some(open) =
            connections.get(&(server, channel)).filter(|open| open.is_usable(&destination.address))
        {
            return Ok(open.clone());
        }
        let connection = Connection::open(destination, &self.acceptor.threads(protocol));
        connections.insert((server, channel), connection.clone());
        Ok(connection)
    }

    async fn send<Q, A: DeserializeOwned>(
        &self,
        server: u64,
        method: &Method<Q, A>,
        body: std::io::Result<Body>,
    ) -> Result<(A, ByteStream), PeerError> {
        let broken =
            |error: &dyn std::error::Error| PeerError::Broken { server, cause: chain(error) };
        let request = Request::post(format!("https://peer{}{}", wire::PATH_PREFIX, method.name))
            .body(body.map_err(|error| broken(&error))?);
        let request = request.map_err(|error| broken(&error))?;
        let exchange = async {
            let mut sender = self.connection(server, method.channel)?.sender().await?;
            let (head, body) =
                sender.send_request(request).await.map_err(|error| broken(&error))?.into_parts();
            if head.status == StatusCode::OK {
                return wire::decode(body, method.bytes_max).await.map_err(|error| broken(&error));
            }
            let reason = Limited::new(body, REASON_BYTES_MAX)
                .collect()
                .await
                .map_err(|error| broken(&*error))?;
            let reason = String::from_utf8_lossy(&reason.to_bytes()).into_owned();
            Err(match head.status {
                StatusCode::FORBIDDEN if reason.starts_with(wire::REFUSAL_OF_0_2_0) => {
                    PeerError::Refused { server, reason: wire::MIXED_VERSIONS.to_owned() }
                }
                StatusCode::FORBIDDEN => PeerError::Refused { server, reason },
                StatusCode::NOT_FOUND => PeerError::Unsupported { server, method: method.name },
                _ => PeerError::Broken { server, cause: reason },
            })
        };

        tokio::time::timeout(method.timeout, exchange)
            .await
            .unwrap_or(Err(PeerError::TimedOut { server, method: method.name }))
    }
}
