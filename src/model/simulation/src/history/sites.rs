//! What users see without a deploy: domains, maintenance pages and flags. Also the leader's
//! readings of failing requests.

use swell_records::{
    domain::{CertificateChoice, Domain, DomainAction, DomainTarget, NewDomain, Site},
    failing_requests::{FailingRequests, RequestFault},
    flag::{FlagAction, FlagEdit, watch::FlagWatchStep},
    fleet::EnvironmentAction,
    rollout::{Deployment, Setting},
};
use swell_values::{service::ServiceKey, testing::name};

use super::{History, Step};
use crate::state;

const HOSTS: [&str; 2] = ["a.example.com", "b.example.com"];

impl History {
    pub(super) fn change_site(&mut self) -> Step {
        let Some(deployment) = self.draw_deployment() else { return Ok(()) };
        let host = name(self.random.pick(&HOSTS).unwrap());
        let id = deployment.id();
        let action = match self.random.below(12) {
            0..=2 => {
                let Deployment { pipeline, environment, .. } = deployment;
                let service = ServiceKey { pipeline, environment, service: name("web") };
                DomainAction::Add(Box::new(NewDomain {
                    site: Site { name: host, target: DomainTarget::Service(service) },
                    replaces: self.random.chance(50),
                    shares: false,
                    certificate: CertificateChoice::Never,
                }))
            }
            3 => DomainAction::Remove { name: host },
            4 => DomainAction::StartMaintenance { deployment: id, message: None },
            5..=6 => DomainAction::EndMaintenance { deployment: id },
            7..=8 => return self.toggle_failing(deployment),
            _ => return self.change_flag(deployment),
        };
        self.person(action)?;

        let is_restarting =
            |it: &Deployment| it.outdated.setting == Setting::Address && !it.outdated.is_empty();
        if self.world.tables.records::<Deployment>().any(is_restarting) {
            self.note("address changed");
        }
        Ok(())
    }

    /// No program is told a domain that leads elsewhere.
    pub(super) fn check_addresses(&self, deployment: &Deployment) -> Step {
        if deployment.pipeline.is_accessory() || !deployment.is_in_use() {
            return Ok(());
        }
        let id = deployment.id();
        let domains = Domain::leading_to(&self.world.tables, &id).unwrap();
        for (_, url) in &deployment.addresses.named {
            if !domains.iter().any(|domain| url.ends_with(domain.site.name.host())) {
                return Err(format!("sites: {id} is told {url}, which does not lead to it"));
            }
        }
        Ok(())
    }

    fn change_flag(&mut self, Deployment { environment, pipeline, .. }: Deployment) -> Step {
        let edit = match self.random.below(5) {
            0 => FlagEdit::Remove,
            1 => FlagEdit::Undo,
            _ => FlagEdit::Set {
                shares: Default::default(),
                users: [(format!("u{}", self.random.below(3)), "on".to_owned())].into(),
                unlisted: Default::default(),
            },
        };
        let action = FlagAction { environment, pipeline, name: name("banner"), edit, why: None };
        self.attempt("flag changed", action)
    }

    /// Lets the leader record that the users' requests have begun to fail, or no longer do.
    pub(super) fn toggle_failing(&mut self, deployment: Deployment) -> Step {
        let failing = FailingRequests {
            requests: 100,
            errors: 50,
            fault: RequestFault::Unknown,
            ..Default::default()
        };
        let failing = if deployment.failing.is_some() { None } else { Some(failing) };
        let Deployment { environment: name, pipeline, .. } = deployment;
        self.lead(EnvironmentAction::RecordFailingRequests { name, pipeline, failing })
    }

    /// Lets the leader record that no requests fail any more, and that the flags are harmless.
    pub(super) fn end_alarms(&mut self) -> Step {
        for deployment in state::deployments(&self.world.tables) {
            if deployment.flag_watch.is_some() {
                self.lead(EnvironmentAction::WatchFlags {
                    name: deployment.environment.clone(),
                    pipeline: deployment.pipeline.clone(),
                    revision: deployment.revision,
                    step: FlagWatchStep::End,
                })?;
            }
            if deployment.failing.is_some() {
                self.toggle_failing(deployment)?;
            }
        }
        Ok(())
    }
}
