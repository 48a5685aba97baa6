//! Makes the requests of HTTP and Prometheus gates. Each gate has its own task, so that a slow
//! response delays no other step of the rollout.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::reconcile::leader_context::LeaderContext;
use swell_analysis::Weight;
use swell_pipeline_file::GateCheck;
use swell_records::{
    gate::Gate,
    release::{Release, release_key},
    rollout::Deployment,
    rollout::{QueryError, Rollout, RolloutHead},
    tables::{ReadTables as _, TablesError},
};
use swell_rules::{
    network::instance_addresses,
    rollout::checks::{
        GateReading, HTTP_REQUESTS_PER_SECOND, HttpReading, QueryReading, comparison_times,
        query_interval,
    },
};
use swell_values::{ids::DeploymentId, service::ServiceKey, units::Millis};
use swell_wire::interfaces::GateClient;

/// Delay before a comparison is tried again.
const COMPARE_EVERY: Duration = Duration::from_secs(5);

/// The channel on which a task publishes its latest reading.
type Latest = watch::Sender<Option<GateReading>>;

/// The tasks of one step, by the index of their gate in the pipeline file.
#[derive(Default)]
pub(super) struct GateTasks(
    BTreeMap<u8, (watch::Receiver<Option<GateReading>>, AbortOnDropHandle<()>)>,
);

impl GateTasks {
    /// Starts a task for each pending gate of the pipeline file. The step has been watched for
    /// `elapsed`.
    pub fn start(
        context: &LeaderContext,
        head: &RolloutHead,
        elapsed: Millis,
    ) -> Result<Self, TablesError> {
        let view = context.node.view();
        let mut tasks = Self::default();
        let places: Vec<u8> = head.pending.iter().filter_map(|gate| gate.place()).collect();
        let release: Option<Release> =
            if places.is_empty() { None } else { view.get(&release_key(&head.release))? };
        let Some(release) = release else { return Ok(tasks) };
        let rollout = Rollout::with_head(&view, head.clone())?;

        for (place, gate) in (0..)
            .zip(release.file.deploy_to(&head.environment).gates)
            .filter(|(place, _)| places.contains(place))
        {
            let (latest, reading) = watch::channel(None);
            let provider = Provider { context, rollout: &rollout, gate: &gate, latest };
            let measuring = match gate.check() {
                GateCheck::Http { path, .. } => provider.http(&release, path)?,
                GateCheck::Bound { .. } => provider.bound(),
                GateCheck::Comparison(_) => provider.comparison(elapsed),
                // An agent runs the command as a task.
                GateCheck::Command(_) => continue,
            };
            tasks.0.insert(place, (reading, AbortOnDropHandle::new(tokio::spawn(measuring))));
        }
        Ok(tasks)
    }

    /// Ends the tasks of gates that are not `pending` any more.
    pub fn retain(&mut self, pending: &[Gate]) {
        self.0.retain(|place, _| pending.iter().any(|gate| gate.place() == Some(*place)));
    }

    /// The latest reading of each gate that has one.
    pub fn readings(&self) -> BTreeMap<u8, GateReading> {
        self.0
            .iter()
            .filter_map(|(place, (reading, _))| Some((*place, reading.borrow().clone()?)))
            .collect()
    }
}

/// Measures one gate and publishes its readings, until it is dropped.
type Measuring = BoxFuture<'static, ()>;

/// Sets up the measuring of one gate. Each kind of gate has one method.
struct Provider<'a> {
    context: &'a LeaderContext,
    rollout: &'a Rollout,
    gate: &'a swell_pipeline_file::Gate,
    latest: Latest,
}

