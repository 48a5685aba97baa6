//! The remedies of the refusals that concern people, secrets, names and servers.

use super::remedies;
use crate::{
    access::{Forbidden, Lack, Permission},
    domain::DomainRejection,
    identity::IdentityRejection,
    person::SignInRejection,
    remedy::{Listing, Look, Manage, Remedy, Repeat, Step, Wait},
    secret::SecretRejection,
    server::ServerRejection,
    team::TeamRejection,
};

pub(super) fn forbidden(forbidden: &Forbidden) -> Vec<Remedy> {
    match forbidden.lack {
        Lack::Visibility | Lack::Membership => remedies![Step::AskOwner],
        Lack::Role(_) => remedies![Step::AskOwner, Listing::Grants],
        Lack::Operator => remedies![Step::AskOperator, Listing::Grants],
        Lack::Administrator => match forbidden.permission {
            Permission::ManageSecrets => remedies![Repeat::WithOwnPipeline],
            Permission::ManageMembers => remedies![Step::AskAdministrator, Repeat::WithOwnTeam],
            _ => remedies![Step::AskAdministrator],
        },
        Lack::Person | Lack::Machine => remedies![Look::Identity],
    }
}

pub(super) fn identity(rejection: &IdentityRejection) -> Vec<Remedy> {
    use IdentityRejection::*;
    match rejection {
        Expired(_) | UsedUp(_) | FormerAuthority(_) => remedies![Manage::CreateJoinToken],
        NotAllowed { property, .. } if property == "address" => {
            remedies![Step::UseOwnAddress, Manage::CreateJoinTokenFor(property.clone())]
        }
        NotAllowed { property, .. } => remedies![Manage::CreateJoinTokenFor(property.clone())],
        NameTaken { holder, .. } => remedies![Step::RenameMachine, Manage::RevokeMachine(*holder)],
        KeyUsed(_) => remedies![Step::ForgetIdentity],
        Lapsed(token) => remedies![Manage::RenewToken(*token)],
        AuthorityChanged => remedies![Look::Authority],
        RotatedTooOften { wait } => remedies![Wait::For(*wait)],
    }
}

pub(super) fn sign_in(rejection: &SignInRejection) -> Vec<Remedy> {
    use SignInRejection::*;
    match rejection {
        Outdated => remedies![Step::SignInAgain],
        BadName(_) => remedies![Manage::ChooseNameClaim],
        Unverified(_) => remedies![Step::VerifyAddress],
        NameOfAccount(name) => remedies![Manage::RemovePerson(name.clone())],
        NameOfToken(name) => remedies![Manage::RevokeTokensOf(name.clone())],
        NoAllowedGroup => remedies![Step::AskAdministrator],
        NotSignIn => remedies![Step::UseSingleSignOn],
        Suspended => remedies![Remedy::ResumeAccess],
    }
}

pub(super) fn secret(rejection: &SecretRejection) -> Vec<Remedy> {
    use SecretRejection::*;
    match rejection {
        Withheld(_) => remedies![Manage::PermitSecret, Listing::Secrets],
        NoVersion(name, _) => remedies![Look::SecretVersions(name.clone())],
        Current(name, _) => remedies![Manage::RotateSecret(name.clone())],
        InUse { .. } => remedies![Step::StopUsingSecret, Repeat::ForceSecretRemoval],
        Source(_) => remedies![Step::AskAdministrator],
        OfAccessory { name, .. } => remedies![Look::SecretVersions(name.clone())],
    }
}

pub(super) fn domain(rejection: &DomainRejection) -> Vec<Remedy> {
    use DomainRejection::*;
    match rejection {
        Taken(_) => remedies![Repeat::ReplaceDomain],
        Overlaps(_) | OnGateway { .. } => remedies![Repeat::WithAnotherName, Repeat::ShareDomain],
        RedirectedTo { from, .. } => remedies![Manage::RemoveDomain(from.to_string())],
    }
}

pub(super) fn team(rejection: &TeamRejection) -> Vec<Remedy> {
    use TeamRejection::*;
    match rejection {
        EnvironmentNotAllowed { team, environment } => remedies![Manage::AllowEnvironment {
            team: team.clone(),
            environment: environment.clone(),
        }],
        DomainNotAllowed { team, host } => {
            remedies![Manage::AllowDomain { team: team.clone(), host: host.clone() }]
        }
        SourceNotAllowed { team, .. } => remedies![Manage::AllowSource(team.clone())],
        QueryNotAllowed(_) => remedies![Step::LimitQuery],
        ForeignRepository { .. } => remedies![Repeat::WithOwnRepository, Step::AskAdministrator],
        NameTaken(_) => remedies![Repeat::WithAnotherName, Manage::Transfer],
        NameWithoutTeam(_) => remedies![Manage::Transfer],
        HostTaken(_) => remedies![Repeat::WithAnotherHost, Step::AskAdministrator],
        TeamNeeded => remedies![Repeat::WithTeam, Listing::Teams],
        NotEmpty { .. } => remedies![Step::RemoveDependents, Manage::Transfer],
        DefaultTeam => remedies![Step::LeaveEmpty],
        LastOwner(team) => remedies![Manage::AddOwner(team.clone())],
        NoGrant { .. } => remedies![Listing::Grants],
        NotListed { team, .. } => remedies![Look::Team(team.clone())],
        NoServiceAccount(id) | ServiceAccountExists(id) => remedies![Look::Team(id.team.clone())],
        TooMany { .. } => remedies![Step::RemoveSome],
    }
}

pub(super) fn server(rejection: &ServerRejection) -> Vec<Remedy> {
    use ServerRejection::*;
    match rejection {
        Unknown(_) | WrongState { .. } | CannotLead(_) | NoSuccessor => remedies![Look::Servers],
        Taken { holder, .. } => remedies![Manage::RemoveServer(*holder), Step::RenameServer],
        TooMany(_) => remedies![Manage::RemoveSomeServer],
        Loopback { .. } => remedies![Step::LeaveLoopback],
        LastVoter(_) => remedies![Manage::JoinServer],
        MajorityAtRisk { .. } => remedies![Step::ReconnectServers, Repeat::ForceServerRemoval],
        OtherVersion { .. } => remedies![Step::UpgradeServers],
    }
}
