//! Gives all pipelines and repositories to the default team, and also the names of removed
//! pipelines, whose history and data may remain. Tokens and protections need no change.

use swell_records::{
    lifecycle::ReleaseNumbers,
    pipeline::Pipeline,
    repository::Repository,
    tables::{Scan, Tables, TablesError},
    team::{Owned, Ownership},
};
use swell_values::ids::TeamName;

pub(super) fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    let mut all = Vec::new();
    tables.for_each(Scan::all(), |one: Repository| all.push(Owned::Repository(one.name)))?;
    tables.for_each(Scan::all(), |one: Pipeline| all.push(Owned::Pipeline(one.name)))?;
    tables.for_each(Scan::all(), |one: ReleaseNumbers| all.push(Owned::Pipeline(one.pipeline)))?;

    for owned in all {
        tables.put(&Ownership { owned, team: Some(TeamName::default()) })?;
    }
    Ok(())
}
