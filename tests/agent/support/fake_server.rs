//! A fake server for one agent: its session, its reports and its downloads.

use super::*;

/// A fake server that sends the desired state of one target.
#[derive(Clone)]
pub struct FakeServer {
    pub address: SocketAddr,
    state: Arc<ServerState>,
}

struct ServerState {
    desired: watch::Sender<Option<DesiredTarget>>,
    content: Mutex<BTreeMap<Digest, Packed>>,
    reports: watch::Sender<BTreeMap<String, Report>>,
    history: Mutex<Vec<Report>>,
    hellos: Mutex<Vec<(Instant, AgentHello)>>,
    /// Messages to send instead of a welcome. Each is sent once.
    answers: Mutex<Vec<ServerToAgent>>,
    newest: Mutex<NewestReport>,
    /// Ends all sessions when it changes.
    sessions: watch::Sender<u64>,
    sent_desired: AtomicU64,
    /// Whether gateways apply routes at once. While this is false, nothing is routed.
    routes: watch::Sender<bool>,
    blobs: Mutex<BTreeMap<Digest, Vec<u8>>>,
    sent_bytes: AtomicU64,
    stop: tokio_util::sync::CancellationToken,
    at: watch::Sender<u64>,
}

/// Identifies the newest report that the server has applied.
#[derive(Default)]
struct NewestReport {
    agent: String,
    incarnation: u64,
    sequence: u64,
}

impl FakeServer {
    pub async fn start() -> Self {
        Self::start_at("127.0.0.1:0".parse().unwrap(), None).await
    }

    /// Restarts the server after `stop`, with no report in its state.
    pub async fn again(&self) -> Self {
        Self::start_at(self.address, Some(&self.state)).await
    }

