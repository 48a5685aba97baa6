//! Generates the page of permissions by asking `decide`. The page is thus the recorded matrix: any
//! change of the decision fails the test until someone has read the difference.

use swell_records::team::{Grant, Grantee, Scope, TeamRole};
use swell_rules::authorization::access::{Facts, Holder, Owner, Permission, decide};
use swell_values::principal::Role;

use super::text::{capitalized, code, table};

const INTRODUCTION: &str = "\
# Permissions

This page records who may do what. [The guide to teams](../guides/teams.md) shows how to give roles.
Administrators may do everything.

*Unprotected* means only in an environment that is not protected. For `change-source`, it means only
while the pipeline is in no protected environment.";

const OTHERS: &str = "\
## Special cases

- A *developer token* is a developer in the default team.
- A *named operator* is a developer whom `swell env protect --operator` names, in that environment.
- The *service account* has the role owner.
- *Other environment* is an owner whose grant is limited to another environment. Such a grant also
  gives this much for actions that concern no environment, such as a push.
- *Other team* is an owner of another team, or of another pipeline.
- A *machine* is an agent, a gateway or a runner. It also gets the files and secrets of its own
  work.";

/// Someone who asks about the pipeline `shop` in production.
struct Case {
    holder: Holder,
    facts: Facts,
}

impl Case {
    fn new(team: &str, role: TeamRole) -> Self {
        let grant = Grant {
            grantee: Grantee::Person("ada".to_owned()),
            scope: Scope::Team(team.parse().unwrap()),
            role,
            environments: None,
        };
        let facts = Facts {
            owner: Owner::Team(team.parse().unwrap()),
            pipelines: vec!["shop".parse().unwrap()],
            environment: "production".parse().ok(),
            ..Facts::default()
        };
        Self {
            holder: Holder { role: Role::Member, name: "ada".to_owned(), grants: vec![grant] },
            facts,
        }
    }

    fn changed(role: TeamRole, change: impl FnOnce(&mut Self)) -> Self {
        let mut case = Self::new("pay", role);
        change(&mut case);
        case
    }

    fn on(role: TeamRole, scope: Scope) -> Self {
        Self::changed(role, |case| case.holder.grants[0].scope = scope)
    }

    fn answer(&self, permission: Permission) -> String {
        let is_allowed = |is_protected| {
            decide(&self.holder, permission, &Facts { is_protected, ..self.facts.clone() }).is_ok()
        };
        let answer = match [false, true].map(is_allowed) {
            [true, true] => "yes",
            [true, false] => "unprotected",
            [false, true] => panic!("a protection gives {permission:?}"),
            [false, false] => "-",
        };
        answer.to_owned()
    }
}

fn of_roles() -> String {
    let rows = Permission::ALL.iter().map(|&permission| {
        let mut row = vec![code(permission.name()), capitalized(permission.phrase())];
        row.extend(TeamRole::ALL.map(|role| Case::new("pay", role).answer(permission)));
        row
    });
    table(&["Permission", "Meaning", "Viewer", "Developer", "Operator", "Owner"], rows)
}

fn of_special_cases() -> String {
    let staging = ["staging".parse().unwrap()].into();
    let cases = [
        Case::new("default", TeamRole::Developer),
        Case::changed(TeamRole::Developer, |case| case.facts.operators = ["ada".to_owned()].into()),
        Case::changed(TeamRole::Owner, |case| case.holder.role = Role::Service),
        Case::changed(TeamRole::Owner, |case| case.holder.grants[0].environments = Some(staging)),
        Case::on(TeamRole::Owner, Scope::Team("search".parse().unwrap())),
        Case::changed(TeamRole::Owner, |case| case.holder.grants.clear()),
        Case::changed(TeamRole::Owner, |case| case.holder.role = Role::Agent),
    ];
    let rows = Permission::ALL.iter().map(|&permission| {
        let mut row = vec![code(permission.name())];
        row.extend(cases.iter().map(|case| case.answer(permission)));
        row
    });
    let head = [
        "Permission",
        "Developer token",
        "Named operator",
        "Service account",
        "Other environment",
        "Other team",
        "No grant",
        "Machine",
    ];
    table(&head, rows)
}

pub fn page() -> Vec<String> {
    let roles = "## Roles on a team or a pipeline".to_owned();
    vec![INTRODUCTION.to_owned(), roles, of_roles(), OTHERS.to_owned(), of_special_cases()]
}

#[test]
fn role_means_the_same_in_every_scope_that_covers_the_pipeline() {
    let pipeline = |name: &str| Scope::Pipeline(name.parse().unwrap());
    let team = |name: &str| Scope::Team(name.parse().unwrap());
    for role in TeamRole::ALL {
        for &permission in Permission::ALL {
            let answer = |scope| Case::on(role, scope).answer(permission);
            assert_eq!(answer(pipeline("shop")), answer(team("pay")));
            assert_eq!(answer(Scope::AllTeams), answer(team("pay")));
            assert_eq!(answer(pipeline("blog")), answer(team("search")));
        }
    }
}
