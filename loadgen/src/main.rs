//! `swell-loadgen`: runs simulated agents against a cluster from the command line. Prints its
//! totals every few seconds until Ctrl-C.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::Parser;
use swell_loadgen::{
    api::Api,
    fleet::{Fleet, FleetOptions},
};
use tokio::time::interval;

/// Simulates a fleet of agents over real sessions
#[derive(Debug, Parser)]
struct Args {
    /// Address of a server on this machine; repeat for each server
    #[arg(long = "server", default_value = "127.0.0.1:7400", value_name = "ADDR")]
    servers: Vec<SocketAddr>,
    /// Join token with one use for each agent; the sessions then use TLS
    #[arg(long, env = "SWELL_JOIN", value_name = "TOKEN", hide_env_values = true)]
    join: Option<String>,
    /// Administrator's token, used to create a token for each agent
    #[arg(
        long,
        env = "SWELL_TOKEN",
        value_name = "TOKEN",
        hide_env_values = true,
        required_unless_present = "join"
    )]
    token: Option<String>,
    /// Number of agents
    #[arg(long, default_value_t = 1000, value_name = "N")]
    agents: u32,
    /// Number of the first agent; use different numbers to run several generators on one fleet
    #[arg(long, default_value_t = 0, value_name = "N")]
    first: u32,
    /// Region of every agent; the agents are spread over three zones in it
    #[arg(long, default_value = "simulated", value_name = "NAME")]
    region: String,
    /// Label of every agent, as NAME=VALUE; repeat for each label
    #[arg(long = "label", value_name = "LABEL", value_parser = label)]
    labels: Vec<(String, String)>,
    /// Address of the first target; the others get consecutive addresses
    #[arg(long, default_value = "10.0.0.1", value_name = "IP")]
    address: Ipv4Addr,
    /// Seconds over which the first sessions are opened; by default one second per 1,000 agents
    #[arg(long, value_name = "SECONDS")]
    ramp: Option<u64>,
    /// Seed for all random choices
    #[arg(long, default_value_t = 1, value_name = "N")]
    seed: u64,
    /// Seconds between two lines of totals
    #[arg(long, default_value_t = 5, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
}

fn label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE, such as role=web")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();

    let args = Args::parse();
    let mut options = FleetOptions::new(args.servers[0], args.agents);
    options.servers = args.servers;
    options.first = args.first;
    options.region = args.region;
    options.labels = args.labels.into_iter().collect();
    options.first_address = args.address;
    options.seed = args.seed;
    if let Some(seconds) = args.ramp {
        options.ramp = Duration::from_secs(seconds);
    }

    let admin = Api { server: options.servers[0], token: args.token.unwrap_or_default() };
    let fleet = Fleet::start(match args.join {
        Some(token) => options.joined(&token.parse()?).await?,
        None => options.enrolled(&admin).await?,
    })?;
    let mut every = interval(Duration::from_secs(args.every));
    let stop = tokio::signal::ctrl_c();
    tokio::pin!(stop);

    loop {
        tokio::select! {
            stopped = &mut stop => {
                stopped.context("failed to wait for Ctrl-C")?;
                fleet.stop().await;
                return Ok(());
            }
            _ = every.tick() => println!("{:?}", fleet.counters().totals()),
        }
    }
}
