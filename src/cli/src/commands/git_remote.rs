//! `swell git-remote`: a remote helper (gitremote-helpers(7)) for addresses such as `swell::shop`.
//! It finds a server that answers, and leaves the transfer to git's own helper for HTTP.

use std::{os::unix::process::CommandExt as _, process::Command};

use clap::Args;

use crate::{
    context::Context,
    credentials,
    failure::{Exit, Failure, Result},
    trust,
};
use swell_client::api;
use swell_values::ids::RepositoryName;

/// The variable that carries the token to git. Other users could read it in an argument.
const HEADER_VARIABLE: &str = "SWELL_GIT_HEADER";

/// Options of `swell git-remote`
#[derive(Debug, Args)]
pub struct GitRemoteArgs {
    /// Name of the remote in git
    remote: String,
    /// Name of the hosted repository
    repository: RepositoryName,
}

/// Runs `swell git-remote`. Git's helper replaces this process, so this returns only a failure.
pub async fn run(context: &Context, args: GitRemoteArgs) -> Result<Exit> {
    let client = context.client()?;
    match client.send(api::get_repository(args.repository.as_str())).await {
        Ok(_) => {}
        // The remote has its own address, so the usual advice on SWELL_ADDR would not help.
        Err(error) if error.code == "unreachable" => {
            return Err(Failure::from(error).hint(format!(
                "check `systemctl status swell-server` on the servers; if they have moved, run \
                 `git remote remove {}`, and `swell launch` with their new address",
                args.remote
            )));
        }
        Err(error) => return Err(error.into()),
    }
    let url = format!("{}/git/{}", client.addr(), args.repository);
    let token = credentials::find(&context.settings, &context.var)?.unwrap_or_default();

    let mut git = Command::new("git");
    git.env(HEADER_VARIABLE, format!("Authorization: Bearer {token}"));
    git.arg(format!("--config-env=http.extraHeader={HEADER_VARIABLE}"));
    // A redirect or a proxy would receive the token.
    git.args(["-c", "http.followRedirects=false"]).env("no_proxy", "*").env("NO_PROXY", "*");
    if let Some(authorities) = trust::file(&context.settings, &context.var) {
        git.env("GIT_SSL_CAINFO", authorities);
    }

    let error = git.arg("remote-http").arg(args.remote).arg(url).exec();
    Err(Failure::usage(format!("failed to run git: {error}")))
}
