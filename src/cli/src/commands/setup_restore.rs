//! The first half of `swell setup --restore`: puts the cluster and the settings of a lost machine
//! on this one. Nothing changes until all that is needed has been read and checked.

use std::{collections::BTreeSet, net::Ipv4Addr};

use serde::{Deserialize, Serialize};

use super::recover::locally;
use crate::{
    config::{read_text, wrong},
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    input::parse,
    install::{
        files,
        machine::{Machine, settings_of},
        plan::{API_PORT, Naming, setup},
        saved_files::SavedFiles,
    },
    recovery::{FoundBackup, RestoreSource},
    roles::MemberArgs,
};
use swell_values::principal::Role;

/// What a repeated command needs to go on. It is kept in the server's data directory.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestoreRecord {
    location: String,
    /// The name under which this machine takes the place of the lost one.
    pub name: String,
    /// The name of the server that wrote the backup.
    pub lost_server: String,
    advertised_host: Option<String>,
    /// Whether this machine had no agent, so that its target has come back empty.
    pub is_empty: bool,
    /// Transfers that began before this time are those of the lost cluster.
    pub restored_at: u64,
    /// The applications whose restored data lacks a migration, as `PIPELINE/ENVIRONMENT`.
    pub unmigrated: BTreeSet<String>,
}

impl RestoreRecord {
    const FILE: &str = "restore.json";

    fn read() -> Result<Option<Self>> {
        let path = settings_of(Role::Server)?.data().join(Self::FILE);
        let parse = |text: String| serde_json::from_str(&text).map_err(|error| wrong(&path, error));
        read_text(&path)?.map(parse).transpose()
    }

    /// Saves the record durably.
    pub fn write(&self) -> Result<()> {
        let path = settings_of(Role::Server)?.data().join(Self::FILE);
        files::write(&path, serde_json::json!(self).to_string(), 0o600)
    }
}

/// Restores the cluster unless an earlier run has, and completes `naming` from the backup.
pub async fn restore_cluster(
    context: &Context,
    source: RestoreSource,
    naming: &mut Naming,
) -> Result<RestoreRecord> {
    let location = &source.address.location;
    let mut record = match RestoreRecord::read()? {
        Some(record) if record.location == *location => record,
        _ => restore(context, source, naming).await?,
    };
    match &naming.name {
        Some(name) => record.name = name.to_string(),
        None => naming.name = Some(parse(&record.name)?),
    }
    naming.advertise = naming.advertise.take().or(record.advertised_host.clone());
    Ok(record)
}

async fn restore(
    context: &Context,
    source: RestoreSource,
    naming: &Naming,
) -> Result<RestoreRecord> {
    let machine = Machine::observe()?;
    if machine.server.membership.is_some() && !machine.is_restored && machine.record.is_some() {
        let detail = "this machine has a cluster of its own";
        return Err(Failure::new(Exit::Conflict, "other_cluster", detail).hint(
            "restore on a new machine; `swell data restore` brings back the data of a service",
        ));
    }

    let inspected = source.clone();
    let backup = locally(context, "restore", move |local| local.inspect(&inspected)).await?;
    let name = name_for(&machine, naming, &backup);
    let saved =
        SavedFiles::fit(&backup, setup::address(&machine, naming)?, name == backup.machine)?;
    context.output.progress(format!(
        "restoring generation {} as of {} ({}), and fetching its newest data",
        backup.generation,
        human::date_time(backup.at, &context.zone),
        human::ago(backup.at, context.now_ms()),
    ));

    // The server records its real addresses when it starts.
    let server = MemberArgs {
        data: Some(saved.settings_of(Role::Server)?.data()),
        name: Some(parse(&name)?),
        listen: (Ipv4Addr::LOCALHOST, API_PORT).into(),
        advertise: None,
        peer_listen: None,
        peer_advertise: None,
    };
    let location = source.address.location.clone();
    let source = RestoreSource { generation: Some(backup.generation), ..source };
    let missing = locally(context, "restore", move |local| local.restore(&source, server)).await?;
    if missing > 0 {
        let lacks = human::count(missing, "object");
        context.output.warn(format!("the backup lacks {lacks}; push and build again what fails"));
    }
    swell_system::crash::point("install::step");

    saved.write()?;
    let record = RestoreRecord {
        location,
        name,
        lost_server: backup.machine.clone(),
        advertised_host: saved.advertised_host,
        is_empty: machine.agent.membership.is_none(),
        restored_at: context.now_ms(),
        unmigrated: BTreeSet::new(),
    };
    record.write()?;
    context
        .output
        .progress(format!("restored the cluster, and the settings of {}", backup.machine));
    Ok(record)
}

/// The lost machine's name, if it was the only server. Of several, any may be the one to replace.
fn name_for(machine: &Machine, naming: &Naming, backup: &FoundBackup) -> String {
    match &naming.name {
        Some(name) => name.to_string(),
        None if backup.servers <= 1 => backup.machine.clone(),
        None => machine.host_name.clone(),
    }
}
