//! Follows a move of data, which may have raised fences, through the subjects above `placement`.

use swell_records::{
    rejection::RuleError,
    rollout::{Deployment, accessories_of},
    tables::Tables,
};
use swell_values::ids::DeploymentId;

use crate::{
    context::Context,
    workload::{data_at_risk, task},
};

/// Stops the task runs behind the fences that this command has raised around `moved`. Refuses the
/// command if those fences would discard a database file.
pub(super) fn follow_move<T: Tables>(
    context: &mut Context<'_, T>,
    moved: &DeploymentId,
) -> Result<(), RuleError> {
    let owner = moved.owner();
    let mut family = accessories_of(context.tables, &owner)?;
    family.push(Deployment::load(context.tables, &owner)?);
    family.retain(|deployment| deployment.fence.number == context.index);

    for deployment in family {
        let fenced = &deployment.fence.targets;
        if !context.allows_data_loss {
            data_at_risk::check_restart(context.tables, &deployment, fenced)?;
        }
        task::lifecycle::stop_runs_on(context, &deployment.id(), fenced)?;
    }
    Ok(())
}
