//! Checks for `swell doctor` whether private networks can work on this machine. A packet must pass
//! every table, so the agent's rules cannot overrule another firewall. Blocking.

use std::{fs, io};

use super::{
    links::{Namespace, PREFIX},
    tools,
};
use swell_sandbox::isolation::Check;

/// A firewall that drops the packets of private networks.
#[derive(Debug, PartialEq)]
struct Obstacle {
    name: String,
    remedy: String,
}

/// Checks the tools, the kernel and the host's firewall. It changes nothing.
pub fn check_private_networks() -> Check {
    let (reason, fix) = match find_obstacle() {
        Ok(None) => ("available, and no firewall seems to be in the way".to_owned(), None),
        Ok(Some(Obstacle { name, remedy })) => {
            (format!("{name} drops their packets"), Some(remedy))
        }
        Err(_) if !nix::unistd::geteuid().is_root() => {
            ("not available without root".to_owned(), Some("run the agent as root".to_owned()))
        }
        Err(error) => (error.to_string(), Some(tools::REMEDY.to_owned())),
    };
    Check { name: "private networks", ok: fix.is_none(), required: false, reason, fix }
}

fn find_obstacle() -> io::Result<Option<Obstacle>> {
    Namespace::create()?;
    tools::ip("")?;
    let ruleset = tools::run("nft", &["--terse", "list", "ruleset"], "")?;
    Ok(in_nftables(&ruleset).or_else(in_legacy_iptables))
}

/// Finds a table that drops packets by default, and does not mention the agent's links.
fn in_nftables(ruleset: &str) -> Option<Obstacle> {
    for table in format!("\n{ruleset}").split("\ntable ") {
        let Some((name, body)) = table.split_once(" {") else { continue };
        let sees_ipv4 = name.starts_with("ip ") || name.starts_with("inet ");
        let mentions_links = body.contains(&format!("\"{PREFIX}*\""));
        if sees_ipv4 && !mentions_links && body.split("\tchain ").any(drops_by_default) {
            return Some(obstacle(name, body));
        }
    }
    None
}

fn drops_by_default(chain: &str) -> bool {
    let is_on_the_way = chain.contains("hook forward") || chain.contains("hook input");
    let drops_all = |rule: &str| {
        let counter = if rule.trim_start().starts_with("counter packets") { 5 } else { 0 };
        matches!(rule.split_whitespace().nth(counter), Some("drop" | "reject"))
    };
    is_on_the_way && (chain.contains("policy drop") || chain.lines().any(drops_all))
}

fn in_legacy_iptables() -> Option<Obstacle> {
    // Listing a table that is not in use would create it.
    if !fs::read_to_string("/proc/net/ip_tables_names").ok()?.contains("filter") {
        return None;
    }
    let rules = tools::run("iptables-legacy", &["--list-rules"], "").ok()?;
    let drops = rules.contains("-P FORWARD DROP") || rules.contains("-P INPUT DROP");
    (drops && !rules.contains(&format!("{PREFIX}+"))).then(|| obstacle("ip filter", &rules))
}

/// Names the program that manages `table`, and the commands that let the packets pass.
fn obstacle(table: &str, rules: &str) -> Obstacle {
    let known = |name: &str, commands: &str| Obstacle {
        name: name.to_owned(),
        remedy: format!("run `{commands}`"),
    };
    if table == "inet firewalld" {
        known(
            "firewalld",
            "firewall-cmd --permanent --zone=trusted --add-interface=swell+; firewall-cmd --reload",
        )
    } else if rules.contains("ufw-") {
        known(
            "ufw",
            "ufw allow in on swell+; ufw route allow in on swell+; ufw route allow out on swell+",
        )
    } else if table == "ip filter" && (rules.contains("FORWARD") || rules.contains("INPUT")) {
        known(
            if rules.contains("DOCKER") { "Docker's policy in iptables" } else { "iptables" },
            "iptables -I INPUT -i swell+ -j ACCEPT; iptables -I FORWARD -i swell+ -j ACCEPT; \
             iptables -I FORWARD -o swell+ -j ACCEPT",
        )
    } else {
        Obstacle {
            name: format!("the nftables table `{table}`"),
            remedy: "add `iifname \"swell*\" accept` to its input and forward chains, and \
                     `oifname \"swell*\" accept` to its forward chain"
                .to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blamed(table: &str, rules: &str) -> Option<String> {
        let chain = format!("\tchain FORWARD {{\n\t\ttype filter hook forward priority 0; {rules}");
        in_nftables(&format!("table {table} {{\n{chain}\n\t}}\n}}\n")).map(|found| found.name)
    }

    #[test]
    fn firewall_is_named_until_it_lets_the_links_pass() {
        assert_eq!(blamed("ip filter", "policy drop;\njump ufw-forward").as_deref(), Some("ufw"));
        assert_eq!(blamed("inet firewalld", "\nreject with icmpx").as_deref(), Some("firewalld"));
        assert_eq!(blamed("ip filter", "policy drop;\niifname \"swell*\" accept"), None);
        assert_eq!(blamed("ip filter", "policy accept;\ntcp dport 25 drop"), None);
        assert_eq!(blamed("ip6 filter", "policy drop;"), None);
    }
}
