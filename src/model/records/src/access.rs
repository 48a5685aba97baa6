//! The actions that a principal can be allowed, and the refusal of one. The crate `rules` decides
//! who is allowed what.

use std::fmt;

use serde::{Deserialize, Serialize};
use swell_values::{ids::EnvironmentName, subject::Subject};
use utoipa::ToSchema;

use crate::team::TeamRole;

macro_rules! permissions {
    ($($variant:ident, $name:literal, $phrase:literal;)*) => {
        /// An action that a principal can be allowed on a resource.
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
            ToSchema,
        )]
        #[serde(rename_all = "kebab-case")]
        pub enum Permission {
            $($variant,)*
        }

        impl Permission {
            /// All permissions.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The stable name.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// What is permitted, as the words that follow "may".
            pub const fn phrase(self) -> &'static str {
                match self {
                    $(Self::$variant => $phrase,)*
                }
            }
        }
    };
}

permissions! {
    UseOwnAccount, "use-own-account", "sign in and out";
    ReadSite, "read-site", "see machines and environments";
    Read, "read", "read status, history, code and build logs";
    ReadOutput, "read-output", "read the output of services and tasks";
    Preview, "preview", "preview a release";
    Push, "push", "push";
    Build, "build", "start or cancel a build";
    Upload, "upload", "upload an artifact";
    Deploy, "deploy", "deploy";
    Approve, "approve", "approve a rollout";
    Pause, "pause", "pause a rollout";
    Abort, "abort", "abort a rollout";
    Hold, "hold", "set a hold";
    RollBack, "roll-back", "roll back to the previous good release";
    RollBackFurther, "roll-back-further", "roll back to an older release";
    DeployFirst, "deploy-first", "deploy a pipeline for the first time";
    Resume, "resume", "resume a rollout";
    StopRollback, "stop-rollback", "pause or abort someone else's rollback";
    SkipGate, "skip-gate", "skip a bake or a gate";
    LiftHold, "lift-hold", "lift a hold";
    LiftQuarantine, "lift-quarantine", "lift a quarantine";
    Restart, "restart", "restart";
    Scale, "scale", "scale";
    RunCommand, "run-command", "run a command, or cancel or resolve a task";
    SetFlag, "set-flag", "change a flag";
    SetMaintenance, "set-maintenance", "turn maintenance on or off";
    Undeploy, "undeploy", "undeploy";
    Attach, "attach", "answer the questions of a restore";
    UseBranchSecrets, "use-branch-secrets", "give a command the secrets of a branch";
    Create, "create", "create a repository or a pipeline";
    Configure, "configure", "change build settings and triggers, or protect a branch";
    Manage, "manage", "rename or remove a repository or a pipeline";
    ChangeSource, "change-source", "change the source or the file, or unprotect a branch";
    ManageSecrets, "manage-secrets", "manage secrets";
    ManageData, "manage-data", "restore, move, import, export or delete data";
    ManageDomains, "manage-domains", "manage domains";
    ManageImages, "manage-images", "manage images";
    ManageMembers, "manage-members", "manage grants and service accounts";
    Vouch, "vouch", "vouch for an upload, changed settings, or a source that gets shared secrets";
    Administer, "administer", "administer the cluster";
    Report, "report", "report as a machine";
}

/// What a principal lacks for an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lack {
    /// The principal may not even know that the resource exists.
    Visibility,
    /// A role on any team or pipeline.
    Membership,
    Role(TeamRole),
    /// The role of an operator, because the environment is protected.
    Operator,
    Administrator,
    /// The action is not for service accounts or machines.
    Person,
    /// The action is only for machines.
    Machine,
}

/// The refusal of an action on a resource that the principal can see.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub struct Forbidden {
    pub permission: Permission,
    pub subject: Subject,
    pub environment: Option<EnvironmentName>,
    pub lack: Lack,
}

impl fmt::Display for Forbidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = self.permission.phrase();
        let subject = &self.subject;
        match (self.lack, &self.environment) {
            (Lack::Visibility | Lack::Membership, _) => {
                write!(f, "to {what}, you need a role in a team")
            }
            (Lack::Operator, Some(environment)) => write!(
                f,
                "{environment} is protected, so only administrators and its operators may {what} \
                 there"
            ),
            (Lack::Operator, None) => write!(f, "only an operator may {what}"),
            (Lack::Role(role), Some(environment)) => {
                write!(f, "to {what}, you need the role {role} on {subject} in {environment}")
            }
            (Lack::Role(role), None) => {
                write!(f, "to {what}, you need the role {role} on {subject}")
            }
            (Lack::Administrator, _) if self.permission == Permission::ChangeSource => write!(
                f,
                "a protected environment relies on {subject}, so only an administrator may {what}"
            ),
            (Lack::Administrator, _) if self.permission == Permission::ManageImages => f.write_str(
                "only an administrator may manage an image whose name does not begin with `TEAM/`",
            ),
            (Lack::Administrator, _) if self.permission == Permission::ManageSecrets => {
                f.write_str("only an administrator may manage a shared secret")
            }
            (Lack::Administrator, _) => f.write_str("only an administrator may do this"),
            (Lack::Person, _) if self.permission == Permission::Administer => {
                f.write_str("a machine may change only its own target")
            }
            (Lack::Person, _) => write!(f, "only a person may {what}"),
            (Lack::Machine, _) => f.write_str("only a machine of the cluster may do this"),
        }
    }
}

impl Forbidden {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self.lack {
            Lack::Operator => "not_operator",
            _ => "forbidden",
        }
    }
}
