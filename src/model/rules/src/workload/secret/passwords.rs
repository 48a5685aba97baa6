//! A password is part of the data (ADR 101). Whatever a release has pinned, it gets the version of
//! a secret that its accessory runs with. Of a secret that contains such a password, as a URL does,
//! it gets a version that contains the right one.
//!
//! [`Passwords::correct`] is that rule, and every grant to a service or a task passes through it.
//! This module only reads state.

use std::collections::BTreeMap;

use swell_records::{
    release::{Release, release_key},
    rollout::{Deployment, RolloutState},
    secret::{ReleaseSecrets, VersionId},
    tables::{ReadTables, TablesError},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName, ReleaseId, SecretName},
    units::Timestamp,
};

use super::lookup::{Candidates, Choice};

/// The versions of secrets that the accessories of one release run with.
pub(crate) struct Passwords {
    owner: DeploymentId,
    by_name: BTreeMap<SecretName, Password>,
    /// The versions that the application keeps. See [`Passwords::find_ahead`].
    ahead: Vec<VersionId>,
}

struct Password {
    version: VersionId,
    accessory: PipelineName,
    /// When the accessory's release was deployed.
    applied_at: Timestamp,
}

impl Passwords {
    /// Reads the running accessories that `release` defines. A release from before an accessory, or
    /// after it, uses another database, and so it keeps its own versions.
    pub fn of<T: ReadTables>(
        tables: &T,
        release: &Release,
        environment: &EnvironmentName,
    ) -> Result<Self, TablesError> {
        let owner = DeploymentId::new(&release.id.pipeline, environment);
        let mut passwords = Self { owner, by_name: BTreeMap::new(), ahead: Vec::new() };
        for name in release.file.accessory.keys() {
            let Ok(pipeline) = release.id.pipeline.with_accessory(name) else { continue };
            let accessory = Deployment::load(tables, &DeploymentId::new(&pipeline, environment))?;
            passwords.add_those_of(tables, &accessory)?;
        }
        if !passwords.by_name.is_empty() {
            passwords.find_ahead(tables)?;
        }
        Ok(passwords)
    }

    fn add_those_of<T: ReadTables>(
        &mut self,
        tables: &T,
        accessory: &Deployment,
    ) -> Result<(), TablesError> {
        let deployed = accessory.history.iter().find(|past| past.end == RolloutState::Deployed);
        let applied_at = deployed.map(|past| past.at).unwrap_or_default();

        for_each_running(tables, accessory, |running| {
            let version = running.version_id();
            let name = running.id.name.clone();
            // Accessories that share a secret are applied one after the other, and the application
            // can have only one version. It goes with the first that has moved on.
            if self.by_name.get(&name).is_none_or(|other| other.version.number < version.number) {
                let accessory = accessory.pipeline.clone();
                self.by_name.insert(name, Password { version, accessory, applied_at });
            }
        })
    }

