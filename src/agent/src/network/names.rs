//! Where each name leads, and the files through which instances resolve names. Pure.
//!
//! No DNS server is involved. An instance's `/etc/hosts` gives each name a virtual address, and a
//! rule translates that address. The target's resolvers get virtual addresses too.

use std::net::{Ipv4Addr, SocketAddr};

use super::record::{Network, Record};
use crate::config::{addresses::AddressRange, policy::Policy};
use swell_wire::names::{AddressBook, DeploymentNames};

/// The name of the granted ports on the target's loopback.
const HOST_NAME: &str = "host.internal";

/// The names that the instance in `network` may use.
pub(super) fn of(network: &Network, book: &AddressBook, policy: &Policy) -> DeploymentNames {
    let listed = book.names.deployments.get(&network.deployment.owner());
    let mut names = listed.map(|names| DeploymentNames::clone(names)).unwrap_or_default();

    for granted in policy.granted_addresses(&network.deployment.pipeline, &network.team) {
        if let Some(port) = granted.port
            && granted.net.addr().is_loopback()
        {
            let host = names.entry(HOST_NAME.to_owned()).or_default();
            host.ports.insert(port, vec![SocketAddr::from((granted.net.addr(), port))]);
        }
    }
    names
}

/// The text of the `/etc/hosts` of the instance with this address and host name. It includes the
/// target's own entries, except those that would give a name a second address.
pub(super) fn hosts_file(
    of_target: &str,
    names: &DeploymentNames,
    record: &Record,
    (address, host_name): (Ipv4Addr, &str),
) -> String {
    // The host name may be the machine's, and so any word.
    let is_free = !["", "localhost"].contains(&host_name) && !names.contains_key(host_name);
    let is_taken = |word: &str| names.contains_key(word) || (is_free && word == host_name);

    let mut text = String::new();
    for line in of_target.lines() {
        let words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
        let words = Vec::from_iter(words.filter(|word| !is_taken(word)));
        if words.len() > 1 {
            text += &format!("{}\n", words.join(" "));
        }
    }

    if is_free {
        text += &format!("{address} {host_name}\n");
    }
    for name in names.keys() {
        if let Some(address) = record.names.get(name) {
            text += &format!("{address} {name}\n");
        }
    }
    text
}

/// The target's `/etc/resolv.conf`, translated for instances.
pub(super) struct Resolvers {
    pub file: String,
    /// Each virtual address in `file`, with the resolver that it leads to.
    pub addresses: Vec<(Ipv4Addr, Ipv4Addr)>,
}

impl Resolvers {
    pub fn translate(of_target: &str, range: AddressRange) -> Self {
        let mut real: Vec<Ipv4Addr> = of_target.lines().filter_map(nameserver).collect();
        if real.is_empty() {
            // This is the default of the C library.
            real.push(Ipv4Addr::LOCALHOST);
        }
        let addresses = Vec::from_iter(AddressRange::RESOLVERS.map(|at| range.at(at)).zip(real));

        let mut file = String::new();
        for (address, _) in &addresses {
            file += &format!("nameserver {address}\n");
        }
        for line in of_target.lines() {
            if ["search", "domain", "options"].iter().any(|key| line.starts_with(key)) {
                file += &format!("{line}\n");
            }
        }
        Self { file, addresses }
    }
}

fn nameserver(line: &str) -> Option<Ipv4Addr> {
    line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolvers_get_virtual_addresses_and_keep_their_options() {
        let text = "# ours\nnameserver ::1\nnameserver 127.0.0.53\nsearch corp\n";
        let resolvers = Resolvers::translate(text, AddressRange::default());
        assert_eq!(resolvers.file, "nameserver 10.213.8.1\nsearch corp\n");
        assert_eq!(resolvers.addresses[0].1, Ipv4Addr::new(127, 0, 0, 53));
    }

    #[test]
    fn name_of_a_deployment_hides_the_same_name_of_the_target() {
        let names = DeploymentNames::from([("db".to_owned(), Default::default())]);
        let mut record = Record::default();
        record.assign_names(&names.keys().collect());

        let own = (Ipv4Addr::new(10, 213, 0, 2), "db");
        let file = hosts_file("127.0.1.1 db # us\n10.0.0.9\tdb.corp db\n", &names, &record, own);

        assert_eq!(file, format!("10.0.0.9 db.corp\n{} db\n", record.names["db"]));
    }

    #[test]
    fn host_name_leads_only_to_the_instance() {
        let own = (Ipv4Addr::new(10, 213, 0, 2), "web-1");
        let of_target = "127.0.0.1 localhost web-1\n";
        let file = hosts_file(of_target, &DeploymentNames::new(), &Record::default(), own);
        assert_eq!(file, "127.0.0.1 localhost\n10.213.0.2 web-1\n");
    }
}
