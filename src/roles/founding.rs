//! `swell cluster init`: founds a cluster in a data directory. The server's identity is written
//! last, so an interrupted run can be repeated.

use anyhow::{Result, anyhow};
use serde_json::json;
use swell_raft::Node;
use swell_records::{
    authority::Authority,
    server::{ServerAction, Servers},
};
use swell_security::ServerIdentity;
use swell_system::crash;
use swell_values::principal::Principal;
use swell_wire::interfaces::{Proposal, Proposer as _};

use super::{
    lock_folder,
    member::{MemberOptions, has_log, until_leading},
    misconfigured, private_folder,
    unfinished::Unfinished,
};

/// Founds a cluster, and prints the next steps.
pub async fn run(options: MemberOptions, as_json: bool) -> Result<()> {
    found(&options).await?;
    let name = &options.name;
    let data = options.data.display();
    if as_json {
        println!(
            "{}",
            json!({ "server": Servers::FOUNDER, "name": name, "data": data.to_string() })
        );
    } else {
        println!("Founded a cluster in {data}, with {name} as its first server.");
        println!(
            "Start it with `swell server`. Others join with a token of `swell cluster token --role server`."
        );
    }
    Ok(())
}

/// Initializes the data directory for the only server of a new cluster.
pub async fn found(options: &MemberOptions) -> Result<()> {
    let data = &options.data;
    let taken = || {
        let hint = "start it with `swell server`, or name an empty directory with --data";
        misconfigured(anyhow!("{} belongs to a cluster already; {hint}", data.display()))
    };
    private_folder(data)?;

    let _lock = lock_folder(data, "server")?;
    Unfinished::check_none(data).map_err(misconfigured)?;
    if ServerIdentity::load(data)?.is_some() {
        return Err(taken());
    }

    let raft = swell_raft::Options::new(data, Servers::FOUNDER);
    let info = options.info();
    if !has_log(data) {
        Node::found(&raft, info.peer_address.clone()).await?;
    }

    let node = Node::start(raft).await?;
    let recorded = async {
        // A CA in the state means that a server has already run here and has lost its identity.
        if Authority::read(&node.view())?.is_some() {
            return Err(taken());
        }
        until_leading(&node).await?;
        let action = ServerAction::Found { server: Servers::FOUNDER, info: info.into() };
        anyhow::Ok(node.propose(Proposal::new(action, Principal::system("init"))).await?)
    };

    let recorded = recorded.await;
    node.shutdown().await?;
    recorded?;
    crash::point("founding::recorded");
    ServerIdentity::found(data, Servers::FOUNDER)?;
    Ok(())
}
