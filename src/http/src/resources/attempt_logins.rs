//! `/v1/attempts/{build}/{attempt}/logins`: the deploy keys and tokens that a runner needs to check
//! out a commit.

use axum::extract::State;
use futures::future::try_join_all;

use super::attempts::{runner_of, stale};
use crate::{app::App, auth::caller::Caller, input::At, problem::Problem};
use swell_records::{
    pipeline::{OpenLogins, Pipeline},
    tables::{ReadTables as _, key},
};
use swell_rules::build::assignment::assigned_build;
use swell_wire::{
    build::{assignment::AttemptKey, secrets::logins_of},
    interfaces::SecretSource as _,
};

/// Returns [`OpenLogins`] in MessagePack.
pub async fn open(
    State(app): State<App>,
    caller: Caller,
    At(attempt): At<AttemptKey>,
) -> Result<Vec<u8>, Problem> {
    let runner = runner_of(&caller.0)?;
    let read = app.read_latest(move |view| {
        let build = assigned_build(view, &runner, attempt)?.ok_or_else(|| stale(attempt))?;
        let pipeline =
            view.get::<Pipeline>(&key(build.pipeline.as_str()))?.ok_or_else(|| stale(attempt))?;
        let logins = logins_of(&build, &pipeline);
        Ok((build.pipeline, logins))
    });

    let (pipeline, logins) = read.await?;
    // Open them concurrently, because each takes seconds if Vault does not respond.
    let values = try_join_all(
        logins.iter().map(|login| app.secrets.open(&login.secret, login.purpose(&pipeline))),
    )
    .await?;
    let opened: OpenLogins = logins.into_iter().zip(values).collect();
    rmp_serde::to_vec_named(&opened).map_err(Problem::internal)
}
