//! Measures each stage from `git push` of one changed line of the Django example until a user gets
//! that line. The build's cache is warm. Needs root, and an index for pip.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::Request;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::{
    Setup,
    dev::Dev,
    goal::Goal,
    instance::output,
    report::Report,
    repository::{Repository, now, time},
};

const ROUNDS: usize = 3;
const WAIT_MAX: Duration = Duration::from_secs(300);
const ASK_EVERY: Duration = Duration::from_millis(10);

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/django/.");

/// The default of `health.min_healthy`, for a release that starts beside the old one.
const MIN_HEALTHY_MS: f64 = 1000.0;

/// A rollout's bakes follow the traffic of the minute before it.
const TRAFFIC_SETTLES_IN: Duration = Duration::from_secs(70);
const VISITOR_EVERY: Duration = Duration::from_secs(3);

/// Lets gunicorn note when it started, and when it had loaded the application.
const NOTE_TIMES: &str = "import os, time
os.environ['STARTED'] = str(time.time() * 1000)
def post_worker_init(worker):
    os.environ['LOADED'] = str(time.time() * 1000)
";

const PAGE: &str = "from os import environ
from django.http import JsonResponse
from django.urls import path
def home(request):
    times = {name: float(environ[name]) for name in ['STARTED', 'LOADED']}
    return JsonResponse({'version': VERSION, **times})
urlpatterns = [path('', home)]
";

/// Who decides how long a stage takes.
#[derive(Clone, Copy, PartialEq)]
enum Owner {
    Groundswell,
    Project,
}

struct Stage {
    name: &'static str,
    owner: Owner,
    ms: f64,
}

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[]);
    let cluster = Dev::start(setup, 1).await?;
    let measured = measure(setup, &cluster).await;
    cluster.process.stop().await?;
    print(&report, &measured?)
}

struct Measured {
    rounds: Vec<Vec<Stage>>,
    /// Milliseconds until all users have the line, with the default bakes.
    without_visitors: f64,
    with_visitors: f64,
}

async fn measure(setup: &Setup, cluster: &Dev) -> Result<Measured> {
    let mut repository = Repository::create(cluster).await?;
    output(Command::new("cp").args(["-r", EXAMPLE]).arg(&repository.path))?;
    let file = fs::read_to_string(repository.path.join("swell.toml"))?;
    // The bakes come after the first user.
    repository.write("swell.toml", &format!("{file}bake = '0s'\n"))?;
    repository.write("gunicorn.conf.py", NOTE_TIMES)?;
    push_version(&mut repository, 0).await?;

    let mut rounds = Vec::new();
    for version in 1..=setup.rounds(ROUNDS) {
        rounds.push(push_version(&mut repository, version).await?);
    }

    repository.write("swell.toml", &file)?;
    let without_visitors = until_deployed(&mut repository, rounds.len() + 1).await?;
    let with_visitors = tokio::select! {
        ms = until_deployed(&mut repository, rounds.len() + 2) => ms?,
        Err(error) = keep_visiting(cluster) => return Err(error),
    };
    Ok(Measured { rounds, without_visitors, with_visitors })
}

async fn until_deployed(repository: &mut Repository<'_>, version: usize) -> Result<f64> {
    sleep(TRAFFIC_SETTLES_IN).await;
    repository.write("shop/urls.py", &format!("VERSION = {version}\n{PAGE}"))?;
    let pushed = repository.push().await?;
    repository.built().await?;
    repository.deployed().await?;
    Ok(now()? - pushed)
}

async fn keep_visiting(cluster: &Dev) -> Result<()> {
    loop {
        page(cluster).await?;
        sleep(VISITOR_EVERY).await;
    }
}

async fn push_version(repository: &mut Repository<'_>, version: usize) -> Result<Vec<Stage>> {
    repository.write("shop/urls.py", &format!("VERSION = {version}\n{PAGE}"))?;
    let pushed = repository.push().await?;
    let build = repository.built().await?;
    let page = timeout(WAIT_MAX, first_page(repository.cluster, version)).await??;
    let served = now()?;
    repository.deployed().await?;
    stages(pushed, &build, &page, served)
}

async fn first_page(cluster: &Dev, version: usize) -> Result<Value> {
    loop {
        let page = page(cluster).await?;
        if page["version"] == version {
            return Ok(page);
        }
        sleep(ASK_EVERY).await;
    }
}

async fn page(cluster: &Dev) -> Result<Value> {
    let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let request = Request::get(format!("http://{}/", cluster.gateway));
    let request = request.header("host", "web.shop.production").body(Empty::new())?;
    let body = client.request(request).await?.into_body().collect().await?;
    Ok(serde_json::from_slice(&body.to_bytes()).unwrap_or_default())
}

/// Divides the time from `pushed` to `served`.
fn stages(pushed: f64, build: &Value, page: &Value, served: f64) -> Result<Vec<Stage>> {
    use Owner::{Groundswell, Project};

    let phases = build["attempts"][0]["phases"].as_array().context("a build without phases")?;
    let of_phase = |name: &str, field: &str| {
        let phase = phases.iter().find(|phase| phase["phase"] == name);
        time(phase.with_context(|| format!("the phase {name} is missing"))?, field)
    };
    let ends = [
        ("push", Groundswell, time(build, "created_at")?),
        ("queue, checkout and cache", Groundswell, of_phase("build", "started_at")?),
        ("build and package commands", Project, of_phase("package", "ended_at")?),
        ("pack and store the artifact", Groundswell, time(build, "ended_at")?),
        ("patch, unpack and start", Groundswell, time(page, "STARTED")?),
        ("load the application", Project, time(page, "LOADED")?),
        ("`min_healthy`", Project, time(page, "LOADED")? + MIN_HEALTHY_MS),
        ("wait for probes, and route", Groundswell, served),
    ];

    let mut began = pushed;
    let mut stages = Vec::new();
    for (name, owner, ended) in ends {
        stages.push(Stage { name, owner, ms: ended - began });
        began = ended;
    }
    Ok(stages)
}

fn print(report: &Report, measured: &Measured) -> Result<()> {
    let Measured { rounds, without_visitors, with_visitors } = measured;
    let totals = |counts: &dyn Fn(&Stage) -> bool| {
        let total = |round: &Vec<Stage>| round.iter().filter(|it| counts(it)).map(|it| it.ms).sum();
        rounds.iter().map(total).collect::<Vec<f64>>()
    };

    for stage in rounds.first().context("nothing was measured")? {
        let note = if stage.owner == Owner::Project { "the project's own" } else { "" };
        report.alone(stage.name, &totals(&|it| it.name == stage.name), "ms", None, note)?;
    }
    report.alone("from `git push` to the first user", &totals(&|_| true), "ms", None, "")?;
    let added = totals(&|it| it.owner == Owner::Groundswell);
    report.alone("what Groundswell adds", &added, "ms", Some(Goal::Max(2000.0)), "")?;

    for (case, ms, goal) in [
        ("until all users have it, without visitors", without_visitors, 15.0),
        ("the same with 20 requests a minute", with_visitors, 60.0),
    ] {
        report.alone(case, &[ms / 1000.0], "s", Some(Goal::Max(goal)), "default bakes")?;
    }
    Ok(())
}
