//! The permissions that commands on repositories, pipelines, builds, images and secrets need.

use swell_records::{
    build::{Build, BuildAction},
    image::ImageAction,
    pipeline::{
        Pipeline, PipelineAction, PipelineEdit, Source, SourceAccessEdit,
        scheduling::SchedulingEdit,
    },
    rejection::Rejection,
    repository::RepositoryAction,
    secret::{Content, NewVersion, SecretAction},
    tables::{ReadTables, key},
    team::{Owned, Team, TeamRejection},
    trigger::{Trigger, TriggerAction},
};
use swell_values::{
    ids::{EnvironmentName, PipelineName, RepositoryName},
    secret::SecretId,
    subject::Subject,
};

use super::{Checked, Proposer};
use crate::authorization::{
    access::{Permission, Resource, team_of_image_name},
    ownership,
};

impl<T: ReadTables> Proposer<'_, T> {
    pub(super) fn repository(&self, action: &RepositoryAction) -> Checked {
        let may = |permission, name: &RepositoryName| {
            self.may(permission, &Resource::Repository(name.clone()))
        };
        match action {
            RepositoryAction::Create { team, .. } => {
                self.may(Permission::Create, &Resource::Team(team.clone().unwrap_or_default()))
            }
            RepositoryAction::Push { repository, .. } => may(Permission::Push, repository),
            RepositoryAction::Protect { repository, .. } => may(Permission::Configure, repository),
            RepositoryAction::Unprotect { repository: name, .. }
            | RepositoryAction::SetDefaultBranch { name, .. } => {
                may(Permission::ChangeSource, name)
            }
            RepositoryAction::Rename { name, .. } | RepositoryAction::Remove { name } => {
                may(Permission::Manage, name)
            }
            RepositoryAction::MergeBundles { .. } => self.administers(),
        }
    }

    pub(super) fn pipeline(&self, action: &PipelineAction) -> Checked {
        match action {
            PipelineAction::Create { source, team, .. } => {
                let team = team.clone().unwrap_or_default();
                self.may(Permission::Create, &Resource::Team(team.clone()))?;
                self.may_build_from(&ownership::team(self.tables, &team)?, source)
            }
            PipelineAction::Edit { name, edit } => self.edit(name, edit),
            PipelineAction::Rename { name, .. } | PipelineAction::Remove { name } => {
                self.may_on(Permission::Manage, name)
            }
            PipelineAction::SkipPush { .. } | PipelineAction::SkipTags { .. } => self.administers(),
        }
    }

    fn edit(&self, name: &PipelineName, edit: &PipelineEdit) -> Checked {
        let PipelineEdit {
            source,
            access,
            file,
            scheduling,
            concurrency: _,
            supersede: _,
            retention_releases: _,
            retention_age: _,
            retention_history: _,
        } = edit;
        self.may_on(Permission::Configure, name)?;
        if affects_other_pipelines(scheduling) {
            self.administers()?;
        }

        // These settings decide whose code runs with the pipeline's data and secrets.
        if source.is_some() || file.is_some() || **access != SourceAccessEdit::default() {
            self.may_on(Permission::ChangeSource, name)?;
        }

        let before: Option<Pipeline> = self.tables.get(&key(name.as_str()))?;
        let kept = before.map(|before| before.access.submodule_repositories).unwrap_or_default();
        let added = access.submodule_repositories.iter().flat_map(|all| all.difference(&kept));
        let team = ownership::team_of(self.tables, name)?;

        // The secret of a login may be a shared one, which also opens other teams' repositories.
        let login = access.login.as_ref().map(|login| Source::Remote(login.address.clone()));
        for source in added.cloned().map(Source::Hosted).chain(source.clone()).chain(login) {
            // The owner of only this pipeline must not reach the team's other repositories.
            self.may(Permission::Manage, &Resource::Team(team.name.clone()))?;
            self.may_build_from(&team, &source)?;
        }
        Ok(())
    }

    /// Whoever can build a repository can read it, so a team builds only what is its own.
    fn may_build_from(&self, team: &Team, source: &Source) -> Checked {
        match source {
            Source::Hosted(repository) => {
                self.may(Permission::Read, &Resource::Repository(repository.clone()))?;
                let owner = Owned::Repository(repository.clone()).team(self.tables)?;
                if owner.as_ref() == Some(&team.name) {
                    return Ok(());
                }
                let team = team.name.clone();
                Err(TeamRejection::ForeignRepository { team, repository: repository.clone() }
                    .into())
            }
            Source::Remote(_) if ownership::may_name_any_source(self.tables, team)? => Ok(()),
            Source::Remote(address) => ownership::check_source(team, address),
        }
    }

    pub(super) fn trigger(&self, action: &TriggerAction) -> Checked {
        match action {
            TriggerAction::Set { pipeline, settings } => {
                self.may_on(Permission::Configure, pipeline)?;

                // Builds of forks run the code of strangers on the site's runners.
                let before: Option<Trigger> = self.tables.get(&key(pipeline.as_str()))?;
                let had_forks = before.is_some_and(|before| before.settings.forks);
                if settings.forks && !had_forks { self.administers() } else { Ok(()) }
            }
            TriggerAction::SetForge(_)
            | TriggerAction::RemoveForge { .. }
            | TriggerAction::Deliver { .. }
            | TriggerAction::RecordListing { .. }
            | TriggerAction::RecordPollFailure { .. }
            | TriggerAction::RecordStatuses { .. } => self.administers(),
        }
    }

    pub(super) fn build(&self, action: &BuildAction) -> Checked {
        match action {
            BuildAction::Request { pipeline, .. } => self.may_on(Permission::Build, pipeline),
            BuildAction::ImportArtifact { pipeline, .. } => {
                self.may_on(Permission::Upload, pipeline)
            }
            BuildAction::Cancel { build, .. } | BuildAction::Retry { build } => {
                let subject = Subject::Build(*build);
                let found: Build = self.numbered(build.0, subject.clone())?;
                self.may_on_part(Permission::Build, &Resource::Pipeline(found.pipeline), subject)
            }
            BuildAction::Acknowledge { .. }
            | BuildAction::RecordPhase { .. }
            | BuildAction::RecordFacts { .. }
            | BuildAction::RecordImage { .. }
            | BuildAction::Succeed { .. }
            | BuildAction::EndAttempt { .. } => self.reports(),
            BuildAction::Assign { .. } => self.administers(),
        }
    }

    pub(super) fn image(&self, action: &ImageAction) -> Checked {
        let (ImageAction::Import { name, .. } | ImageAction::Remove { name }) = action;
        self.may(Permission::ManageImages, &Resource::Image(name.to_string()))?;

        // A digest belongs to no single team, and removing it removes the names of all teams.
        match team_of_image_name(self.tables, name.as_str())? {
            Some(_) => Ok(()),
            None => self.administers(),
        }
    }

    pub(super) fn secret(&self, action: &SecretAction) -> Checked {
        match action {
            SecretAction::RecordRead { user: Some(_), .. } => self.reports(),
            SecretAction::RecordContents { .. } => self.administers(),
            // The servers' token for Vault can read the values of all teams.
            SecretAction::Set {
                version: Some(NewVersion { content: Content::Vault(_), .. }),
                ..
            } => self.administers(),
            SecretAction::Set { id, environment, .. }
            | SecretAction::Remove { id, environment, .. } => {
                self.manages_secret(id, environment.as_ref())
            }
            SecretAction::RecordRead { id, user: None, .. } | SecretAction::Revoke { id, .. } => {
                self.manages_secret(id, None)
            }
        }
    }

    fn manages_secret(&self, id: &SecretId, environment: Option<&EnvironmentName>) -> Checked {
        let Some(pipeline) = &id.pipeline else {
            return self.may(Permission::ManageSecrets, &Resource::Site);
        };
        match environment {
            Some(environment) => self.may_in(Permission::ManageSecrets, environment, pipeline)?,
            None => self.may_on(Permission::ManageSecrets, pipeline)?,
        }

        // Only administrators set secrets in advance, because that reserves the pipeline's name.
        if self.tables.get::<Pipeline>(&key(pipeline.as_str()))?.is_none() {
            return Err(Rejection::NotFound(Subject::Pipeline(pipeline.clone())).into());
        }
        Ok(())
    }

    fn may_on(&self, permission: Permission, pipeline: &PipelineName) -> Checked {
        self.may(permission, &Resource::Pipeline(pipeline.clone()))
    }
}

/// Whether the edit changes priorities, chooses runners, or schedules builds by the second.
fn affects_other_pipelines(edit: &SchedulingEdit) -> bool {
    let SchedulingEdit { hotfix, background, runner_labels, cron } = edit;
    let has_seconds =
        cron.as_ref().is_some_and(|cron| cron.expression.split_whitespace().count() > 5);
    has_seconds || hotfix.is_some() || background.is_some() || runner_labels.is_some()
}
