//! The client commands, with one file for each command or group of subcommands. This file also has
//! the helpers that several of them use.

// Building and deploying.
pub mod accessory;
pub mod act;
pub mod build;
mod built_image;
pub mod data;
pub mod deploy;
pub mod hold;
pub mod init;
pub mod instances;
pub mod launch;
pub mod maintenance;
pub mod plan;
pub mod preview;
pub mod reconfigure;
pub mod recover;
pub mod restart;
pub mod rollback;
pub mod run;
pub mod schema;
pub mod undeploy;
pub mod upgrade;
pub mod validate;

// Inspecting.
pub mod audit;
pub mod changes;
mod commit_range;
pub mod diff;
pub mod events;
pub mod history;
mod log_excerpt;
pub mod logs;
pub mod man;
mod placements;
mod printed_lines;
mod review;
mod service_history;
mod service_logs;
mod skipped_deploys;
pub mod status;
pub mod test_results;
pub mod ui;
pub mod why;

// Managing resources.
pub mod agent_status;
pub mod artifact;
mod automatic_deploys;
pub mod backup;
pub mod cluster;
pub mod cluster_identity;
mod destination;
pub mod env;
pub mod flag;
pub mod fleet;
pub mod forge;
pub mod gateway;
pub mod grant;
pub mod image;
mod members;
pub mod package_host;
pub mod pipeline;
mod protect;
pub mod provenance;
pub mod registry;
pub mod repo;
pub mod runner;
pub mod secret;
mod secret_name;
pub mod service_account;
mod source_access;
pub mod sso;
pub mod task;
pub mod team;
pub mod token;
pub mod trigger;
mod upload;

// This program.
pub mod completion;
pub mod config;
mod distribution;
pub mod doctor;
pub mod git_credential;
pub mod git_remote;
pub mod join;
pub mod login;
pub mod setup;
mod setup_deployments;
mod setup_destination;
mod setup_restore;
pub mod version;
pub mod whoami;

pub mod cert;
mod change;
mod choose;
pub mod domain;
mod finish;
mod health;
mod log_stream;
mod overview;
mod poll;
mod scheduling;

use serde::de::DeserializeOwned;

use crate::{context::Context, failure::Result};
use swell_api::page::Page;
use swell_client::{Answer, Client, Request};

/// How many items a list with `--limit` shows by default.
pub const LIST_MAX: usize = 1000;

/// The first `limit` items of a list. Warns if it has more.
async fn first_items<T: DeserializeOwned>(
    context: &Context,
    client: &Client,
    request: Request<Page<T>>,
    limit: usize,
) -> Result<Vec<Answer<T>>> {
    let mut items = client.list(request, limit.saturating_add(1)).await?;
    if items.len() > limit {
        items.truncate(limit);
        context
            .output
            .warn(format!("only the first {limit} are listed; raise --limit to see more"));
    }
    Ok(items)
}

/// The text, or a dash if there is none.
fn or_dash(text: Option<String>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}

/// Formats labels as `a=1,b=2`, or as a dash if there are none.
fn labels(labels: &std::collections::BTreeMap<String, String>) -> String {
    let labels: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    or_dash(Some(labels.join(",")))
}
