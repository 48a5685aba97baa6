//! The permissions that commands on machines, tokens and teams need.

use swell_records::{
    fleet::FleetAction,
    identity::IdentityAction,
    restore::RestoreAction,
    tables::ReadTables,
    team::TeamAction,
    token::{Token, TokenAction},
};
use swell_values::{principal::Role, subject::Subject};

use super::{Checked, Proposer};
use crate::authorization::access::{Permission, Resource};

impl<T: ReadTables> Proposer<'_, T> {
    pub(super) fn token(&self, action: &TokenAction) -> Checked {
        match action {
            TokenAction::Create { grant, .. } => {
                self.may(Permission::ManageMembers, &Resource::of_token(grant))
            }
            TokenAction::Renew { token, .. } | TokenAction::Revoke { token, .. } => {
                let subject = Subject::Token(*token);
                let found: Token = self.numbered(token.0, subject.clone())?;
                let resource = Resource::of_token(&found.grant);
                self.may_on_part(Permission::ManageMembers, &resource, subject)
            }
            TokenAction::RecordLinkUse { .. } => {
                self.may(Permission::UseOwnAccount, &Resource::Site)
            }
            // A server proposes this in the name of whomever it refused.
            TokenAction::RecordDenial { .. } => Ok(()),
        }
    }

    pub(super) fn identity(&self, action: &IdentityAction) -> Checked {
        match action {
            IdentityAction::Join { .. } | IdentityAction::Renew { .. } => self.reports(),
            IdentityAction::SetAuthority { .. }
            | IdentityAction::SetServerKey { .. }
            | IdentityAction::CreateJoinToken { .. } => self.administers(),
        }
    }

    pub(super) fn fleet(&self, action: &FleetAction) -> Checked {
        match action {
            FleetAction::Drain { name, .. }
                if self.principal.role == Role::Agent && self.principal.name == name.as_str() =>
            {
                self.reports()
            }
            FleetAction::Join { .. }
            | FleetAction::RegisterRunner { .. }
            | FleetAction::RegisterGateway { .. }
            | FleetAction::RecordGatewayPresence { .. } => self.reports(),
            FleetAction::Cordon { .. }
            | FleetAction::Uncordon { .. }
            | FleetAction::Drain { .. }
            | FleetAction::Relabel { .. }
            | FleetAction::Rename { .. }
            | FleetAction::Remove { .. }
            | FleetAction::Admit { .. }
            | FleetAction::DeclareLost { .. }
            | FleetAction::RecordSilence { .. }
            | FleetAction::RecordPresence { .. }
            | FleetAction::RecordReports { .. }
            | FleetAction::RecordVersion { .. }
            | FleetAction::EditRunner { .. }
            | FleetAction::RemoveRunner { .. }
            | FleetAction::RemoveGateway { .. }
            | FleetAction::ForgetGateways { .. } => self.administers(),
        }
    }

    pub(super) fn restore(&self, action: &RestoreAction) -> Checked {
        match action {
            RestoreAction::SurveyTarget { .. } | RestoreAction::SurveyGateway { .. } => {
                self.reports()
            }
            RestoreAction::Begin
            | RestoreAction::ResumeAccess
            | RestoreAction::ForgetReports
            | RestoreAction::Attach { .. } => self.administers(),
        }
    }

    pub(super) fn team(&self, action: &TeamAction) -> Checked {
        let resource = match action {
            TeamAction::Grant(grant) => Resource::from(&grant.scope),
            TeamAction::Revoke { scope, .. } => Resource::from(scope),
            TeamAction::CreateServiceAccount { id, .. }
            | TeamAction::RemoveServiceAccount { id } => Resource::Team(id.team.clone()),
            TeamAction::Create { .. }
            | TeamAction::Edit { .. }
            | TeamAction::Remove { .. }
            | TeamAction::Transfer { .. } => return self.administers(),
        };
        self.may(Permission::ManageMembers, &resource)
    }
}
