//! `swell undeploy`: stops a pipeline in an environment.

use super::change::{Change, ChangeArgs};
use crate::{
    context::Context,
    failure::{Exit, Result},
};

/// `swell undeploy PIPELINE`
#[derive(Debug, clap::Args)]
pub struct UndeployArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Environment to stop the pipeline in
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: String,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
    #[command(flatten)]
    pub flags: ChangeArgs,
}

/// Undeploys, and waits until the instances have stopped.
pub async fn run(context: &Context, args: UndeployArgs) -> Result<Exit> {
    Change::undeploy(&args.pipeline, &args.env, args.why).run(context, args.flags).await
}
