//! `swell launch`: takes the project in the current directory to its first deploy.
//!
//! Each step first looks at what exists, and does only what is missing. A launch keeps no record of
//! its own, so it can be repeated after any failure.

mod address;
mod checks;
mod git;
mod place;
mod project;
mod release;
mod remote;
mod secrets;

use std::{
    io::{self, IsTerminal as _},
    path::Path,
};

use serde_json::json;

use self::{
    address::{Address, Order},
    git::WorkTree,
    place::{Place, PlaceArgs},
    project::Project,
    release::Release,
    remote::Remote,
    secrets::{SecretArgs, Secrets},
};
use super::{automatic_deploys::Report, choose, domain::CertificateArgs};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
    follow::address_lines,
    human,
    input::parse,
};
use swell_client::{Client, api};
use swell_pipeline_file::{Deploy, PipelineFile};

/// Options of `swell launch`
#[derive(Debug, clap::Args)]
pub struct LaunchArgs {
    /// Host at which users reach the project, such as shop.example.com
    #[arg(long, value_name = "NAME")]
    domain: Option<String>,
    #[command(flatten)]
    place: PlaceArgs,
    #[command(flatten)]
    secrets: SecretArgs,
    /// Name of the git remote
    #[arg(long, value_name = "NAME", default_value = remote::DEFAULT_NAME)]
    #[arg(value_parser = remote::parse_name)]
    remote: String,
    /// Ask nothing; in a directory without any commit, commit its files
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    certificate: CertificateArgs,
}

/// Runs `swell launch`.
pub async fn run(context: &Context, args: LaunchArgs) -> Result<Exit> {
    let client = &context.client()?;
    let may_ask = !args.yes && io::stdin().is_terminal() && io::stderr().is_terminal();
    let directory =
        std::env::current_dir().map_err(|error| file_error("find", Path::new("."), &error))?;
    let tree = &WorkTree::find(&directory)?;
    let given = args.secrets.read()?;

    // Check the cluster.
    let author = client.send(api::get_identity()).await?.view.name;
    let project = Project { context, tree, author };
    let remote = Remote { tree, name: &args.remote };
    let file = project.read_file()?;
    let place =
        Place::find(context, client, args.place, &remote, project.file(), file.as_ref()).await?;
    place.check(client).await?;
    let pipeline = place.pipeline.as_str();
    let environment = place.environment.as_str();
    let address = args.domain.as_deref().map(|domain| Address { domain, pipeline, environment });
    if let Some(address) = &address {
        address.existing(client).await?;
    }

    // Prepare the project.
    project.ensure_commit(args.yes)?;
    confirm_subdirectory(tree, &place, args.yes)?;
    let request = project.request(environment, args.domain.as_deref().map(super::domain::host_of));
    let file = file.map_or_else(|| project.write_file(&request, may_ask), Ok)?;
    let deploy = check_file(context, client, tree, &place, &file).await?;
    let mut service = String::new();
    if let Some(Address { domain, .. }) = &address {
        service = address::service_for_domain(&file, may_ask)?;
        super::domain::warn_of_allowed_hosts(context, &file, &service, domain);
    }
    project.commit_file()?;

    // Prepare the cluster.
    place.create(context, client, &tree.branch).await?;
    remote.set_up(context, &place.repository)?;
    let needs = project.needs(&request, &file)?;
    let root = &tree.root;
    let secrets = Secrets { context, client, pipeline, environment, root, needs, given, may_ask };
    secrets.set_missing().await?;
    let order = match &address {
        Some(address) => address.add(context, client, &service, args.certificate).await?,
        None => None,
    };

    let release = push(context, client, &remote, &place, &deploy)?;
    let report = release.deploy().await?;
    let exit = finish(context, client, &place, report, order).await?;
    if exit == Exit::Done && deploy.is_automatic_for(&tree.branch) {
        context
            .output
            .progress(format!("to deploy a change, commit it and run `{}`", remote.push_command()));
    }
    Ok(exit)
}

