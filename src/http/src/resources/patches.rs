//! Tells an agent which patch rebuilds an artifact from one of its archives. The patch itself is
//! downloaded like an artifact.

use axum::{Json, extract::State};

use crate::{
    app::App,
    auth::caller::Caller,
    enforcement::authentication::token_of,
    input::{At, Body},
    problem::Problem,
};
use swell_records::{
    fleet::target_of,
    release::Artifact,
    tables::{ReadTables as _, key},
};
use swell_rules::artifact::distribution::patch_base;
use swell_values::digest::Digest;
use swell_wire::distribution::{ArtifactRef, BASES_MAX, PatchOffer, PatchRequest};

/// Offers a patch to the artifact `digest`. The answer does not show whether an artifact exists
/// that the agent may not read.
pub async fn offer(
    State(app): State<App>,
    Caller(by): Caller,
    At(digest): At<Digest>,
    Body(request): Body<PatchRequest>,
) -> Result<Json<PatchOffer>, Problem> {
    let grant = token_of(&app, &by)?.grant;
    let kept = request.bases.into_iter().take(BASES_MAX).collect();
    let pair = app
        .read(move |view| {
            let Some(target) = target_of(view, &grant)? else { return Ok(None) };
            let Some(new) = view.get::<Artifact>(&key(digest.hex().as_str()))? else {
                return Ok(None);
            };
            let base = patch_base(view, target, &new, &kept)?;
            Ok(base.map(|base| (ArtifactRef::from(&base), ArtifactRef::from(&new))))
        })
        .await?;

    Ok(Json(match pair {
        Some((base, new)) => app.patches.offer(base, new).await,
        None => PatchOffer::Whole,
    }))
}
