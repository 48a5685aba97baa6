//! Makes the requests of HTTP and Prometheus gates. Each gate has its own task, so that a slow
//! response delays no other step of the rollout.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::reconcile::leader_context::LeaderContext;
use swell_analysis::Weight;
use swell_records::{
    gate::Gate,
    release::{Release, release_key},
    rollout::{QueryError, Rollout, RolloutHead},
    tables::{ReadTables as _, TablesError},
};
use swell_rules::{
    instances,
    rollout::checks::{
        GateReading, HTTP_REQUESTS_PER_SECOND, HttpReading, QueryReading, comparison_times,
        query_interval,
    },
};
use swell_values::{service::ServiceKey, units::Millis};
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
        let duration = head.step_duration();

        for (place, gate) in (0..)
            .zip(release.file.deploy_to(&head.environment).gates)
            .filter(|(place, _)| places.contains(place))
        {
            let client = Arc::clone(&context.gates);
            let (latest, reading) = watch::channel(None);
            let query = gate.query(&head.release, &head.environment);
            let task = match (&gate.http, release.file.service_of(&gate), head.stable.as_ref()) {
                (Some(path), Some(service), _) => {
                    let key = ServiceKey {
                        pipeline: head.pipeline.clone(),
                        environment: head.environment.clone(),
                        service: service.clone(),
                    };
                    let host = release.file.service[service].health.host_of(&key);
                    tokio::spawn(check(
                        client,
                        instances::checked(&view, &rollout, &release, service)?,
                        host,
                        path.clone(),
                        latest,
                    ))
                }
                (_, _, Some(old)) if gate.compare.is_some() => {
                    // If the new release has all traffic, compare it with the old release's values
                    // from before the switch.
                    let is_idle =
                        rollout.present_step().is_some_and(|step| step.weight == Weight::ALL);
                    let times = comparison_times(&gate, duration);
                    let old_times = times
                        .iter()
                        .map(|ago| Millis(ago.0 + if is_idle { duration.0 } else { 0 }))
                        .collect();
                    let new = SeriesQuery { query, times };
                    let old =
                        SeriesQuery { query: gate.query(old, &head.environment), times: old_times };
                    tokio::spawn(compare(
                        client,
                        new,
                        old,
                        Millis(duration.0.saturating_sub(elapsed.0)),
                        latest,
                    ))
                }
                _ => tokio::spawn(poll(client, gate, query, query_interval(duration), latest)),
            };
            tasks.0.insert(place, (reading, AbortOnDropHandle::new(task)));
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
