//! Decides who may steer a protected environment.

use swell_records::{fleet::Environment, protection::ProtectionRejection, rejection::Rejection};
use swell_values::principal::Principal;

/// Rejects a person who is not an operator of a protected environment. `what` names the attempted
/// action in the rejection.
///
/// # Errors
/// Unless `by` is an administrator or an operator, or the environment is not protected.
pub fn check_operator(
    environment: &Environment,
    by: &Principal,
    what: &str,
) -> Result<(), Rejection> {
    let protection = &environment.policy.protection;
    if !protection.is_set() || protection.is_operator(by) {
        return Ok(());
    }
    Err(ProtectionRejection::NotOperator {
        environment: environment.name.clone(),
        what: what.to_owned(),
    }
    .into())
}
