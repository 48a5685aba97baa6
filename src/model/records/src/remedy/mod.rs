//! What a person can do about a refusal, a blocked rollout or a condition. A remedy is a value with
//! all the arguments that are known. It has no words: the crate `api` turns it into a sentence and
//! a command line, and the crate `rules` into the command that carries it out.
//!
//! A list of remedies holds alternatives, the best one first. A remedy for a refusal either takes
//! the place of the refused command, or removes what stood in its way.

mod data;
mod look;
mod manage;
mod repeat;
mod step;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::ids::{
    DeploymentId, EnvironmentName, FlagName, ReleaseId, RolloutId, ServiceName, TargetName, TaskId,
};

use crate::{placement::MovedData, restore::Consent, task::Decision};

pub use self::{
    data::DataRemedy,
    look::{Listing, Look},
    manage::Manage,
    repeat::Repeat,
    step::{Step, Wait},
};

/// One way on. The variants with arguments of their own are the commands that change what runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    /// Deploys a release of an application, by default its newest.
    Deploy {
        deployment: DeploymentId,
        release: Option<ReleaseId>,
        consent: Consent,
    },
    /// Deploys the stable release of the environment `from`.
    DeployFrom {
        deployment: DeploymentId,
        from: EnvironmentName,
    },
    /// Rolls back, by default to the release that the rules choose.
    RollBack {
        deployment: DeploymentId,
        to: Option<ReleaseId>,
    },
    /// Starts an accessory, such as `shop+db`. `release` is the application's release that has the
    /// definition, by default the deployed one.
    ApplyAccessory {
        accessory: DeploymentId,
        release: Option<ReleaseId>,
        force: bool,
        consent: Consent,
    },
    Undeploy(DeploymentId),
    /// Deploy a release that its rehearsal has stopped, without another one.
    DeployUnrehearsed {
        deployment: DeploymentId,
        release: ReleaseId,
    },
    Scale {
        deployment: DeploymentId,
        service: ServiceName,
        instances: u32,
    },
    /// Binds an instance with data to another target. Without `to`, the person chooses it.
    /// `from` is needed only if the service has data on several targets.
    MoveData {
        deployment: DeploymentId,
        service: ServiceName,
        from: Option<TargetName>,
        to: Option<TargetName>,
        data: MovedData,
    },
    Abort(RolloutId),
    Resume(RolloutId),
    Promote {
        rollout: RolloutId,
        force: bool,
    },
    /// Skips all bakes that a rollout has left.
    SkipBakes(RolloutId),
    /// Lets a deploy go on without the rehearsal that it waits for.
    SkipRehearsal(RolloutId),
    /// Accepts the plan that a rehearsal has chosen.
    AcceptPlan(RolloutId),
    Approve(RolloutId),
    OverrideFreeze(RolloutId),
    ClearQuarantine {
        environment: EnvironmentName,
        release: ReleaseId,
    },
    Unfreeze(EnvironmentName),
    LiftHold(DeploymentId),
    EndMaintenance(DeploymentId),
    /// Undoes the last change of a flag.
    UndoFlag {
        deployment: DeploymentId,
        flag: FlagName,
    },
    Cordon(TargetName),
    Uncordon(TargetName),
    /// Lets a removed target join again.
    Admit(TargetName),
    Drain {
        target: TargetName,
        allow_outage: bool,
    },
    /// Gives a target labels. If there are none, the person chooses them.
    Label {
        target: TargetName,
        labels: BTreeMap<String, String>,
    },
    RemoveTarget(TargetName),
    CancelTask(TaskId),
    /// Says what became of a run whose outcome is unknown. Without `decision`, the person chooses.
    ResolveTask {
        task: TaskId,
        decision: Option<Decision>,
    },
    ResumeAccess,
    /// Sends the refused command again, with a consent or another argument.
    Repeat(Repeat),
    /// A command on something other than what runs, such as access, builds or servers.
    Manage(Manage),
    /// A command or a step that concerns snapshots.
    Data(DataRemedy),
    /// Something to read. It changes nothing.
    Look(Look),
    /// Something that ends by itself.
    Wait(Wait),
    /// A step outside Groundswell.
    Step(Step),
}

impl Remedy {
    /// Starts the default release of `deployment`, with the command that its kind needs: a deploy
    /// for an application, and an apply for an accessory.
    pub fn start(deployment: &DeploymentId, consent: Consent) -> Self {
        let deployment = deployment.clone();
        if deployment.pipeline.is_accessory() {
            Self::ApplyAccessory { accessory: deployment, release: None, force: false, consent }
        } else {
            Self::Deploy { deployment, release: None, consent }
        }
    }
}

macro_rules! into_remedy {
    ($($kind:ident),*) => {$(
        impl From<$kind> for Remedy {
            fn from(remedy: $kind) -> Self {
                Remedy::$kind(remedy)
            }
        }
    )*};
}

into_remedy!(Repeat, Manage, Look, Wait, Step);

impl From<DataRemedy> for Remedy {
    fn from(remedy: DataRemedy) -> Self {
        Remedy::Data(remedy)
    }
}

impl From<Listing> for Remedy {
    fn from(listing: Listing) -> Self {
        Remedy::Look(Look::List(listing))
    }
}
