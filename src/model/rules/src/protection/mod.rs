//! Protected environments: which releases may enter, who must approve, and when nothing is
//! deployed.
//!
//! - `state`: an environment's requirements and freeze windows, and which of them a rollout has met
//! - `rules`: the checks. They run in `apply`, because a push deploys without passing through HTTP
//! - `action`, `rejection`, `apply`: the commands

pub(crate) mod apply;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