    async fn start_at(address: SocketAddr, before: Option<&ServerState>) -> Self {
        let listener = tokio::net::TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(ServerState {
            desired: watch::Sender::new(before.and_then(|before| before.desired.borrow().clone())),
            content: Mutex::new(
                before.map(|before| before.content.lock().unwrap().clone()).unwrap_or_default(),
            ),
            reports: watch::Sender::new(BTreeMap::new()),
            history: Mutex::default(),
            hellos: Mutex::default(),
            answers: Mutex::default(),
            sessions: watch::Sender::new(0),
            sent_desired: AtomicU64::new(0),
            newest: Mutex::default(),
            routes: watch::Sender::new(before.is_none_or(|before| *before.routes.borrow())),
            blobs: Mutex::default(),
            sent_bytes: AtomicU64::new(0),
            stop: tokio_util::sync::CancellationToken::new(),
            at: watch::Sender::new(before.map_or(0, |before| *before.at.borrow())),
        });

        let server = Self { address, state };
        let accepting = server.clone();
        tokio::spawn(async move {
            loop {
                let accepted = tokio::select! {
                    () = accepting.state.stop.cancelled() => return,
                    accepted = listener.accept() => accepted,
                };
                let Ok((stream, _)) = accepted else { continue };
                let server = accepting.clone();
                let service = service_fn(move |request| server.clone().answer(request));
                let stop = accepting.state.stop.clone();
                tokio::spawn(async move {
                    let connection = http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service)
                        .with_upgrades();
                    tokio::select! {
                        () = stop.cancelled() => {}
                        _ = connection => {}
                    }
                });
            }
        });
        server
    }

    /// Stops the server as if its machine were switched off.
    pub fn stop(&self) {
        self.state.stop.cancel();
    }

    async fn answer(
        self,
        mut request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let path = request.uri().path().to_owned();
        let status = |status| Response::builder().status(status).body(Full::default()).unwrap();
        if request.headers().get(header::AUTHORIZATION).is_none_or(|token| token != "Bearer secret")
        {
            return Ok(status(StatusCode::UNAUTHORIZED));
        }
        if path == "/v1/agents/session" {
            let key = derive_accept_key(request.headers()[header::SEC_WEBSOCKET_KEY].as_bytes());
            let upgrade = hyper::upgrade::on(&mut request);
            let server = self.clone();
            tokio::spawn(async move {
                let Ok(upgraded) = upgrade.await else { return };
                let socket =
                    WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, None)
                        .await;
                server.session(socket).await;
            });
            let response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
            let response =
                response.header(header::CONNECTION, "upgrade").header(header::UPGRADE, "websocket");
            return Ok(response
                .header(header::SEC_WEBSOCKET_ACCEPT, key)
                .body(Full::default())
                .unwrap());
        }

        if path == "/v1/blobs" {
            let bytes = request.into_body().collect().await.unwrap().to_bytes();
            self.state.blobs.lock().unwrap().insert(Digest::of(&bytes), bytes.to_vec());
            return Ok(status(StatusCode::CREATED));
        }

        let Some((digest, what)) =
            path.strip_prefix("/v1/artifacts/").and_then(|rest| rest.split_once('/'))
        else {
            return Ok(status(StatusCode::NOT_FOUND));
        };
        let Some(packed) =
            self.state.content.lock().unwrap().get(&digest.parse().unwrap()).cloned()
        else {
            return Ok(status(StatusCode::NOT_FOUND));
        };
        if what == "manifest" {
            return Ok(Response::new(Full::from(packed.manifest.to_bytes())));
        }

        let range =
            request.headers()[header::RANGE].to_str().unwrap().strip_prefix("bytes=").unwrap();
        let (from, to) = range.split_once('-').unwrap();
        let from: usize = from.parse().unwrap();
        let to: usize = to.parse().unwrap();
        let bytes = packed.archive[from..=to].to_vec();
        self.state.sent_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);

        let content_range = format!("bytes {from}-{to}/{}", packed.archive.len());
        let response = Response::builder()
            .status(StatusCode::PARTIAL_CONTENT)
            .header(header::CONTENT_RANGE, content_range);
        Ok(response.body(Full::from(bytes)).unwrap())
    }

    async fn session<S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin>(
        self,
        mut socket: WebSocketStream<S>,
    ) {
        let Some(AgentToServer::Hello(hello)) = receive(&mut socket).await else { return };
        assert_eq!(hello.version, PROTOCOL_VERSION);
        self.state.hellos.lock().unwrap().push((Instant::now(), hello.clone()));
        let answer = self.state.answers.lock().unwrap().pop();
        if let Some(answer) = answer {
            // The agent may be gone already.
            say(&mut socket, &answer).await;
            return;
        }

        let mut known = ReportsHash::default();
        for report in self.state.reports.borrow().values() {
            known.add(report);
        }
        if !say(&mut socket, &ServerToAgent::Welcome { reports_known: known == hello.reports_hash })
            .await
        {
            return;
        }
        if !say(&mut socket, &ServerToAgent::Distribution(Default::default())).await {
            return;
        }

        let mut desired = self.state.desired.subscribe();
        if desired
            .borrow()
            .as_ref()
            .is_some_and(|desired| Some(desired.hash()) != hello.desired_hash)
        {
            desired.mark_changed();
        }

        let mut routes = self.state.routes.subscribe();
        let mut sessions = self.state.sessions.subscribe();
        let mut acknowledged = 0;
        loop {
            tokio::select! {
                () = self.state.stop.cancelled() => return,
                _ = sessions.changed() => return,
                changed = desired.changed() => {
                    changed.unwrap();
                    let Some(desired) = desired.borrow_and_update().clone() else { continue };
                    self.state.sent_desired.fetch_add(1, Ordering::Relaxed);
                    if !say(&mut socket, &ServerToAgent::Desired(desired)).await { return }
                }
                changed = routes.changed() => {
                    changed.unwrap();
                    let is_routed = *routes.borrow_and_update() && acknowledged > 0;
                    if is_routed && !say(&mut socket, &ServerToAgent::Routed { sequence: acknowledged }).await { return }
                }
                message = receive(&mut socket) => match message {
                    None => return,
                    Some(AgentToServer::Hello(_)) => panic!("a second hello"),
                    Some(AgentToServer::Heartbeat | AgentToServer::Fetched(_) | AgentToServer::Usage(_)) => {}
                    Some(AgentToServer::OutputDropped(_) | AgentToServer::InventoryPart(_)) => {}
                    Some(AgentToServer::DiskFull(_) | AgentToServer::Processes { .. } | AgentToServer::Inventory(_)) => {}
                    Some(AgentToServer::Report { sequence, reports }) => {
                        self.apply(&hello, sequence, reports);
                        acknowledged = sequence;
                        if !say(&mut socket, &ServerToAgent::Acknowledged { sequence }).await { return }
                        let is_routed = *routes.borrow_and_update();
                        if is_routed && !say(&mut socket, &ServerToAgent::Routed { sequence }).await { return }
                    }
                }
            }
        }
    }

    /// Stores the reports unless newer ones have arrived, as the replicated state of real servers
    /// does.
    fn apply(&self, hello: &AgentHello, sequence: u64, reports: Vec<Report>) {
        let mut newest = self.state.newest.lock().unwrap();
        let agent = hello.agent.0.clone();
        let incarnation = hello.incarnation;
        if newest.agent == agent && (newest.incarnation, newest.sequence) >= (incarnation, sequence)
        {
            return;
        }
        *newest = NewestReport { agent, incarnation, sequence };
        self.state.history.lock().unwrap().extend(reports.clone());
        self.state.reports.send_modify(|all| {
            all.extend(reports.into_iter().map(|report| (name_of(&report), report)))
        });
    }

    /// Sets whether connected gateways apply routes from now on.
    pub fn route(&self, is_routed: bool) {
        self.state.routes.send_replace(is_routed);
    }

    /// Answers the next hello of an agent with `answer` instead of a welcome.
    pub fn answer_once(&self, answer: ServerToAgent) {
        self.state.answers.lock().unwrap().push(answer);
    }

    /// Ends all sessions, as a brief network failure would.
    pub fn drop_sessions(&self) {
        self.state.sessions.send_modify(|count| *count += 1);
    }

    /// The number of desired states that the server has sent.
    pub fn sent_desired(&self) -> u64 {
        self.state.sent_desired.load(Ordering::Relaxed)
    }

    pub fn hellos(&self) -> Vec<AgentHello> {
        self.state.hellos.lock().unwrap().iter().map(|(_, hello)| hello.clone()).collect()
    }

    /// The arrival time of each hello, taken before the server answered.
    pub fn hello_times(&self) -> Vec<Instant> {
        self.state.hellos.lock().unwrap().iter().map(|(at, _)| *at).collect()
    }

    /// Makes `releases` the desired state of `target`.
    pub fn want(&self, target: &str, releases: &[DesiredRelease]) {
        self.state.at.send_modify(|at| *at += 1);
        self.want_at(target, releases, *self.state.at.borrow());
    }

    pub fn want_at(&self, target: &str, releases: &[DesiredRelease], index: u64) {
        let deployments =
            releases.iter().map(|release| (release.deployment_id(), release.clone())).collect();
        let state_version = StateVersion { cluster: 1, index };
        let target = target.parse().unwrap();
        let assigned_by = Default::default();
        self.state.desired.send_replace(Some(DesiredTarget {
            kept: Default::default(),
            state_version,
            target,
            deployments,
            assigned_by,
        }));
    }

    /// Makes `release` the only desired release of `target`, assigned by the step `by`.
    pub fn assign_by(&self, target: &str, release: &DesiredRelease, by: AssignedBy) {
        self.state.at.send_modify(|at| *at += 1);

        self.state.desired.send_replace(Some(DesiredTarget {
            kept: Default::default(),
            state_version: StateVersion { cluster: 1, index: *self.state.at.borrow() },
            target: target.parse().unwrap(),
            deployments: [(release.deployment_id(), release.clone())].into_iter().collect(),
            assigned_by: [(release.deployment_id(), by)].into_iter().collect(),
        }));
    }

    pub fn keep(&self, packed: &Packed) {
        self.state.content.lock().unwrap().insert(packed.manifest.digest, packed.clone());
    }

    pub fn sent_bytes(&self) -> u64 {
        self.state.sent_bytes.load(Ordering::Relaxed)
    }

    pub fn blob(&self, digest: &Digest) -> Option<Vec<u8>> {
        self.state.blobs.lock().unwrap().get(digest).cloned()
    }

    /// The number of distinct blobs that the server has received.
    pub fn blobs(&self) -> usize {
        self.state.blobs.lock().unwrap().len()
    }

    /// The state version that the agent was following at each hello.
    pub fn followed(&self) -> Vec<StateVersion> {
        self.hellos().iter().map(|hello| hello.following).collect()
    }

    /// Every report about `pipeline` that has arrived so far.
    pub fn history(&self, pipeline: &str) -> Vec<Report> {
        self.state
            .history
            .lock()
            .unwrap()
            .iter()
            .filter(|report| name_of(report) == pipeline)
            .cloned()
            .collect()
    }

    /// Waits until the latest report of `pipeline` satisfies `is_so`.
    pub async fn until(
        &self,
        pipeline: &str,
        what: &str,
        is_so: impl Fn(&Report) -> bool,
    ) -> Report {
        let mut reports = self.state.reports.subscribe();
        let waited = tokio::time::timeout(
            WAIT_MAX,
            reports.wait_for(|all| all.get(pipeline).is_some_and(&is_so)),
        )
        .await;
        match waited {
            Ok(all) => all.unwrap()[pipeline].clone(),
            Err(_) => panic!(
                "{pipeline} is not {what}; the last reports: {:#?}",
                self.history(pipeline).iter().rev().take(3).collect::<Vec<_>>()
            ),
        }
    }

    /// Waits until `pipeline` is healthy with release `number` and nothing else runs.
    pub async fn until_healthy(&self, pipeline: &str, number: u64) -> Report {
        self.until(pipeline, &format!("healthy with release {number}"), |report| {
            let is_whole =
                report.instances.iter().all(|instance| instance.state == InstanceState::Serving);
            report.release.as_ref().is_some_and(|release| release.number == number)
                && report.progress == Progress::Healthy
                && report.instances.iter().all(|instance| instance.release.number == number)
                && is_whole
        })
        .await
    }

    pub async fn until_progress(&self, pipeline: &str, progress: Progress) -> Report {
        self.until(pipeline, progress.name(), |report| report.progress == progress).await
    }
}

async fn receive<S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin>(
    socket: &mut WebSocketStream<S>,
) -> Option<AgentToServer> {
    loop {
        if let Message::Binary(bytes) = socket.next().await?.ok()? {
            return Some(rmp_serde::from_slice(&bytes).unwrap());
        }
    }
}

/// Sends `message`, and returns whether the agent is still connected.
async fn say<S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin>(
    socket: &mut WebSocketStream<S>,
    message: &ServerToAgent,
) -> bool {
    socket.send(Message::binary(rmp_serde::to_vec_named(message).unwrap())).await.is_ok()
}
