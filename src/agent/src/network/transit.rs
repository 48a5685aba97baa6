//! Keeps a target from routing for other machines, even while its firewall rules are missing.
//! Blocking.
//!
//! Each interface on which the agent turns forwarding on gets a rule of the routing policy, which
//! a firewall reload does not remove. The rule discards the packets that are not for this machine,
//! unless they have a mark that only the agent's table sets. That table then filters them.

use std::{collections::BTreeSet, io};

use serde::Deserialize;

use super::tools;

/// The bit of a packet's mark that lets it pass. `xtask/debian/prerm` has a copy.
pub(super) const MARK: u32 = 0x0100_0000;
/// The rules come after those for VRFs, and before those of common VPNs.
const PRIORITY: u32 = 2000;
/// The routing table with the machine's own addresses.
const LOCAL_TABLE: &str = "255";

/// A rule of the routing policy, as `ip` describes it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Rule {
    priority: u32,
    iif: String,
    fwmask: String,
    table: String,
}

/// Adds the rule for each of `links` that lacks it.
pub(super) fn block(links: &BTreeSet<String>) -> io::Result<()> {
    if links.is_empty() {
        return Ok(());
    }
    let rules = list()?;
    // The machine's own addresses must be looked up first, even if somebody has moved that rule.
    let local = rules.iter().find(|rule| rule.table == LOCAL_TABLE);
    let priority = local.map_or(PRIORITY, |local| local.priority.max(PRIORITY)).to_string();
    for link in links.difference(&blocked(&rules)) {
        // systemd-networkd removes the rules of others, unless their protocol is `kernel`.
        let added = change("add", link, &["priority", &priority, "protocol", "kernel"]);
        // Another agent on this machine may have been first.
        if added.is_err() && !blocked(&list()?).contains(link) {
            return added;
        }
    }
    Ok(())
}

/// Removes the rule for each of `links` that has it.
pub(super) fn unblock(links: &BTreeSet<String>) -> io::Result<()> {
    if links.is_empty() {
        return Ok(());
    }
    for link in links.intersection(&blocked(&list()?)) {
        let deleted = change("delete", link, &[]);
        if deleted.is_err() && blocked(&list()?).contains(link) {
            return deleted;
        }
    }
    Ok(())
}

fn list() -> io::Result<Vec<Rule>> {
    let text = tools::run("ip", &["-4", "-json", "-Numeric", "rule", "show"], "")?;
    Ok(serde_json::from_str(&text)?)
}

fn blocked(rules: &[Rule]) -> BTreeSet<String> {
    let own = rules.iter().filter(|rule| rule.fwmask == format!("{MARK:#x}"));
    own.map(|rule| rule.iif.clone()).collect()
}

fn change(verb: &str, link: &str, more: &[&str]) -> io::Result<()> {
    let unmarked = format!("0/{MARK:#x}");
    let rule = ["-4", "rule", verb, "iif", link, "fwmark", &unmarked, "blackhole"];
    tools::run("ip", &[&rule, more].concat(), "").map(drop)
}

#[cfg(test)]
mod tests {
    use std::thread;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[test]
    fn agents_on_one_machine_can_change_the_same_rule_at_once() {
        unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
        let links = BTreeSet::from(["eth0".to_owned()]);
        let at_once = |change: fn(&BTreeSet<String>) -> io::Result<()>| {
            thread::scope(|scope| {
                for _ in 0..8 {
                    scope.spawn(|| change(&links).unwrap());
                }
            });
            blocked(&list().unwrap())
        };

        assert_eq!(at_once(block), links);
        assert_eq!(at_once(unblock), BTreeSet::new());
    }
}
