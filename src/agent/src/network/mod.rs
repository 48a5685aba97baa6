//! Gives instances and tasks private networks. The kernel carries all their traffic, so it does not
//! depend on a running agent. This module does not know why an instance starts or ends: a network
//! lasts as long as its shim.
//!
//! - `networks`: what the rest of the agent calls, and the periodic repair
//! - `reconciler`: makes links, rules and files match the record
//! - `record`: the networks of this agent, as they are saved
//! - `names`: where each name leads, and the files through which instances resolve names
//! - `rules`: the text of the agent's nftables table
//! - `connections`: shares the kernel's table of connections among the instances
//! - `closed`: a network that leads nowhere
//! - `links`: namespaces, veth pairs and forwarding
//! - `loopback`: reaches a program that listens only on its instance's loopback
//! - `transit`: keeps the target from routing for other machines
//! - `tools`: runs `ip` and `nft`
//! - `firewall`: finds the host's firewalls that are in the way

mod closed;
mod connections;
mod firewall;
mod links;
mod loopback;
mod names;
mod networks;
mod reconciler;
mod record;
mod rules;
mod tools;
mod transit;

pub(crate) use self::{
    closed::ClosedNetwork,
    loopback::lead_to_loopback,
    networks::{Networks, Starting},
};
pub use self::{firewall::check_private_networks, reconciler::remove_private_networks};
