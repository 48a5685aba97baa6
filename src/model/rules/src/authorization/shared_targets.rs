//! Keeps other environments off the targets of a protected one, unless an administrator allows it.
//!
//! Instances, tasks and `swell run` start only on an environment's members. So the rules ask this
//! module wherever a target becomes a member, and wherever a policy becomes stricter.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{Environment, chunk::chunk_numbers, members, members_in_chunks},
    protection::{ProtectionRejection, Sharing},
    rejection::RuleError,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
    task::{OpenTask, TaskRun},
};
use swell_values::ids::EnvironmentName;

/// Whether `environment` keeps `other` off its targets.
fn excludes(environment: &Environment, other: &EnvironmentName) -> bool {
    let policy = &environment.policy;
    policy.protection.is_set()
        && environment.name != *other
        && !policy.shares_with.contains_key(other)
}

/// Rejects `targets` as members of `environment`, if they are also used by an environment with
/// which it may not share them. A leaving member counts, because its instances still run.
pub(crate) fn check<T: ReadTables>(
    tables: &T,
    environment: &Environment,
    targets: &RoaringBitmap,
) -> Result<(), RuleError> {
    if targets.is_empty() {
        return Ok(());
    }

    for neighbor in tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        for [protected, other] in [[environment, &neighbor], [&neighbor, environment]] {
            if excludes(protected, &other.name) && has_any(tables, &neighbor.name, targets)? {
                let protected = protected.name.clone();
                let other = other.name.clone();
                return Err(ProtectionRejection::SharedTargets { protected, other }.into());
            }
        }
    }
    check_tasks(tables, environment, targets)
}

/// Rejects a new policy that the environment's present members violate.
pub(crate) fn check_members<T: ReadTables>(
    tables: &T,
    environment: &Environment,
) -> Result<(), RuleError> {
    check(tables, environment, &members(tables, &environment.name)?)
}

/// A task keeps running when its target leaves the task's environment.
fn check_tasks<T: ReadTables>(
    tables: &T,
    environment: &Environment,
    targets: &RoaringBitmap,
) -> Result<(), RuleError> {
    if !environment.policy.protection.is_set() {
        return Ok(());
    }

    for OpenTask { id: task } in tables.scan(&Scan::all(), SCAN_RECORDS_MAX)? {
        if let Some(run) = tables.get::<TaskRun>(&key(task.0))?
            && run.target_index().is_some_and(|target| targets.contains(target))
            && excludes(environment, &run.environment)
        {
            let protected = environment.name.clone();
            let other = run.environment;
            return Err(ProtectionRejection::SharedWithTask { protected, other, task }.into());
        }
    }
    Ok(())
}

/// Whether any of `targets` is a member of `environment`. Reads only their chunks.
pub(crate) fn has_any<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    targets: &RoaringBitmap,
) -> Result<bool, TablesError> {
    let chunks = BTreeSet::from_iter(chunk_numbers(targets));
    Ok(!members_in_chunks(tables, environment, &chunks)?.is_disjoint(targets))
}

/// The environments that use targets of the protected `environment` although no administrator has
/// allowed that.
pub fn unconfirmed<T: ReadTables>(
    tables: &T,
    environment: &Environment,
) -> Result<Vec<EnvironmentName>, TablesError> {
    let mut found = Vec::new();
    for (other, sharing) in &environment.policy.shares_with {
        if *sharing == Sharing::Unconfirmed
            && environment.policy.protection.is_set()
            && has_any(tables, other, &members(tables, &environment.name)?)?
        {
            found.push(other.clone());
        }
    }
    Ok(found)
}

/// Moves the permissions of a renamed environment to its new name, or ends those of a removed one.
pub(crate) fn follow_environment<T: Tables>(
    tables: &mut T,
    name: &EnvironmentName,
    to: Option<&EnvironmentName>,
    revision: u64,
) -> Result<(), TablesError> {
    for mut environment in tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let shares_with = &mut environment.policy.shares_with;
        let Some(sharing) = shares_with.remove(name) else { continue };
        shares_with.extend(to.map(|to| (to.clone(), sharing)));
        tables.put(&Environment { revision, ..environment })?;
    }
    Ok(())
}