impl Provider<'_> {
    fn http(self, release: &Release, path: &str) -> Result<Measuring, TablesError> {
        let Some(service) = release.file.service_of(self.gate) else {
            return Ok(self.constant(GateReading::Http(HttpReading::default())));
        };
        let key = ServiceKey {
            pipeline: self.rollout.pipeline.clone(),
            environment: self.rollout.environment.clone(),
            service: service.clone(),
        };
        let id = DeploymentId::new(&key.pipeline, &key.environment);
        let addresses = Deployment::load(&self.context.node.view(), &id)?.addresses;
        let mut settings = release.file.service[service].clone();
        settings.env = release.file.env_of(service, &key.environment);
        addresses.fill(&id, &release.file, service, &mut settings);
        let host = settings.health.host_of(&key);
        let instances = instance_addresses::addresses_to_check(
            &self.context.node.view(),
            self.rollout,
            release,
            service,
        )?;
        Ok(Box::pin(check(self.client(), instances, host, path.to_owned(), self.latest)))
    }

    fn bound(self) -> Measuring {
        let query = self.gate.query(&self.rollout.release, &self.rollout.environment);
        let interval = query_interval(self.rollout.step_duration());
        Box::pin(poll(self.client(), self.gate.clone(), query, interval, self.latest))
    }

    fn comparison(self, elapsed: Millis) -> Measuring {
        let Self { rollout, gate, .. } = self;
        let Some(stable) = &rollout.stable else {
            return self.constant(GateReading::Series(Err(QueryError::NoData)));
        };
        let duration = rollout.step_duration();
        let times = comparison_times(gate, duration);

        // If the new release has all traffic, compare it with the old release's values from before
        // the switch.
        let is_idle = rollout.present_step().is_some_and(|step| step.weight == Weight::ALL);
        let offset = if is_idle { duration.0 } else { 0 };
        let old = SeriesQuery {
            query: gate.query(stable, &rollout.environment),
            times: times.iter().map(|ago| Millis(ago.0 + offset)).collect(),
        };

        let new = SeriesQuery { query: gate.query(&rollout.release, &rollout.environment), times };
        let left = Millis(duration.0.saturating_sub(elapsed.0));
        Box::pin(compare(self.client(), new, old, left, self.latest))
    }

    /// For a gate that has nothing to measure.
    fn constant(self, reading: GateReading) -> Measuring {
        self.latest.send_replace(Some(reading));
        Box::pin(std::future::ready(()))
    }

    fn client(&self) -> Arc<dyn GateClient> {
        Arc::clone(&self.context.gates)
    }
}

/// Requests `path` from `instances` in rotation, in one round per second. A round starts only after
/// the previous one has all its responses.
async fn check(
    client: Arc<dyn GateClient>,
    instances: Vec<SocketAddr>,
    host: String,
    path: String,
    latest: Latest,
) {
    let mut reading = HttpReading::default();
    let mut turn = 0;
    loop {
        let chosen = (turn..turn + HTTP_REQUESTS_PER_SECOND as usize)
            .filter_map(|turn| turn.checked_rem(instances.len()));
        let requests: Vec<_> =
            chosen.map(|place| client.check(instances[place], &host, &path)).collect();
        let next_second = sleep(Duration::from_secs(1));
        for result in join_all(requests).await {
            reading.record(result);
        }
        latest.send_replace(Some(GateReading::Http(reading.clone())));
        turn += HTTP_REQUESTS_PER_SECOND as usize;
        next_second.await;
    }
}

async fn poll(
    client: Arc<dyn GateClient>,
    gate: swell_pipeline_file::Gate,
    query: String,
    interval: Millis,
    latest: Latest,
) {
    let mut reading = QueryReading::default();
    loop {
        reading.record(&gate, client.query(&query, Millis(0)).await);
        latest.send_replace(Some(GateReading::Query(reading.clone())));
        sleep(interval.as_duration()).await;
    }
}

/// A query, and the offsets before now at which it is evaluated.
struct SeriesQuery {
    query: String,
    times: Vec<Millis>,
}

/// Waits for the remaining bake time `left`, and then reads the series of the new and the old
/// release.
async fn compare(
    client: Arc<dyn GateClient>,
    new: SeriesQuery,
    old: SeriesQuery,
    left: Millis,
    latest: Latest,
) {
    sleep(left.as_duration()).await;
    loop {
        let (new, old) = tokio::join!(
            series(&*client, &new.query, &new.times),
            series(&*client, &old.query, &old.times)
        );
        latest.send_replace(Some(GateReading::Series(new.and_then(|new| Ok((new, old?))))));
        sleep(COMPARE_EVERY).await;
    }
}

/// Returns the values of `query` at each offset in `times` before now, skipping those without data.
async fn series(
    client: &dyn GateClient,
    query: &str,
    times: &[Millis],
) -> Result<Vec<f64>, QueryError> {
    let queries: Vec<_> = times.iter().map(|ago| client.query(query, *ago)).collect();
    join_all(queries)
        .await
        .into_iter()
        .filter(|answer| *answer != Err(QueryError::NoData))
        .collect()
}