    /// Finds the versions in which the application is ahead of its accessory.
    ///
    /// A person could change the password in the database, roll it out to the application, and
    /// never apply it to the accessory, whose variable PostgreSQL ignores. Version 0.2.0 allowed
    /// that, and so does a URL that is rotated before its password is known as a secret. The
    /// accessory's version no longer works then, so the application must not be taken back to it.
    fn find_ahead<T: ReadTables>(&mut self, tables: &T) -> Result<(), TablesError> {
        let Some(stable) = Deployment::load(tables, &self.owner)?.stable else { return Ok(()) };
        let Some(stable) = tables.get::<Release>(&release_key(&stable))? else { return Ok(()) };

        for version in self.pinned_by(tables, &stable.id)? {
            let Some(password) = self.by_name.get(&version.secret.name) else { continue };
            let accessory = password.accessory.accessory();
            let is_used = accessory.is_some_and(|name| stable.file.accessory.contains_key(&name));
            let is_behind = version.secret == password.version.secret
                && version.number <= password.version.number;
            if is_behind || !is_used {
                continue;
            }
            let name = version.secret.name.as_str();
            let candidates = Candidates::load(tables, Some(&self.owner.pipeline), name)?;
            let is_unapplied = |choice: &Choice<'_>| {
                choice.version_id() == version && choice.version.created_at > password.applied_at
            };
            if candidates.choices(Some(&self.owner.environment)).iter().any(is_unapplied) {
                self.ahead.push(version);
            }
        }
        Ok(())
    }

    /// The versions that `release` has pinned, and the passwords in those that do not fit.
    fn pinned_by<T: ReadTables>(
        &self,
        tables: &T,
        release: &ReleaseId,
    ) -> Result<Vec<VersionId>, TablesError> {
        let environment = &self.owner.environment;
        let pins = ReleaseSecrets::load(tables, release)?.pins.remove(environment);
        let mut versions = Vec::new();
        for (id, number) in pins.unwrap_or_default() {
            let candidates = Candidates::load(tables, Some(&release.pipeline), id.name.as_str())?;
            let mut choices = candidates.choices(Some(environment)).into_iter();
            let Some(pinned) = choices.find(|it| it.is(Some((&id, number)))) else { continue };
            versions.push(pinned.version_id());
            if !self.fits(pinned) {
                versions.extend(pinned.version.contains.iter().cloned());
            }
        }
        Ok(versions)
    }

    /// The version that a release gets in place of `chosen`, which is one of `candidates`. That is
    /// `chosen` itself if it has nothing to do with a password, or if no version fits better.
    pub fn correct<'s>(&self, candidates: &'s Candidates, chosen: Choice<'s>) -> Choice<'s> {
        let choices = candidates.choices(Some(&self.owner.environment));
        let found = if let Some(password) = self.version_of(&chosen.id.name) {
            choices.into_iter().find(|choice| choice.version_id() == *password)
        } else if self.fits(chosen) {
            None
        } else {
            let has_password = |choice: &Choice<'_>| self.contained_in(*choice).next().is_some();
            choices.into_iter().filter(has_password).find(|choice| self.fits(*choice))
        };
        found.unwrap_or(chosen)
    }

    /// Whether each password in `choice` is the one that its accessory has.
    pub fn fits(&self, choice: Choice<'_>) -> bool {
        self.contained_in(choice).all(|password| choice.version.contains.contains(password))
    }

    /// The accessory whose password `choice` is, or contains in some version.
    pub fn accessory_of(&self, choice: Choice<'_>) -> Option<&PipelineName> {
        let contained = self.contained_in(choice).map(|password| &password.secret.name);
        let name = contained.chain([&choice.id.name]).next()?;
        Some(&self.by_name.get(name)?.accessory)
    }

    /// The right versions of the passwords of which `choice` contains any version.
    fn contained_in<'p>(&'p self, choice: Choice<'p>) -> impl Iterator<Item = &'p VersionId> {
        // A shared secret may contain the passwords of other pipelines too.
        let is_own = |part: &&VersionId| {
            part.secret.pipeline.as_ref().is_none_or(|owner| *owner == self.owner.pipeline)
        };
        let parts = choice.version.contains.iter().filter(is_own);
        parts.filter_map(|part| self.version_of(&part.secret.name))
    }

    fn version_of(&self, name: &SecretName) -> Option<&VersionId> {
        let ahead = self.ahead.iter().find(|version| version.secret.name == *name);
        ahead.or(self.by_name.get(name).map(|password| &password.version))
    }
}

/// Visits the version that each pin of the stable release of `deployment` leads to.
pub(super) fn for_each_running<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    mut visit: impl FnMut(Choice<'_>),
) -> Result<(), TablesError> {
    let Some(stable) = &deployment.stable else { return Ok(()) };
    let environment = &deployment.environment;
    let pins = ReleaseSecrets::load(tables, stable)?.pins.remove(environment);
    for (id, number) in pins.unwrap_or_default() {
        let candidates = Candidates::load(tables, Some(&deployment.pipeline), id.name.as_str())?;
        let is_pinned = |choice: &Choice<'_>| choice.is(Some((&id, number)));
        if let Some(running) = candidates.choose(Some(environment), is_pinned) {
            visit(running);
        }
    }
    Ok(())
}
