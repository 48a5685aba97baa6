//! Decides which work of earlier builds a protected environment trusts.
//!
//! An environment admits a build when a rollout of its release starts there. A release may enter
//! only if all work in its [`Lineage`] had been admitted when it was offered. So trust is
//! transitive, although no rule follows a chain of builds.

use std::collections::BTreeSet;

use swell_records::{
    build::{Build, Cause, cache::SavedCache},
    fleet::Environment,
    protection::Lineage,
    release::Release,
    rollout::{Deployment, deployment_key, deployments_of},
    secret::matches_branch,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};
use swell_values::ids::EnvironmentName;

/// Whether `environment` had admitted all work in `lineage`, under its current requirements.
pub(crate) fn is_trusted(environment: &Environment, lineage: &Lineage) -> bool {
    let Some(admissions) = &lineage.admissions else { return true };
    admissions.get(&environment.name) == Some(&generation(environment))
}

fn generation(environment: &Environment) -> u64 {
    environment.policy.generation.unwrap_or_default()
}

/// The protected environments that the release of a build is likely to enter. The build is offered
/// only what all of them trust. Missing one is safe, because it then refuses the release.
#[derive(Debug, Default)]
pub(crate) struct Destinations(Vec<Environment>);

impl Destinations {
    /// Those that accept the build's branch, among the environments that have its pipeline or are
    /// `named` by its pipeline file.
    pub fn of(
        tables: &impl ReadTables,
        build: &Build,
        named: &BTreeSet<EnvironmentName>,
    ) -> Result<Self, TablesError> {
        if build.is_of_fork() {
            return Ok(Self::default());
        }

        // `swell build --again` is the remedy for a refused release, so it must suit all of them.
        let mut environments: Vec<Environment> = Vec::new();
        if build.cause == Cause::Manual && build.reuse.is_forced {
            environments = tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
        } else {
            let mut names = named.clone();
            for deployment in deployments_of(tables, &build.pipeline)? {
                if deployment.is_in_use() || deployment.next.is_some() {
                    names.insert(deployment.environment);
                }
            }
            for name in names {
                environments.extend(tables.get::<Environment>(&key(name.as_str()))?);
            }
        }

        environments.retain(|environment| {
            let protection = &environment.policy.protection;
            let branches = &protection.branches;
            protection.is_set() && (branches.is_empty() || matches_branch(branches, &build.git_ref))
        });
        Ok(Self(environments))
    }

    /// Whether the build is bound for no protected environment.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all of them trust the work in `lineage`.
    pub fn trust(&self, lineage: &Lineage) -> bool {
        self.0.iter().all(|environment| is_trusted(environment, lineage))
    }

    /// Whether the artifact of `release` may be reused: it ran in all of them, and is trusted.
    pub fn trust_artifact(
        &self,
        tables: &impl ReadTables,
        release: &Release,
    ) -> Result<bool, TablesError> {
        let id = &release.id;
        for environment in &self.0 {
            let there: Option<Deployment> =
                tables.get(&deployment_key(&environment.name, &id.pipeline))?;
            if !there.is_some_and(|there| there.has_run(id) && !there.is_quarantined(id)) {
                return Ok(false);
            }
        }
        Ok(self.trust(&release.lineage))
    }
}

/// Admits the caches that the build of `release` saved. A release that may enter only because it
/// ran there before passes no trust on.
pub(crate) fn admit(
    tables: &mut impl Tables,
    environment: &Environment,
    release: &Release,
) -> Result<(), TablesError> {
    if !environment.policy.protection.is_set() || !is_trusted(environment, &release.lineage) {
        return Ok(());
    }
    for mut cache in caches_of_ref(&*tables, release)? {
        if cache.saved_by == release.build {
            cache.admissions.insert(environment.name.clone(), generation(environment));
            tables.put(&cache)?;
        }
    }
    Ok(())
}

/// Ends the trust in the caches of a quarantined release, and in the later caches of its branch,
/// which may derive from them.
pub(crate) fn withdraw(
    tables: &mut impl Tables,
    environment: &EnvironmentName,
    release: &Release,
) -> Result<(), TablesError> {
    for mut cache in caches_of_ref(&*tables, release)? {
        if cache.saved_by >= release.build && cache.admissions.remove(environment).is_some() {
            tables.put(&cache)?;
        }
    }
    Ok(())
}

/// The cache scope of builds that claim a ref which the servers do not follow.
pub(crate) fn claimed_scope(git_ref: &str) -> String {
    format!("by hand {git_ref}")
}

fn caches_of_ref(
    tables: &impl ReadTables,
    release: &Release,
) -> Result<Vec<SavedCache>, TablesError> {
    let mut caches = Vec::new();
    for scope in [release.git_ref.clone(), claimed_scope(&release.git_ref)] {
        let prefix = key(release.id.pipeline.as_str()).then(scope.as_str());
        caches.extend(tables.scan::<SavedCache>(&Scan::prefix(prefix), SCAN_RECORDS_MAX)?);
    }
    Ok(caches)
}
