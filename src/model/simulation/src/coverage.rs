//! Coverage that histories should reach: every transition of the state machines, and every fault
//! and action that the simulation can draw.

use std::collections::BTreeSet;

use swell_records::{build::BuildState, rollout::RolloutState};

/// A transition: `build` or `rollout`, the state before and the state after.
pub type Arrow = (&'static str, String, String);

/// The transition that the state machine allows but the rules never take, because a rollback has no
/// canary.
const IMPOSSIBLE: [(RolloutState, RolloutState); 1] =
    [(RolloutState::CanaryCheck, RolloutState::Failed)];

/// Faults and actions that histories count.
pub const HAPPENINGS: &[&str] = &[
    "accessory applied",
    "accessory undeployed",
    "address changed",
    "agent moved to another server",
    "agent restarted",
    "all servers away",
    "all servers away during a switch",
    "analysis failed",
    "analysis passed",
    "artifact imported",
    "batch came twice",
    "batch out of order",
    "blue-green switched",
    "build canceled",
    "check inconclusive",
    "checks resumed",
    "clone hung",
    "cluster restored",
    "command delayed",
    "command of a deposed leader",
    "command retried",
    "data move begun",
    "data move canceled",
    "data moved",
    "data opened",
    "data restore begun",
    "data transfer done",
    "deployment attached",
    "environment cut off",
    "environment frozen",
    "fenced attempt spoke",
    "flag changed",
    "fuse blown",
    "gate of the file failed",
    "gate of the file passed",
    "gateway away for too long",
    "gateway lags",
    "gateway lost its server",
    "image built",
    "instance healed",
    "job run",
    "leader changed",
    "lost target returned",
    "machine replaced",
    "migration run",
    "new errors recorded",
    "old release kept warm",
    "older desired state refused",
    "older routes refused",
    "phase out of order",
    "password changed",
    "pipeline removed",
    "pipeline renamed",
    "pipeline undeployed",
    "presence of a silent server taken away",
    "quarantine cleared",
    "probation ended",
    "release in place went back",
    "users withdrawn",
    "withdrawal returned its users",
    "withdrawal started the old release",
    "withdrawal stopped the instances",
    "release suspect",
    "remedy followed",
    "remedy refused with another",
    "removed target admitted",
    "removed target joined anew",
    "report of a replaced session",
    "report of an incarnation before",
    "report overtaken by a newer session",
    "restart asked for",
    "restored on new machines",
    "rogue actor",
    "rollback asked for",
    "rollback during a trial",
    "rollback in place",
    "rollback to the warm release",
    "rolling deploy completed",
    "rollout aborted",
    "rollout approved",
    "rollout asked for",
    "rollout paused",
    "rollout promoted",
    "round begun",
    "runner lost",
    "secret rotated",
    "selector changed",
    "server came back",
    "server fell silent",
    "service scaled",
    "settings changed",
    "several images built",
    "stragglers caught up",
    "stray file discarded with consent",
    "switch completed",
    "target cordoned",
    "target declared lost",
    "target drained",
    "target drained without an outage",
    "target relabeled",
    "target relabeled by a person",
    "target removed",
    "target serves a pipeline in two environments",
    "target with an old copy returned",
    "targets crowded",
    "targets of two environments overlap",
    "task resolved",
    "time confirmed",
    "traffic held back",
    "traffic raised for a canary",
    "traffic raised in a region",
    "traffic withdrawn",
    "wall clock jumped ahead",
    "wall clock jumped back",
    "warm instance taken back",
    "warm time ended",
    "warning recorded",
    "watch only alerted",
    "watch rolled back",
    "way back taken",
];

/// All transitions of builds and rollouts that can happen.
pub fn arrows() -> BTreeSet<Arrow> {
    let mut arrows = BTreeSet::from([("build", String::new(), BuildState::Queued.to_string())]);
    for from in BuildState::ALL {
        let nexts = BuildState::ALL.into_iter().filter(|next| from.may_become(*next));
        arrows.extend(nexts.map(|next| ("build", from.to_string(), next.to_string())));
    }
    for from in RolloutState::ALL {
        let nexts = RolloutState::ALL.into_iter().filter(|next| from.may_become(*next));
        arrows.extend(nexts.map(|next| ("rollout", from.to_string(), next.to_string())));
    }
    for impossible in IMPOSSIBLE {
        arrows.remove(&("rollout", impossible.0.to_string(), impossible.1.to_string()));
    }
    arrows
}

thread_local! {
    static ARROWS: BTreeSet<Arrow> = arrows();
}

pub fn is_arrow(arrow: &Arrow) -> bool {
    ARROWS.with(|arrows| arrows.contains(arrow))
}
