//! Runs many simulated agents against one cluster: their names and locations, and how they connect
//! and reconnect.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use swell_api::access::token::NewToken;
use swell_records::{
    fleet::{PeerInfo, PortRange, TargetInfo},
    identity::Applicant,
};
use swell_security::{JoinToken, MachineKey};
use swell_session::{Credential, JoinError, ReconnectDelay, SessionError};
use swell_values::{
    digest::Digest,
    ids::{AgentId, IdError, TargetName},
    principal::Role,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{
    Error,
    api::Api,
    connect,
    counters::Counters,
    session::{self, End, Shared},
    target::SimulatedTarget,
};

/// The number of concurrent connections that create tokens, so that many tokens share one sync of
/// the log.
const ENROLLING_AT_ONCE: usize = 32;
const JOINING_AT_ONCE: usize = 8;

/// Which agents are simulated.
#[derive(Clone)]
pub struct FleetOptions {
    /// The servers' addresses. Each agent tries them in its own random order.
    pub servers: Vec<SocketAddr>,
    /// The credential of each agent: see [`FleetOptions::enrolled`] and [`FleetOptions::joined`].
    pub credentials: Arc<BTreeMap<TargetName, Credential>>,
    /// Number of agents.
    pub agents: u32,
    /// The number of the first agent. Several generators share a fleet by starting at different
    /// numbers.
    pub first: u32,
    /// Each agent's name is this prefix followed by its number.
    pub name_prefix: String,
    /// The labels of every agent.
    pub labels: BTreeMap<String, String>,
    /// The region of every agent.
    pub region: String,
    /// The number of zones in that region over which the agents are spread.
    pub zones: u32,
    /// The address of agent number 0. The following agents get consecutive addresses.
    pub first_address: Ipv4Addr,
    /// Time over which the first sessions are opened.
    pub ramp: Duration,
    /// The seed for all random choices.
    pub seed: u64,
}

impl FleetOptions {
    /// Default options for this many `agents`. They are spread over three zones, have addresses
    /// where nothing listens, and connect at a rate of 1,000 per second.
    pub fn new(server: SocketAddr, agents: u32) -> Self {
        Self {
            servers: vec![server],
            credentials: Arc::default(),
            agents,
            first: 0,
            name_prefix: "sim-".to_owned(),
            labels: BTreeMap::new(),
            region: "simulated".to_owned(),
            zones: 3,
            first_address: Ipv4Addr::new(10, 0, 0, 1),
            ramp: Duration::from_millis(u64::from(agents)),
            seed: 1,
        }
    }

    /// Creates a token for each agent, bound to its name, place, labels and address. `admin` has an
    /// administrator's token.
    ///
    /// # Errors
    /// When the server cannot be reached or refuses.
    pub async fn enrolled(self, admin: &Api) -> Result<Self, Error> {
        let created =
            try_join_all((0..ENROLLING_AT_ONCE).map(|share| self.enroll(admin, share))).await?;
        Ok(Self { credentials: Arc::new(created.into_iter().flatten().collect()), ..self })
    }

    /// Lets each agent join with `token` and its own key, for sessions over TLS. The agents get
    /// loopback addresses, because a joined machine may only claim its own address, and their
    /// connections come from loopback.
    ///
    /// # Errors
    /// When no server can be reached, or the token has too few uses.
    pub async fn joined(mut self, token: &JoinToken) -> Result<Self, Error> {
        self.first_address = Ipv4Addr::new(127, 1, 0, 1);
        let joins = stream::iter(self.first..self.first.saturating_add(self.agents))
            .map(|number| self.join(token, number));
        let credentials = joins.buffer_unordered(JOINING_AT_ONCE).try_collect().await?;
        Ok(Self { credentials: Arc::new(credentials), ..self })
    }

    async fn join(
        &self,
        token: &JoinToken,
        number: u32,
    ) -> Result<(TargetName, Credential), Error> {
        let target = self.target(number).map_err(|error| Error::Request(error.to_string()))?;
        let TargetInfo { name, region, zone, labels, address, .. } = target.hello().info;
        let applicant = Applicant::Agent {
            name: name.to_string(),
            region: Some(region),
            zone: Some(zone),
            labels,
            address: Some(address),
        };
        let key = MachineKey::in_memory().map_err(JoinError::from)?;
        Ok((name, Credential::Key(swell_session::join(key, token, applicant).await?)))
    }

    async fn enroll(
        &self,
        admin: &Api,
        share: usize,
    ) -> Result<Vec<(TargetName, Credential)>, Error> {
        let mut connection = admin.connect().await?;
        let mut tokens = Vec::new();
        for number in (self.first..self.first.saturating_add(self.agents))
            .skip(share)
            .step_by(ENROLLING_AT_ONCE)
        {
            let info = self
                .target(number)
                .map_err(|error| Error::Request(error.to_string()))?
                .hello()
                .info;
            let request = NewToken {
                region: Some(info.region),
                zone: Some(info.zone),
                labels: info.labels,
                addresses: vec![info.address.to_string()],
                ..NewToken::new(info.name.as_str(), Role::Agent)
            };
            tokens.push((info.name, Credential::Token(connection.create_token(&request).await?)));
        }
        Ok(tokens)
    }

    fn target(&self, number: u32) -> Result<SimulatedTarget, IdError> {
        let name: TargetName = format!("{}{number:05}", self.name_prefix).parse()?;
        let info = TargetInfo {
            // With peer information, the servers compute and send plans as they do for real agents.
            peer: Some(PeerInfo { key: Digest::of(name.as_str().as_bytes()), port: Some(7402) }),
            name,
            region: self.region.clone(),
            zone: format!("zone-{}", number % self.zones.max(1)),
            labels: self.labels.clone(),
            address: IpAddr::V4(Ipv4Addr::from_bits(
                self.first_address.to_bits().wrapping_add(number),
            )),
            ports: PortRange::default(),
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        };

        let mut random = fastrand::Rng::with_seed(
            self.seed ^ u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15),
        );
        let agent = AgentId(format!("{:032x}", random.u128(..)));
        Ok(SimulatedTarget::new(info, agent, random.u64(..)))
    }
}

