//! Says which permission each command needs, and asks `access` before the command is applied. Every
//! match is exhaustive, so a new command does not compile until it is listed here.
//!
//! - `site`: commands on the cluster, its machines, tokens and teams
//! - `sources`: commands on repositories, pipelines, builds, images and secrets
//! - `deployments`: commands on what runs in an environment

mod deployments;
mod site;
mod sources;
#[cfg(test)]
mod tests;

use swell_records::{
    command::Action,
    rejection::{Rejection, RuleError},
    tables::{ReadTables, Record, key},
};
use swell_values::{principal::Principal, subject::Subject};

use crate::authorization::access::{Permission, Resource, Rights};

/// Rejects `action` unless `principal` may propose it.
///
/// # Errors
/// What the principal or its team lacks. A resource that it may not see is reported as missing.
pub fn check<T: ReadTables>(
    tables: &T,
    principal: &Principal,
    action: &Action,
) -> Result<(), RuleError> {
    let rights = Rights::load(tables, principal)?;
    if rights.is_administrator() {
        return Ok(());
    }

    let proposer = Proposer { tables, principal, rights };
    match action {
        Action::Cluster(_)
        | Action::Destination(_)
        | Action::Server(_)
        | Action::Person(_)
        | Action::Registry(_)
        | Action::Archive(_)
        | Action::Artifact(_)
        | Action::Certificate(_) => proposer.administers(),
        Action::Cache(_) => proposer.reports(),
        Action::Token(action) => proposer.token(action),
        Action::Identity(action) => proposer.identity(action),
        Action::Fleet(action) => proposer.fleet(action),
        Action::Restore(action) => proposer.restore(action),
        Action::Team(action) => proposer.team(action),
        Action::Repository(action) => proposer.repository(action),
        Action::Pipeline(action) => proposer.pipeline(action),
        Action::Trigger(action) => proposer.trigger(action),
        Action::Build(action) => proposer.build(action),
        Action::Image(action) => proposer.image(action),
        Action::Secret(action) => proposer.secret(action),
        Action::Environment(action) => proposer.environment(action),
        Action::Rollout(action) => proposer.rollout(action),
        Action::Task(action) => proposer.task(action),
        Action::Protection(action) => proposer.protection(action),
        Action::Placement(action) => proposer.placement(action),
        Action::Data(action) => proposer.data(action),
        Action::Clone(action) => proposer.clones(action),
        Action::Domain(action) => proposer.domain(action),
        Action::AllowDataLoss(action) => check(tables, principal, action),
        Action::Flag(flag) => {
            proposer.may_in(Permission::SetFlag, &flag.environment, &flag.pipeline)
        }
    }
}

type Checked = Result<(), RuleError>;

/// The principal of a command, who is neither an administrator nor one of the servers' actors.
struct Proposer<'a, T> {
    tables: &'a T,
    principal: &'a Principal,
    rights: Rights,
}

impl<T: ReadTables> Proposer<'_, T> {
    fn may(&self, permission: Permission, resource: &Resource) -> Checked {
        self.rights.check(self.tables, permission, resource)
    }

    /// Checks a command on `part` of `resource`. If that is hidden, the refusal does not name it.
    fn may_on_part(&self, permission: Permission, resource: &Resource, part: Subject) -> Checked {
        match self.may(permission, resource) {
            Err(RuleError::Rejected(Rejection::NotFound(_))) => {
                Err(Rejection::NotFound(part).into())
            }
            checked => checked,
        }
    }

    /// For the commands of administrators and of the servers' actors.
    fn administers(&self) -> Checked {
        self.may(Permission::Administer, &Resource::Site)
    }

    /// For the commands that a server proposes in the name of a machine.
    fn reports(&self) -> Checked {
        self.may(Permission::Report, &Resource::Site)
    }

    fn numbered<R: Record>(&self, number: u64, subject: Subject) -> Result<R, RuleError> {
        self.tables.get(&key(number))?.ok_or_else(|| Rejection::NotFound(subject).into())
    }
}