/// Asks before a part of a repository gets a pipeline, since the user may be in the wrong
/// directory.
fn confirm_subdirectory(tree: &WorkTree, place: &Place, yes: bool) -> Result<()> {
    if tree.folder.is_empty() || place.has_pipeline {
        return Ok(());
    }
    let root = tree.root.display();
    let question = format!("launch only {}, and push the whole repository {root}", tree.folder);
    choose::confirm(&question, yes)
}

/// Checks that `file` can be launched from this branch. Returns its settings for the environment.
async fn check_file(
    context: &Context,
    client: &Client,
    tree: &WorkTree,
    place: &Place,
    file: &PipelineFile,
) -> Result<Deploy> {
    if !file.can_be_built() {
        return Err(Failure::usage("a build of swell.toml would produce nothing to deploy")
            .hint("give it a [package] section, a Dockerfile, or an image for each service"));
    }
    if file.service.values().any(|service| service.speaks_http() && !service.proxy.internal) {
        checks::has_gateway(client).await?;
    }

    let Place { environment, hosted, .. } = place;
    let branch = &tree.branch;
    let deploy = file.deploy_to(&parse(environment)?);
    let is_deployed = |deploy: &Deploy| deploy.is_automatic_for(branch);
    if is_deployed(&deploy) || deploy.follows.is_some() && file.deploy.values().any(is_deployed) {
        return Ok(deploy);
    }
    if let Some(hosted) = hosted
        && !hosted.refs.is_empty()
        && hosted.default_branch != *branch
    {
        let why = format!("swell.toml does not deploy the branch {branch} to {environment}");
        return Err(Failure::usage(why).hint(format!(
            "switch to {}, or add this branch to `deploy.{environment}.auto`",
            hosted.default_branch
        )));
    }
    context.output.warn(format!(
        "later pushes are only built; to deploy them, add {branch} to `deploy.{environment}.auto`"
    ));
    Ok(deploy)
}

/// Pushes the branch, and returns its commit.
fn push<'a>(
    context: &'a Context,
    client: &'a Client,
    remote: &Remote<'_>,
    place: &'a Place,
    deploy: &Deploy,
) -> Result<Release<'a>> {
    let tree = remote.tree;
    let git_ref = tree.git_ref();
    let commit = tree.head()?;
    let mut refs = place.hosted.iter().flat_map(|hosted| &hosted.refs);
    let is_new = !refs.any(|it| it.name == git_ref && it.commit == commit);
    if is_new {
        context.output.progress(format!("pushing {} ({})", tree.branch, human::short(&commit)));
    }
    remote.push()?;

    Ok(Release {
        context,
        client,
        pipeline: &place.pipeline,
        environment: &place.environment,
        git_ref,
        commit,
        is_new,
        is_automatic: deploy.is_automatic_for(&tree.branch),
        follows: deploy.follows.is_some(),
    })
}

/// Prints the result. After a deploy, it waits for the certificate, and ends with the addresses.
async fn finish(
    context: &Context,
    client: &Client,
    place: &Place,
    report: Report,
    order: Option<Order>,
) -> Result<Exit> {
    let Place { repository, pipeline, environment, .. } = place;
    let exit = report.exit();
    let mut text = report.text_without_addresses;
    let mut value = json!({
        "repository": repository,
        "pipeline": pipeline,
        "environment": environment,
        "deployed": exit == Exit::Done,
        "summary": text.trim_end(),
        "rollouts": report.rollouts,
        "refusals": report.refusals,
    });

    if exit == Exit::Done {
        if let Some(order) = order {
            let deployed = format!("{pipeline} is deployed, but has no certificate yet");
            await_order(context, order).await.map_err(|failure| failure.and_detail(&deployed))?;
        }
        let addresses = client.send(api::get_addresses(environment, pipeline)).await?;
        let lines = address_lines(pipeline, environment, &addresses.view);
        text.extend(lines.into_iter().map(|line| line + "\n"));
        value["addresses"] = addresses.value;
    }
    context.output.result(&value, || text)?;
    Ok(exit)
}

async fn await_order(context: &Context, order: Order) -> Result<()> {
    if !order.is_finished() {
        context.output.progress("waiting for the certificate");
    }
    context.interrupt.cancelable(async { order.await.map_err(io::Error::other)? }).await
}