/// Running agents. On drop they vanish, as if their machines had lost power.
pub struct Fleet {
    shared: Arc<Shared>,
    stop: CancellationToken,
    agents: JoinSet<SimulatedTarget>,
    options: FleetOptions,
}

/// Agents without a session, which remember what they run.
pub struct StoppedFleet {
    targets: Vec<SimulatedTarget>,
    options: FleetOptions,
    /// The moment at which the targets' clock was zero.
    started: Instant,
}

impl Fleet {
    /// Creates new agents and starts connecting them.
    ///
    /// # Errors
    /// When this process may not open that many connections.
    pub fn start(options: FleetOptions) -> Result<Self, Error> {
        let numbers = options.first..options.first.saturating_add(options.agents);
        let targets = numbers.map(|number| options.target(number)).collect::<Result<Vec<_>, _>>();
        let targets = targets.map_err(|error| Error::Request(error.to_string()))?;
        StoppedFleet { targets, options, started: Instant::now() }.start()
    }

    /// The measurements of all agents.
    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// Waits until every agent has a session.
    ///
    /// # Errors
    /// [`Error::TimedOut`] after `limit`.
    pub async fn connected(&self, limit: Duration) -> Result<(), Error> {
        let all = u64::from(self.options.agents);
        self.counters()
            .wait(&format!("connecting {all} agents"), limit, |totals, _| totals.connected == all)
            .await
    }

    /// Ends all sessions; the agents remember what they run.
    pub async fn stop(mut self) -> StoppedFleet {
        self.stop.cancel();
        let mut targets = Vec::with_capacity(self.options.agents as usize);
        while let Some(ended) = self.agents.join_next().await {
            match ended {
                Ok(target) => targets.push(target),
                Err(error) => tracing::error!(%error, "simulated agent failed"),
            }
        }
        StoppedFleet { targets, options: self.options, started: self.shared.started }
    }
}

impl StoppedFleet {
    /// Connects or reconnects the agents, with counters that begin at zero.
    ///
    /// # Errors
    /// When this process may not open that many connections.
    pub fn start(self) -> Result<Fleet, Error> {
        let Self { targets, options, started } = self;
        connect::allow(options.agents)?;
        let shared = Arc::new(Shared {
            servers: options.servers.clone(),
            credentials: Arc::clone(&options.credentials),
            counters: Counters::default(),
            started,
        });

        let stop = CancellationToken::new();
        let mut agents = JoinSet::new();
        for (number, target) in (0..).zip(targets) {
            let wait = options.ramp.mul_f64(f64::from(number) / f64::from(options.agents.max(1)));
            let random = fastrand::Rng::with_seed(options.seed.wrapping_add(u64::from(number)));
            agents.spawn(keep(Arc::clone(&shared), number, target, random, wait, stop.clone()));
        }
        Ok(Fleet { shared, stop, agents, options })
    }
}

/// Keeps an agent connected until `stop`, with the same backoff as a real agent.
async fn keep(
    shared: Arc<Shared>,
    number: u32,
    mut target: SimulatedTarget,
    mut random: fastrand::Rng,
    mut wait: Duration,
    stop: CancellationToken,
) -> SimulatedTarget {
    let mut lost_at = Instant::now() + wait;
    let mut servers = shared.servers.clone();
    loop {
        random.shuffle(&mut servers);
        tokio::select! {
            () = stop.cancelled() => return target,
            () = sleep(wait) => {}
        }

        let mut welcomed = false;
        let ended = tokio::select! {
            () = stop.cancelled() => return target,
            // The session's future is boxed, so that an agent that waits to reconnect uses little
            // memory.
            ended = Box::pin(session::run(&shared, &servers, number, &mut target, &mut welcomed)) => ended,
        };
        if welcomed {
            lost_at = Instant::now();
        }

        wait = ReconnectDelay::AGENT.after_loss(lost_at.elapsed(), random.f64());
        match ended {
            Ok(End::Busy(retry_after))
            | Err(Error::Session(SessionError::Busy { retry_after, .. })) => {
                shared.counters.count(&shared.counters.busy);
                wait = ReconnectDelay::AGENT.after_busy(retry_after, random.f64());
            }
            Ok(End::Refused(refusal)) => {
                shared.counters.count(&shared.counters.refused);
                tracing::warn!(number, ?refusal, "simulated agent was refused");
                stop.cancelled().await;
                return target;
            }
            Err(error) => {
                shared.counters.count(&shared.counters.failures);
                tracing::debug!(number, %error, "session lost");
            }
        }
    }
}
