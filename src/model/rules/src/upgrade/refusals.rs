//! Refuses the commands that would start or stop instances without a rollout, while a machine of
//! version 0.1.0 would not follow. Rollouts wait instead.

use swell_records::{
    command::Action,
    fleet::{
        EnvironmentAction, FleetAction, TargetByName,
        outdated::{OutdatedMachines, holds_back},
    },
    placement::PlacementAction,
    rejection::{Rejection, RuleError},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::TargetName;

pub(crate) fn check<T: ReadTables>(tables: &T, action: &Action) -> Result<(), RuleError> {
    let must_wait = match action {
        Action::Environment(
            EnvironmentAction::Restart { name, .. } | EnvironmentAction::Undeploy { name, .. },
        ) => holds_back(tables, name)?,
        Action::Environment(EnvironmentAction::Edit { name, edit }) => {
            edit.selector.is_some() && holds_back(tables, name)?
        }
        Action::Placement(PlacementAction::Scale { deployment, .. }) => {
            holds_back(tables, &deployment.environment)?
        }
        Action::Placement(PlacementAction::Move(request)) => {
            holds_back(tables, &request.deployment.environment)?
        }
        Action::Fleet(
            FleetAction::Drain { name, allow_outage, .. }
            | FleetAction::Relabel { name, allow_outage, .. },
        ) => holds_target(tables, name, *allow_outage)?,
        _ => false,
    };

    if must_wait { Err(Rejection::AwaitsUpgrade.into()) } else { Ok(()) }
}

/// Whether the target would keep its instances, or a gateway would not learn of their replacements.
fn holds_target<T: ReadTables>(
    tables: &T,
    name: &TargetName,
    allow_outage: bool,
) -> Result<bool, TablesError> {
    let outdated = OutdatedMachines::load(tables)?;
    if !allow_outage && !outdated.present_gateways(tables)?.is_empty() {
        return Ok(true);
    }

    let Some(named) = tables.get::<TargetByName>(&key(name.as_str()))? else { return Ok(false) };
    Ok(outdated.present_targets(tables)?.contains(named.index))
}
