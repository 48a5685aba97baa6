//! Passes each command of a restore to its rule.

use swell_records::{rejection::RuleError, restore::RestoreAction, tables::Tables};
use swell_values::subject::Subject;

use super::{access, begin, survey};
use crate::{context::Context, control_plane::detachment::attach};

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &RestoreAction,
) -> Result<Subject, RuleError> {
    match action {
        RestoreAction::Begin => begin::begin(context)?,
        RestoreAction::ForgetReports => begin::forget_reports(context.tables)?,
        RestoreAction::SurveyTarget { target, inventory } => {
            survey::target(context, *target, inventory)?
        }
        RestoreAction::SurveyGateway { sightings, finished } => {
            survey::gateway(context, sightings, finished.as_ref())?
        }
        RestoreAction::ResumeAccess => access::resume(context)?,
        RestoreAction::Attach { deployment } => attach::if_unchanged(context, deployment)?,
    }
    Ok(Subject::Cluster)
}
