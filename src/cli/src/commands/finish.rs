//! The last step of commands that start a build or rollout: follow it or detach, then print the
//! result.

use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::{FollowArgs, FollowedResource, follow},
};
use swell_client::{Answer, Client};

/// Follows the resource, or detaches from it, and prints it.
pub async fn started(
    context: &Context,
    client: &Client,
    first: Answer<FollowedResource>,
    args: &FollowArgs,
) -> Result<Exit> {
    if args.detach {
        let Answer { view: resource, value } = first;
        context.output.result(&value, || resource.result())?;
        context.output.progress(resource.how_to_resume());
        return Ok(Exit::Done);
    }
    let followed = follow(context, client, first, args.timeout, false).await?;
    context.output.result(&followed.value, || followed.resource.result())?;
    Ok(followed.exit)
}
