//! `swell-bench NAME`: measures the product against its peer, a comparable third-party program. It
//! prints JSON lines for `cargo xtask bench`, whose module documents the format. Without a name, it
//! lists the benchmarks. With `--quick`, a benchmark takes a few seconds and only shows that it
//! works: its figures mean nothing.
//!
//! It measures processes from outside: the `swell` in the same directory (or `--swell PATH`) and
//! the installed peers. It stops every process that it starts, and removes every file that it
//! writes.

mod apply;
mod builds;
mod cache;
mod canary;
mod cluster;
mod container;
mod data;
mod dev;
mod distribution;
mod dockerfile;
mod etcd;
mod failover;
mod flags;
mod fleet;
mod gateway;
mod goal;
mod history;
mod instance;
mod process;
mod projects;
mod push;
mod report;
mod repository;
mod restore;
mod sample;
mod server;
mod start;
mod writes;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context as _, Result, bail};

use crate::report::Report;

/// The same allocator as `swell`, because `apply` measures the product's rules and storage in this
/// process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The command that only writes a data directory with a history:
/// `make-history DIR [--days N] [--builds N] [--events N] [--releases N] [--seed N]`.
const MAKE_HISTORY: &str = "make-history";

/// The name and the description of each benchmark.
const BENCHES: [(&str, &str); 22] = [
    ("apply", "each command at 1, 10 and 50 times the fleet: records read, bytes written, time"),
    ("builds", "500 builds a minute on three servers: scheduling delay, memory"),
    (
        "cache",
        "a build with 10 GiB of cache beside 100 MiB; unchanged inputs; the hit rate over a real history",
    ),
    (
        "canary",
        "requests that a bad release fails until the traffic is back; the time of a rollback",
    ),
    ("flags", "the time until 10,000 agents have a changed feature flag"),
    ("container", "a container that runs nothing, from creating to deleting it, beside runc"),
    ("data", "two backups of 1 GB and a restore, beside restic; the agent's memory; a move"),
    (
        "distribution",
        "50 MB, and then a changed line, to 40 agents on shaped links, beside the bound, aria2 and the origin alone; 50,000 in the simulator",
    ),
    ("dockerfile", "a cold build, an unchanged one and a changed line, beside buildah"),
    ("failover", "from the end of a leader to the next write, beside etcd; a planned transfer"),
    ("fleet", "a server with 17,000 agents: memory, processor time, rollouts, rollback, restart"),
    (
        "fleet3",
        "three servers with 50,000 agents, 5,000 over TLS: the same, and a leader that is killed",
    ),
    ("gateway", "requests a second through the gateway, beside HAProxy and nginx"),
    ("history", "a server after 30 days beside its first day: start, requests, memory, snapshot"),
    ("images", "a cold build of three images, beside buildah building one after the other"),
    (
        "instance",
        "a private instance: requests a second beside the host's network, start beside podman",
    ),
    (
        "projects",
        "six real projects, built twice with one index in reach, and deployed; PROJECTS=c,java selects",
    ),
    ("push", "from `git push` of one line of the Django example to its first user, by stage"),
    ("restore", "1 GiB of state into a backup, and from there to a server that is ready"),
    ("start", "from a push to the first command of its build, beside git and runc"),
    ("writes", "durable commands a second, beside etcd"),
    ("writes-3", "durable commands a second on three servers, beside three etcd"),
];

/// How a benchmark is run.
#[derive(Debug, Clone)]
struct Setup {
    /// The program that is measured.
    swell: PathBuf,
    /// Whether to run a short form that only shows that the benchmark works.
    quick: bool,
}

impl Setup {
    /// How often each side is measured.
    fn rounds(&self, rounds: usize) -> usize {
        if self.quick { 1 } else { rounds }
    }
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("swell-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let mut name = None;
    let mut quick = false;
    let mut swell = None;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Some((MAKE_HISTORY, rest)) =
        arguments.split_first().map(|(first, rest)| (first.as_str(), rest))
    {
        let (folder, size) = history::make::Size::parse(rest)?;
        return runtime()?.block_on(history::make::make(&folder, size));
    }

    if arguments == [fleet::generator::GENERATE] {
        // A single thread serves the agents in the order in which their frames arrived.
        return one_thread()?.block_on(fleet::generator::generate());
    }

    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--quick" => quick = true,
            "--swell" => {
                swell = Some(PathBuf::from(arguments.next().context("--swell needs a path")?))
            }
            _ if argument.starts_with('-') || name.is_some() => {
                bail!("usage: swell-bench [NAME] [--quick] [--swell PATH]")
            }
            _ => name = Some(argument),
        }
    }

    let Some(name) = name else {
        for (name, what) in BENCHES {
            println!("{name:<10} {what}");
        }
        return Ok(());
    };
    let beside = || Ok::<_, std::io::Error>(std::env::current_exe()?.with_file_name("swell"));
    let swell = swell.map_or_else(beside, Ok).context("failed to find the program `swell`")?;
    let setup = Setup {
        swell: swell
            .canonicalize()
            .with_context(|| format!("failed to find {}", swell.display()))?,
        quick,
    };

    if name == "instance" || name == "data" {
        // Before the runtime, whose threads inherit the namespace.
        instance::enter_own_network()?;
    }

    let runtime = if name.starts_with("writes") || name == "fleet" || name == "distribution" {
        one_thread()?
    } else {
        runtime()?
    };
    runtime.block_on(async {
        tokio::select! {
            ended = bench(&name, &setup) => ended,
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
        }
    })
}

fn runtime() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("failed to start the runtime")
}

/// A single-threaded runtime, for clients that should leave the processors to the servers, and for
/// simulated agents whose frames are timed.
///
/// On one thread, tasks run in the order in which they were woken. On several threads, a few among
/// thousands of tasks wait behind all later ones, and that delay would count as the server's time.
fn one_thread() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("failed to start the runtime")
}

async fn bench(name: &str, setup: &Setup) -> Result<()> {
    match name {
        "apply" => apply::run(setup, Report::new("apply")).await,
        "builds" => builds::run(setup, Report::new("builds")).await,
        "cache" => cache::run(setup, Report::new("cache")).await,
        "canary" => canary::run(setup, Report::new("canary")).await,
        "flags" => flags::run(setup, Report::new("flags")).await,
        "container" => container::run(setup, Report::new("container")).await,
        "data" => data::run(setup, Report::new("data")).await,
        "distribution" => distribution::run(setup, Report::new("distribution")).await,
        "dockerfile" => dockerfile::run(setup, Report::new("dockerfile"), &dockerfile::ONE).await,
        "images" => dockerfile::run(setup, Report::new("images"), &dockerfile::THREE).await,
        "failover" => failover::run(setup, Report::new("failover")).await,
        "fleet" => fleet::run(setup, Report::new("fleet")).await,
        "fleet3" => fleet::three_servers::run(setup, Report::new("fleet3")).await,
        "gateway" => gateway::run(setup, Report::new("gateway")).await,
        "history" => history::run(setup, Report::new("history")).await,
        "instance" => instance::run(setup, Report::new("instance")).await,
        "projects" => projects::run(setup, Report::new("projects")).await,
        "push" => push::run(setup, Report::new("push")).await,
        "restore" => restore::run(setup, Report::new("restore")).await,
        "start" => start::run(setup, Report::new("start")).await,
        "writes" => writes::run(setup, Report::new("writes"), 1).await,
        "writes-3" => writes::run(setup, Report::new("writes-3"), cluster::SERVERS).await,
        _ => bail!("there is no benchmark `{name}`; `swell-bench` lists them"),
    }
}
