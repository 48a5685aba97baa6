//! Reads the grants of a principal, and asks the decision about resources in state.

use swell_records::{
    access::{Forbidden, Lack, Permission},
    person::Person,
    rejection::{Rejection, RuleError},
    tables::{ReadTables, TablesError},
    team::{Grant, Grantee, Scope, TeamRole},
};
use swell_values::{
    ids::TeamName,
    principal::{Principal, Role},
};

use super::{
    decision::{Facts, Holder, decide},
    resource::Resource,
    visible::Visible,
};

/// What a principal may do, at the time of loading. Every method fails if state cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rights(Holder);

impl Rights {
    /// Reads the grants of `principal`, with one short scan for it and for each of its groups.
    pub fn load<T: ReadTables>(tables: &T, principal: &Principal) -> Result<Self, TablesError> {
        let mut grants = Vec::from_iter(grant_of_token(principal));
        for grantee in grantees(tables, principal)? {
            grants.extend(Grant::held_by(tables, &grantee)?);
        }

        // A viewer's token stays read-only, whatever else its holder may do.
        if principal.role == Role::Viewer {
            grants.iter_mut().for_each(|grant| grant.role = TeamRole::Viewer);
        }
        Ok(Self(Holder { role: principal.role, name: principal.name.clone(), grants }))
    }

    /// Reads the rights of the same principal from newer state.
    pub fn reload<T: ReadTables>(&self, tables: &T) -> Result<Self, TablesError> {
        Self::load(tables, &Principal::new(self.0.role, self.0.name.as_str()))
    }

    /// The grants that apply to the principal.
    pub fn grants(&self) -> &[Grant] {
        &self.0.grants
    }

    /// Whether the principal may do everything, so that nothing has to be filtered.
    pub fn is_administrator(&self) -> bool {
        decide(&self.0, Permission::Administer, &Facts::default()).is_ok()
    }

    /// Whether the principal has `permission` on `resource`.
    pub fn allows<T: ReadTables>(
        &self,
        tables: &T,
        permission: Permission,
        resource: &Resource,
    ) -> Result<bool, TablesError> {
        Ok(self.lack(tables, permission, resource)?.is_none())
    }

    /// Rejects a principal without `permission` on `resource`. A resource that the principal may
    /// not see is reported as missing.
    pub fn check<T: ReadTables>(
        &self,
        tables: &T,
        permission: Permission,
        resource: &Resource,
    ) -> Result<(), RuleError> {
        let Some(lack) = self.lack(tables, permission, resource)? else { return Ok(()) };
        let subject = resource.subject();
        if lack == Lack::Visibility {
            return Err(Rejection::NotFound(subject).into());
        }

        let environment = match resource {
            Resource::Deployment(id) => Some(id.environment.clone()),
            _ => None,
        };
        let forbidden = Forbidden { permission, subject, environment, lack };
        Err(Rejection::Forbidden(Box::new(forbidden)).into())
    }

    /// Like [`Rights::check`], for a request that may choose its environment later. On a pipeline,
    /// it passes if the action is allowed in any environment. The chosen one must be checked too.
    pub fn check_somewhere<T: ReadTables>(
        &self,
        tables: &T,
        permission: Permission,
        resource: &Resource,
    ) -> Result<(), RuleError> {
        use Permission::{Deploy, ReadOutput, Restart, RollBack, RunCommand, SetFlag};

        if let Resource::Pipeline(pipeline) = resource
            && matches!(permission, Deploy | ReadOutput | Restart | RollBack | RunCommand | SetFlag)
        {
            let limits = self.grants().iter().filter_map(|grant| grant.environments.as_ref());
            for environment in limits.flatten() {
                if self.allows(tables, permission, &Resource::deployment(environment, pipeline))? {
                    return Ok(());
                }
            }
        }
        self.check(tables, permission, resource)
    }

    /// The pipelines and repositories that the principal may read. Reads one small record for each
    /// that the cluster has. For a few resources, [`Rights::allows`] is cheaper.
    pub fn visible<T: ReadTables>(&self, tables: &T) -> Result<Visible, TablesError> {
        Visible::load(tables, &self.0)
    }

    fn lack<T: ReadTables>(
        &self,
        tables: &T,
        permission: Permission,
        resource: &Resource,
    ) -> Result<Option<Lack>, TablesError> {
        let facts = resource.facts(tables, &self.0, permission)?;
        Ok(decide(&self.0, permission, &facts).err())
    }
}

/// Whether code or settings from `principal` are trusted without proof of their origin. No grant
/// gives this permission, so the answer also holds for the author of an old record.
pub fn may_vouch(principal: &Principal) -> bool {
    let holder = Holder { role: principal.role, name: principal.name.clone(), grants: Vec::new() };
    decide(&holder, Permission::Vouch, &Facts::default()).is_ok()
}

/// A developer's or viewer's token has the role of the same name in the default team.
fn grant_of_token(principal: &Principal) -> Option<Grant> {
    let role = match principal.role {
        Role::Developer => TeamRole::Developer,
        Role::Viewer => TeamRole::Viewer,
        _ => return None,
    };
    Some(Grant {
        grantee: Grantee::Person(principal.name.clone()),
        scope: Scope::Team(TeamName::default()),
        role,
        environments: None,
    })
}

/// The names under which `principal` can hold grants.
fn grantees<T: ReadTables>(tables: &T, principal: &Principal) -> Result<Vec<Grantee>, TablesError> {
    match principal.role {
        Role::Developer | Role::Viewer | Role::Member => {
            let groups = groups_of(tables, principal)?.into_iter().map(Grantee::Group);
            Ok(groups.chain([Grantee::Person(principal.name.clone())]).collect())
        }
        Role::Service => Ok(Vec::from_iter(principal.name.parse().map(Grantee::ServiceAccount))),
        Role::Admin | Role::System | Role::Agent | Role::Gateway | Role::Runner | Role::Server => {
            Ok(Vec::new())
        }
    }
}

/// The groups that the identity provider last reported for a person.
fn groups_of<T: ReadTables>(tables: &T, person: &Principal) -> Result<Vec<String>, TablesError> {
    Ok(Person::get(tables, &person.name)?.into_iter().flat_map(|person| person.groups).collect())
}
