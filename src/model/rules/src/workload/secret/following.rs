//! Notices that a command has changed the passwords that an application gets. Running instances
//! keep the values that they started with, so their targets are marked for a restart.

use std::collections::BTreeMap;

use swell_records::{
    fleet::members,
    rejection::RuleError,
    rollout::{Deployment, OutdatedSetting, Setting},
    tables::{ReadTables, Tables, TablesError},
};
use swell_values::ids::{DeploymentId, ReleaseId};

use super::{
    access::{assigned_releases, given_to},
    versions::Pins,
};
use crate::context::Context;

/// The versions that the releases of an application got before a change.
pub(crate) struct Follower {
    application: DeploymentId,
    given: BTreeMap<ReleaseId, Option<Pins>>,
}

impl Follower {
    /// Reads what the releases that `application` runs get now.
    pub fn before<T: ReadTables>(
        tables: &T,
        application: DeploymentId,
    ) -> Result<Self, TablesError> {
        let deployment = Deployment::load(tables, &application)?;
        let warm = deployment.split.as_ref().map(|split| split.old.clone());
        let environment = &application.environment;

        let mut given = BTreeMap::new();
        for release in assigned_releases(tables, &deployment)?.into_iter().chain(warm) {
            let pins = given_to(tables, &release, environment)?.pins.remove(environment);
            given.insert(release, pins);
        }
        Ok(Self { application, given })
    }

    /// Marks all of the application's targets, if one of its releases now gets another version.
    pub fn follow<T: Tables>(self, context: &mut Context<'_, T>) -> Result<(), RuleError> {
        if Self::before(context.tables, self.application.clone())?.given == self.given {
            return Ok(());
        }
        let mut deployment = Deployment::load(context.tables, &self.application)?;
        let targets = members(context.tables, &deployment.environment)?;
        deployment.outdated =
            OutdatedSetting { targets, since: context.at, setting: Setting::Password };
        context.put_deployment(&mut deployment)
    }
}
