//! One session with one server. Opens the session, and sends and receives messages with timeouts.
//!
//! The protocol is a WebSocket in which each binary frame is one MessagePack message. A text frame
//! lists the servers, one on each line.

use std::{marker::PhantomData, time::Duration};

use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{Instant, timeout, timeout_at},
};
use tokio_tungstenite::{
    WebSocketStream, client_async_with_config,
    tungstenite::{Message, client::IntoClientRequest as _, protocol::WebSocketConfig},
};

use crate::{
    addresses,
    credential::{Credential, Transport},
    error::SessionError,
};
use swell_values::principal::Role;
use swell_wire::protocol::{FRAME_BYTES_MAX, ROUTES_BYTES_MAX, SILENCE_MAX};

/// A kind of client that opens sessions, with its limits.
#[derive(Debug, Clone, Copy)]
pub struct Client {
    /// The role of the client's credential.
    pub role: Role,
    /// Endpoint of the server.
    pub path: &'static str,
    /// The largest message that the client accepts, in bytes.
    pub message_bytes_max: usize,
    /// Timeout for each step of connecting, and for sending each message.
    pub step_timeout: Duration,
    /// The initial size of the read buffer in bytes. Setting it also turns off write buffering.
    /// `None` uses the library's defaults.
    pub buffer_bytes: Option<usize>,
}

impl Client {
    /// Agents receive their target's desired state, which is small.
    pub const AGENT: Self = Self {
        role: Role::Agent,
        path: "/v1/agents/session",
        message_bytes_max: FRAME_BYTES_MAX,
        step_timeout: Duration::from_secs(5),
        buffer_bytes: None,
    };

    /// Gateways accept routes of a whole fleet at once.
    pub const GATEWAY: Self = Self {
        role: Role::Gateway,
        path: "/v1/gateways/session",
        message_bytes_max: ROUTES_BYTES_MAX,
        ..Self::AGENT
    };

    /// Runners get their assignments, which are small.
    pub const RUNNER: Self =
        Self { role: Role::Runner, path: "/v1/runners/session", ..Self::AGENT };

    fn config(&self) -> WebSocketConfig {
        let config = WebSocketConfig::default()
            .max_message_size(Some(self.message_bytes_max))
            .max_frame_size(Some(self.message_bytes_max));
        match self.buffer_bytes {
            Some(bytes) => config.read_buffer_size(bytes).write_buffer_size(0),
            None => config,
        }
    }
}

/// An open session that sends `Out` and receives `In`.
pub struct Session<In, Out> {
    server: String,
    socket: WebSocketStream<Transport>,
    /// Receives the server lists that arrive in the session.
    pub(crate) learned: Option<watch::Sender<Vec<String>>>,
    step_timeout: Duration,
    /// The deadline by which the server must send its next frame.
    silent_at: Instant,
    messages: PhantomData<fn(Out) -> In>,
}

