//! The permissions that commands on deployments, and on their rollouts, tasks and domains, need.

use swell_records::{
    clone::CloneAction,
    data::{DataAction, Volume},
    domain::{CertificateChoice, Domain, DomainAction, NewDomain, Site},
    fleet::{Environment, EnvironmentAction},
    placement::PlacementAction,
    protection::ProtectionAction,
    rejection::{Rejection, RuleError},
    rollout::{
        Deployment, Purpose, RolloutAction, RolloutHead, RolloutState, default_goal, deployment_key,
    },
    tables::{ReadTables, key},
    task::{TaskAction, TaskRun},
    team::TeamRejection,
};
use swell_values::{
    ids::{EnvironmentName, PipelineName, ReleaseId, RolloutId},
    principal::Principal,
    subject::Subject,
};

use super::{Checked, Proposer};
use crate::authorization::{
    access::{Permission, Resource},
    ownership,
};

impl<T: ReadTables> Proposer<'_, T> {
    /// Checks `permission` on the deployment of `pipeline` in `environment`.
    pub(super) fn may_in(
        &self,
        permission: Permission,
        environment: &EnvironmentName,
        pipeline: &PipelineName,
    ) -> Checked {
        self.may(permission, &Resource::deployment(environment, pipeline))?;

        // An environment that a restore has lost may have been protected.
        if self.tables.get::<Environment>(&key(environment.as_str()))?.is_none() {
            return match self.tables.get::<Deployment>(&deployment_key(environment, pipeline))? {
                Some(_) => self.administers(),
                None => Err(Rejection::NotFound(Subject::Environment(environment.clone())).into()),
            };
        }
        Ok(())
    }

    pub(super) fn environment(&self, action: &EnvironmentAction) -> Checked {
        match action {
            EnvironmentAction::Undeploy { name, pipeline, .. } => {
                self.may_in(Permission::Undeploy, name, pipeline)
            }
            EnvironmentAction::ClearQuarantine { name, release } => {
                self.may_in(Permission::LiftQuarantine, name, &release.pipeline)
            }
            EnvironmentAction::Restart { name, pipeline, .. } => {
                self.may_in(Permission::Restart, name, pipeline)
            }
            EnvironmentAction::RotateSecret { name, pipeline, .. } => {
                self.may_in(Permission::Deploy, name, pipeline)
            }
            EnvironmentAction::AdoptPassword { name, pipeline, .. } => {
                self.may_in(Permission::ManageSecrets, name, pipeline)?;
                self.may_in(Permission::Restart, name, pipeline)
            }
            EnvironmentAction::Create { .. }
            | EnvironmentAction::Edit { .. }
            | EnvironmentAction::Rename { .. }
            | EnvironmentAction::Remove { .. }
            | EnvironmentAction::Freeze { .. }
            | EnvironmentAction::Unfreeze { .. }
            | EnvironmentAction::Heal { .. }
            | EnvironmentAction::MoveInstances { .. }
            | EnvironmentAction::AdvanceRestart { .. }
            | EnvironmentAction::CatchUp { .. }
            | EnvironmentAction::StartRotation { .. }
            | EnvironmentAction::StopWarmRelease { .. }
            | EnvironmentAction::WatchFlags { .. }
            | EnvironmentAction::RecordFailingRequests { .. } => self.administers(),
        }
    }

    pub(super) fn rollout(&self, action: &RolloutAction) -> Checked {
        if let RolloutAction::Create { environment, release, options, .. }
        | RolloutAction::Reconfigure { environment, release, options, .. } = action
            && (options.skips_bakes || options.skips_rehearsal)
        {
            self.may_in(Permission::SkipGate, environment, &release.pipeline)?;
        }

        match action {
            RolloutAction::Create { environment, release, purpose: Purpose::Rollback, .. } => {
                self.roll_back(environment, release)
            }
            RolloutAction::Create { environment, release, purpose: Purpose::Deploy, .. }
            | RolloutAction::Reconfigure { environment, release, .. } => {
                self.may_in(Permission::Deploy, environment, &release.pipeline)
            }
            RolloutAction::ApplyAccessory(wanted) => {
                let id = &wanted.deployment;
                self.may_in(Permission::Deploy, &id.environment, &id.pipeline)?;
                self.may_in(Permission::Restart, &id.environment, &id.pipeline)
            }
            RolloutAction::Pause { rollout, .. } => self.stop(Permission::Pause, *rollout),
            RolloutAction::Abort { rollout, .. } => self.stop(Permission::Abort, *rollout),
            RolloutAction::Resume { rollout } => {
                self.may_steer(Permission::Resume, &self.head(*rollout)?)
            }
            RolloutAction::Promote { rollout, .. } | RolloutAction::SkipBakes { rollout, .. } => {
                self.may_steer(Permission::SkipGate, &self.head(*rollout)?)
            }
            RolloutAction::Start { .. }
            | RolloutAction::StartAccessories { .. }
            | RolloutAction::TakeSnapshots { .. }
            | RolloutAction::Rehearse { .. }
            | RolloutAction::EndHold { .. }
            | RolloutAction::Reject { .. }
            | RolloutAction::AssignTargets { .. }
            | RolloutAction::RecordElapsed { .. }
            | RolloutAction::RecordVerdict { .. }
            | RolloutAction::BeginRound { .. }
            | RolloutAction::Watch { .. }
            | RolloutAction::ShortenBake { .. }
            | RolloutAction::PassFix { .. }
            | RolloutAction::ReplaceCanary { .. }
            | RolloutAction::Warn { .. }
            | RolloutAction::RecordNewErrors { .. }
            | RolloutAction::RevertTargets { .. }
            | RolloutAction::FinishRollback { .. } => self.administers(),
        }
    }

    fn roll_back(&self, environment: &EnvironmentName, to: &ReleaseId) -> Checked {
        self.may_in(Permission::RollBack, environment, &to.pipeline)?;
        if to.pipeline.is_accessory() {
            self.may_in(Permission::Restart, environment, &to.pipeline)?;
        }

        match self.tables.get::<Deployment>(&deployment_key(environment, &to.pipeline))? {
            Some(deployment) if self.goes_further(&deployment, to)? => {
                self.may_in(Permission::RollBackFurther, environment, &to.pipeline)
            }
            _ => Ok(()),
        }
    }

    /// Whether a rollback goes beyond the previous good release, at once or as the second in a row.
    fn goes_further(&self, deployment: &Deployment, to: &ReleaseId) -> Result<bool, RuleError> {
        if deployment.stable.as_ref() == Some(to) && deployment.rollback.is_none() {
            let running = deployment.rollout.map(|id| self.head(id)).transpose()?;
            return Ok(running.is_some_and(|running| running.purpose == Purpose::Rollback));
        }
        if default_goal(self.tables, deployment)?.as_ref() != Some(to) {
            return Ok(true);
        }

        let deployed = deployment.history.iter().filter(|past| past.end == RolloutState::Deployed);
        for past in deployed.take_while(|past| past.release != *to) {
            let head: Option<RolloutHead> = self.tables.get(&key(past.rollout.0))?;
            if head.is_some_and(|head| head.purpose == Purpose::Rollback) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Stopping a deploy is safe. Stopping a rollback keeps a bad release in service.
    fn stop(&self, permission: Permission, id: RolloutId) -> Checked {
        let head = self.head(id)?;
        self.may_steer(permission, &head)?;
        if head.purpose == Purpose::Rollback && !self.is(&head.by) {
            self.may_steer(Permission::StopRollback, &head)?;
        }
        Ok(())
    }

    fn is(&self, other: &Principal) -> bool {
        other.role.is_person() && other.name == self.principal.name
    }

    fn head(&self, id: RolloutId) -> Result<RolloutHead, RuleError> {
        self.numbered(id.0, Subject::Rollout(id))
    }

    fn may_steer(&self, permission: Permission, head: &RolloutHead) -> Checked {
        let deployment = Resource::deployment(&head.environment, &head.pipeline);
        self.may_on_part(permission, &deployment, Subject::Rollout(head.id))
    }

    pub(super) fn task(&self, action: &TaskAction) -> Checked {
        match action {
            TaskAction::Request { environment, pipeline, .. } => {
                self.may_in(Permission::RunCommand, environment, pipeline)?;
                ownership::check_environment(self.tables, pipeline, environment)
            }
            TaskAction::Cancel { id, .. } | TaskAction::Resolve { id, .. } => {
                let run: TaskRun = self.numbered(id.0, Subject::Task(*id))?;
                let deployment = Resource::deployment(&run.environment, &run.release.pipeline);
                self.may_on_part(Permission::RunCommand, &deployment, Subject::Task(*id))
            }
            TaskAction::Start { .. } | TaskAction::End { .. } => self.reports(),
            TaskAction::RunScheduled { .. } | TaskAction::Advance { .. } => self.administers(),
        }
    }

    pub(super) fn protection(&self, action: &ProtectionAction) -> Checked {
        match action {
            ProtectionAction::Hold { environment, pipeline, .. } => {
                self.may_in(Permission::Hold, environment, pipeline)
            }
            ProtectionAction::LiftHold { environment, pipeline } => {
                self.may_in(Permission::LiftHold, environment, pipeline)
            }
            ProtectionAction::Approve { rollout, .. } => {
                self.may_steer(Permission::Approve, &self.head(*rollout)?)
            }
            ProtectionAction::Protect { .. }
            | ProtectionAction::AddWindow { .. }
            | ProtectionAction::RemoveWindow { .. }
            | ProtectionAction::AdvanceWindow { .. }
            | ProtectionAction::OverrideFreeze { .. }
            | ProtectionAction::RecordPromotion { .. } => self.administers(),
        }
    }

    pub(super) fn placement(&self, action: &PlacementAction) -> Checked {
        match action {
            PlacementAction::Scale { deployment: id, .. } => {
                self.may_in(Permission::Scale, &id.environment, &id.pipeline)?;
                ownership::check_environment(self.tables, &id.pipeline, &id.environment)
            }
            PlacementAction::Move(_) | PlacementAction::FinishDepartures { .. } => {
                self.administers()
            }
        }
    }

    pub(super) fn data(&self, action: &DataAction) -> Checked {
        let permission = match action {
            DataAction::TakeSnapshot { .. } => Permission::RunCommand,
            DataAction::Restore(_)
            | DataAction::Move { .. }
            | DataAction::Cancel { .. }
            | DataAction::Import { .. }
            | DataAction::Export { .. }
            | DataAction::Remove { .. } => Permission::ManageData,
            DataAction::Report { .. }
            | DataAction::ExtendWal { .. }
            | DataAction::FailWal { .. } => {
                return self.reports();
            }
            DataAction::Advance { .. }
            | DataAction::RecordCopy { .. }
            | DataAction::RecordDamage { .. }
            | DataAction::Adopt(_) => return self.administers(),
        };
        let id = action.deployment();
        self.may_in(permission, &id.environment, &id.pipeline)?;
        // Whoever has the name now did not write the data of a removed pipeline.
        let volume = action.volume().map_or(Ok(None), |key| Volume::load(self.tables, key))?;
        if volume.is_some_and(|volume| volume.is_orphaned) { self.administers() } else { Ok(()) }
    }

    pub(super) fn clones(&self, action: &CloneAction) -> Checked {
        match action {
            CloneAction::Advance { .. } => self.administers(),
            CloneAction::Report { .. } => self.reports(),
            CloneAction::Open(request) => {
                let id = &request.volume.deployment;
                self.may_in(Permission::ManageData, &id.environment, &id.pipeline)?;
                self.may_in(Permission::RunCommand, &id.environment, &id.pipeline)
            }
        }
    }

    pub(super) fn domain(&self, action: &DomainAction) -> Checked {
        match action {
            DomainAction::Add(new) => self.add_domain(new),
            DomainAction::Remove { name } => {
                let all = Domain::all(self.tables)?;
                let mut named = all.iter().filter(|domain| domain.site.name == *name);
                named.try_for_each(|domain| self.may_manage(&domain.site))
            }
            DomainAction::StartMaintenance { deployment: id, .. }
            | DomainAction::EndMaintenance { deployment: id } => {
                self.may_in(Permission::SetMaintenance, &id.environment, &id.pipeline)
            }
            DomainAction::RecordFrontend { .. } | DomainAction::Keep { .. } => self.reports(),
        }
    }

    fn add_domain(&self, new: &NewDomain) -> Checked {
        let Site { name, target } = &new.site;
        let Some(pipeline) = target.pipeline() else { return self.administers() };
        self.may_in(Permission::ManageDomains, target.environment(), pipeline)?;

        // The servers would call this authority, and later orders of all teams would use it.
        if matches!(new.certificate, CertificateChoice::From(_)) {
            self.administers()?;
        }

        ownership::check_environment(self.tables, pipeline, target.environment())?;
        let team = ownership::team_of(self.tables, pipeline)?;
        if !team.domains.iter().any(|allowed| name.is_within(allowed)) {
            let host = name.pattern().fixed().to_owned();
            return Err(TeamRejection::DomainNotAllowed { team: team.name, host }.into());
        }
        self.check_hosts_free(&new.site)
    }

    /// Rejects a site with a host that leads to something that the principal does not manage,
    /// whatever the request says about replacing or sharing. The refusal does not say to what.
    fn check_hosts_free(&self, site: &Site) -> Checked {
        let all = Domain::all(self.tables)?;
        let mut foreign = Vec::new();
        for other in all.iter().filter(|other| other.site.name.shares_hosts_with(&site.name)) {
            if !self.rights.allows(self.tables, Permission::ManageDomains, &owner(&other.site))? {
                foreign.push(other);
            }
        }

        match crate::network::domain::ownership::check(self.tables, site, &foreign) {
            Err(RuleError::Rejected(_)) => {
                Err(TeamRejection::HostTaken(site.name.host().to_owned()).into())
            }
            checked => checked,
        }
    }

    fn may_manage(&self, site: &Site) -> Checked {
        let subject = Subject::Domain(site.name.to_string());
        self.may_on_part(Permission::ManageDomains, &owner(site), subject)
    }
}

fn owner(site: &Site) -> Resource {
    let service = site.target.service();
    service.map_or(Resource::Site, |service| Resource::Deployment(service.deployment()))
}
