//! The imports between files that close a cycle today. The goal is to have none, so the list may
//! only shrink.

/// Pairs of files in one crate, where the first imports from the second. Without these imports
/// there is no cycle.
pub const KNOWN: &[(&str, &str)] = &[
    ("src/model/src/change.rs", "src/model/src/build/state.rs"),
    ("src/model/src/change.rs", "src/model/src/cluster.rs"),
    ("src/model/src/change.rs", "src/model/src/fleet/observation.rs"),
    ("src/model/src/change.rs", "src/model/src/pipeline/state.rs"),
    ("src/model/src/change.rs", "src/model/src/release/state.rs"),
    ("src/model/src/change.rs", "src/model/src/repository/state.rs"),
    ("src/model/src/fleet/state.rs", "src/model/src/change.rs"),
    ("src/model/src/pipeline_file/file.rs", "src/model/src/pipeline_file/check.rs"),
    ("src/model/src/pipeline_file/service.rs", "src/model/src/pipeline_file/health.rs"),
    ("src/model/src/rollout/plan.rs", "src/model/src/rollout/plan/order.rs"),
    ("src/model/src/rollout/plan.rs", "src/model/src/rollout/plan/timing.rs"),
    // This cycle is deliberate and shared by all entities: a record names its kind of change, and a
    // change holds the record.
    ("src/model/src/rollout/deployment.rs", "src/model/src/change.rs"),
    ("src/model/src/rollout/record.rs", "src/model/src/change.rs"),
    ("src/model/src/rollout/state.rs", "src/model/src/fleet/observation.rs"),
    ("src/model/src/tables.rs", "src/model/src/change.rs"),
    ("src/model/src/change.rs", "src/model/src/release/uses.rs"),
    ("src/model/src/command.rs", "src/model/src/rollout/reason.rs"),
    ("src/model/src/pipeline/state.rs", "src/model/src/release/uses.rs"),
    ("src/model/src/rollout/decide/mod.rs", "src/model/src/rollout/decide/backward.rs"),
    ("src/model/src/rollout/decide/mod.rs", "src/model/src/rollout/decide/forward.rs"),
    ("src/model/src/rollout/deployment.rs", "src/model/src/release/uses.rs"),
    ("src/model/src/rollout/record.rs", "src/model/src/release/uses.rs"),
    ("src/model/src/rollout/state.rs", "src/model/src/rollout/reason.rs"),
    ("src/model/src/tables.rs", "src/model/src/release/uses.rs"),
];