impl<In: DeserializeOwned, Out: Serialize> Session<In, Out> {
    /// Opens a session with `server`, a HOST:PORT.
    ///
    /// # Errors
    /// When the server cannot be reached in time, or does not open a session.
    pub async fn connect(
        client: &Client,
        server: &str,
        credential: &Credential,
    ) -> Result<Self, SessionError> {
        let connected = timeout(client.step_timeout, TcpStream::connect(server)).await;
        let stream = connected.map_err(|_| SessionError::timed_out(server, "connecting"))?;
        let stream = stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream));
        Self::over(
            client,
            server,
            stream.map_err(|error| SessionError::broken(server, error.into()))?,
            credential,
        )
        .await
    }

    /// Opens a session over an existing connection.
    ///
    /// # Errors
    /// When the server does not open a session in time.
    pub async fn over(
        client: &Client,
        server: &str,
        stream: TcpStream,
        credential: &Credential,
    ) -> Result<Self, SessionError> {
        let configured =
            |reason: String| SessionError::Configured { server: server.to_owned(), reason };
        let request = format!("ws://{server}{}", client.path).into_client_request();
        let mut request = request.map_err(|error| configured(error.to_string()))?;
        request.headers_mut().extend(credential.headers().map_err(configured)?);

        let secured = timeout(client.step_timeout, credential.secure(stream, client.role)).await;
        let stream = secured.map_err(|_| SessionError::timed_out(server, "the TLS handshake"))?;
        let stream = stream.map_err(|error| SessionError::of_handshake(server, error))?;
        let token_role = matches!(credential, Credential::Token(_)).then_some(client.role);
        let opened = timeout(
            client.step_timeout,
            client_async_with_config(request, stream, Some(client.config())),
        )
        .await;
        let opened = opened.map_err(|_| SessionError::timed_out(server, "opening the session"))?;
        let (socket, _) =
            opened.map_err(|error| SessionError::connecting(server, token_role, error))?;

        Ok(Self {
            server: server.to_owned(),
            socket,
            learned: None,
            step_timeout: client.step_timeout,
            silent_at: Instant::now() + SILENCE_MAX.as_duration(),
            messages: PhantomData,
        })
    }

    /// HOST:PORT of the session's server.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Sends a message and returns its size in bytes.
    ///
    /// # Errors
    /// When the connection breaks or the send times out.
    pub async fn send(&mut self, message: &Out) -> Result<usize, SessionError> {
        let frame = rmp_serde::to_vec_named(message)
            .map_err(|error| SessionError::message(&self.server, error.to_string()))?;
        let bytes = frame.len();
        match timeout(self.step_timeout, self.socket.send(Message::binary(frame))).await {
            Ok(Ok(())) => Ok(bytes),
            Ok(Err(error)) => Err(SessionError::broken(&self.server, error)),
            Err(_) => Err(SessionError::timed_out(&self.server, "sending")),
        }
    }

    /// Waits for the next message and returns its bytes, for [`decode`](Self::decode). Cancel safe.
    ///
    /// # Errors
    /// When the session has ended, or the server was silent for [`SILENCE_MAX`].
    pub async fn receive(&mut self) -> Result<Bytes, SessionError> {
        loop {
            let frame = timeout_at(self.silent_at, self.socket.next()).await;
            let frame = frame
                .map_err(|_| SessionError::timed_out(&self.server, "waiting for a message"))?;
            self.silent_at = Instant::now() + SILENCE_MAX.as_duration();
            match frame {
                Some(Ok(Message::Binary(bytes))) => return Ok(bytes),
                Some(Ok(Message::Close(_))) | None => {
                    return Err(SessionError::Closed { server: self.server.clone() });
                }
                Some(Ok(Message::Text(list))) => {
                    if let Some((learned, servers)) =
                        self.learned.as_ref().zip(addresses::parse(list.as_str()))
                    {
                        learned
                            .send_if_modified(|known| std::mem::replace(known, servers) != *known);
                    }
                }
                // Pings are answered by the library when it next reads or writes.
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(SessionError::broken(&self.server, error)),
            }
        }
    }

    /// Decodes `frame` into a message.
    ///
    /// # Errors
    /// When the frame is not a message of this protocol.
    pub fn decode(&self, frame: &[u8]) -> Result<In, SessionError> {
        decode(&self.server, frame)
    }

    /// Decodes a large message on a blocking thread, because it would occupy the async thread for
    /// milliseconds.
    ///
    /// # Errors
    /// When the frame is not a message of this protocol.
    pub async fn decode_blocking(&self, frame: Bytes) -> Result<In, SessionError>
    where
        In: Send + 'static,
    {
        let server = self.server.clone();
        let decoded = tokio::task::spawn_blocking(move || decode(&server, &frame)).await;
        decoded.map_err(|error| SessionError::message(&self.server, error.to_string()))?
    }
}

fn decode<In: DeserializeOwned>(server: &str, frame: &[u8]) -> Result<In, SessionError> {
    rmp_serde::from_slice(frame).map_err(|error| SessionError::message(server, error.to_string()))
}
