//! People who change what runs without a build: they rotate secrets, change settings and restart
//! services.

use swell_records::{
    fleet::EnvironmentAction,
    release::{Release, release_key},
    rollout::{Deployment, RolloutAction},
    secret::{Content, NewVersion, Scope, SecretAction},
};
use swell_rules::workload::secret::contents::password_change;
use swell_values::{ids::PipelineName, testing::name};

use super::{History, Step};
use crate::{features::Feature, state};

/// Sets a new version of the secret that all of `pipelines` use.
pub(super) fn set_secret(pipelines: &[PipelineName]) -> SecretAction {
    let pipelines = pipelines.iter().cloned().collect();
    SecretAction::Set {
        id: name("db"),
        environment: None,
        version: Some(NewVersion { content: Content::Sealed(vec![1]), is_text: true }),
        scope: Some(Box::new(Scope { pipelines, services: true, ..Scope::default() })),
        why: None,
    }
}

impl History {
    pub(super) fn change_secret(&mut self) -> Step {
        let id = name("db");
        let version = 1 + self.random.below(3) as u32;
        let action = match self.random.below(10) {
            0..=1 => SecretAction::Revoke { id, version, why: None },
            2 => SecretAction::RecordRead { id, version, user: None, why: Some("audit".into()) },
            3 => SecretAction::Remove { id, environment: None, force: false },
            4..=5 if self.has(Feature::Accessory) => return self.change_password(),
            _ => return self.rotate_secret(),
        };
        self.person(action).map(drop)
    }

    fn rotate_secret(&mut self) -> Step {
        self.person(set_secret(&self.pipelines))?;
        let Some(Deployment { environment, pipeline, .. }) = self.draw_deployment() else {
            return Ok(());
        };
        let secret = name("db");
        let rotate =
            EnvironmentAction::RotateSecret { name: environment, pipeline, secret, why: None };
        self.attempt("secret rotated", rotate)
    }

    /// Sets a new password, and says that an accessory's database has it.
    pub(super) fn change_password(&mut self) -> Step {
        self.person(set_secret(&self.pipelines))?;
        let mut accessories = state::deployments(&self.world.tables);
        accessories.retain(|deployment| deployment.pipeline.is_accessory());
        let Some(accessory) = self.random.pick(&accessories) else { return Ok(()) };
        let change = password_change(&self.world.tables, &accessory.id(), "db").unwrap();
        let Some(current) = change.as_ref().and_then(|it| it.versions.first()) else {
            return Ok(());
        };

        let password = current.version_id();
        let adopt = EnvironmentAction::AdoptPassword {
            name: accessory.environment.clone(),
            pipeline: accessory.pipeline.clone(),
            secret: name("db"),
            version: password.number,
            why: None,
        };
        let pipeline = accessory.id().owner().pipeline;
        let found = vec![(password.clone(), password)];
        self.lead(SecretAction::RecordContents { pipeline, found })?;
        self.attempt("password changed", adopt)
    }

    pub(super) fn restart_or_reconfigure(&mut self) -> Step {
        let Some(deployment) = self.draw_deployment() else { return Ok(()) };
        if self.random.chance(25) {
            return self.reconfigure(deployment);
        }

        let target = if self.random.chance(25) { Some(self.draw_target()) } else { None };
        let Deployment { environment: name, pipeline, .. } = deployment;
        let restart = EnvironmentAction::Restart { name, pipeline, target, why: None };
        self.attempt("restart asked for", restart)
    }

    fn reconfigure(&mut self, Deployment { environment, stable, .. }: Deployment) -> Step {
        let Some(release) = stable else { return Ok(()) };
        let mut file = Box::new(self.world.get::<Release>(release_key(&release)).file);
        for service in file.service.values_mut() {
            service.env.insert("LEVEL".into(), self.world.index.to_string());
        }

        let options = Default::default();
        let action = RolloutAction::Reconfigure { environment, release, file, why: None, options };
        self.attempt("settings changed", action)
    }
}
