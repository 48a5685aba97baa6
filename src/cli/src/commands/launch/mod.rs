//! `swell launch`: takes the project in the current directory to its first deploy.
//!
//! Each step first looks at what exists, and does only what is missing. A launch keeps no record of
//! its own, so it can be repeated after any failure.

mod address;
mod checks;
mod front_page;
mod git;
mod hazards;
mod place;
mod project;
mod release;
mod remote;
mod secrets;
mod values;

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _},
    path::Path,
};

use serde_json::json;

use self::{
    address::{Address, Order},
    front_page::FrontPages,
    git::WorkTree,
    hazards::HazardArgs,
    place::{Place, PlaceArgs},
    project::Project,
    release::Release,
    remote::Remote,
    secrets::Secrets,
    values::{Given, ValueArgs},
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
use swell_init::{GivenVariables, Need, Request, Source};
use swell_pipeline_file::{Deploy, PipelineFile};

/// Options of `swell launch`
#[derive(Debug, clap::Args)]
pub struct LaunchArgs {
    /// Host at which users reach the project, such as shop.example.com
    #[arg(long, value_name = "NAME")]
    domain: Option<String>,
    /// Let anybody reach this service, even if swell.toml has it internal, and give it the domain
    #[arg(long, value_name = "SERVICE")]
    publish: Option<String>,
    #[command(flatten)]
    place: PlaceArgs,
    #[command(flatten)]
    values: ValueArgs,
    #[command(flatten)]
    hazards: HazardArgs,
    /// Do not request the front page and its assets after the deploy
    #[arg(long)]
    no_check: bool,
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
    let mut given = args.values.read()?;

    // Check the cluster.
    let author = client.send(api::get_identity()).await?.view.name;
    let project = Project { context, tree, author };
    let remote = Remote { tree, name: &args.remote };
    let file = project.read_file()?;
    let parsed = file.as_ref().map(|(_, parsed)| parsed);
    let place = Place::find(context, client, args.place, &remote, project.file(), parsed).await?;
    place.check(client).await?;
    let pipeline = place.pipeline.as_str();
    let environment = place.environment.as_str();
    let address = args.domain.as_deref().map(|domain| Address { domain, pipeline, environment });
    if let Some(address) = &address {
        address.check(client, args.publish.as_deref()).await?;
    }

    // Prepare the project.
    project.ensure_commit(args.yes, &given.files)?;
    confirm_subdirectory(tree, &place, args.yes)?;
    let request = project.request(environment);
    let (text, file) = file.map_or_else(|| project.write_file(&request, may_ask), Ok)?;
    let mut edited = GivenVariables::new(text, file, environment);
    let needs = add_variables(&project, &request, &mut edited, &mut given)?;
    let published = address::publish(&mut edited, args.publish, may_ask && address.is_some())?;
    let GivenVariables { text, file, .. } = &edited;
    args.hazards.check(context, &project.hazards(&request, &edited)?, environment)?;
    let deploy = check_file(context, client, tree, &place, file).await?;
    let mut service = String::new();
    if let Some(Address { domain, .. }) = &address {
        service = published.map_or_else(|| address::service_for_domain(file, may_ask), Ok)?;
        super::domain::warn_of_allowed_hosts(context, file, &service, domain, true);
    }
    project.save_variables(&edited)?;
    project.commit_file()?;

    // Prepare the cluster. The domain comes before the push, because the first instances take their
    // `${url}` and `${domain}` from it.
    place.create(context, client, &tree.branch).await?;
    remote.set_up(context, &place.repository)?;
    let optional = swell_init::optional_secrets(text, file);
    let root = &tree.root;
    let secrets =
        Secrets { context, client, pipeline, environment, root, needs, optional, given, may_ask };
    secrets.set_missing().await?;
    let order = match &address {
        Some(address) => address.add(context, client, &service, args.certificate).await?,
        None => None,
    };

    let release = push(context, client, &remote, &place, &deploy)?;
    let report = release.deploy().await?;
    let checked = if args.no_check { None } else { Some(&edited) };
    let exit = finish(context, client, &place, report, order, checked, &args.hazards).await?;
    if exit == Exit::Done {
        let is_automatic = deploy.is_automatic_for(&tree.branch) || deploy.follows.is_some();
        let command = if is_automatic {
            remote.push_command()
        } else {
            launch_command(&args.remote, environment)
        };
        context.output.progress(format!("to deploy a change, commit it and run `{command}`"));
    }
    Ok(exit)
}

/// The command that deploys a branch whose pushes are only built.
fn launch_command(remote: &str, environment: &str) -> String {
    let remote =
        if remote == remote::DEFAULT_NAME { String::new() } else { format!(" --remote {remote}") };
    format!("swell launch --env {environment}{remote}")
}

/// Adds the `given` variables to `edited`, and returns the secrets that it then needs.
fn add_variables(
    project: &Project<'_>,
    request: &Request,
    edited: &mut GivenVariables,
    given: &mut Given,
) -> Result<BTreeMap<String, Need>> {
    let needs = project.needs(request, &edited.file)?;
    given.apply(edited, &needs)?.report(project.context);

    let mut needs = project.needs(request, &edited.file)?;
    for (name, variable) in &edited.new_secrets {
        // The env file has the value, whatever the project would make of such a name.
        let source = Source::User(format!("the value of {variable}"));
        needs.entry(name.clone()).and_modify(|need| need.source = source);
    }
    Ok(needs)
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

/// Prints the result. After a deploy, it waits for the certificate, visits the pages of the
/// `checked` file, and ends with the addresses.
async fn finish(
    context: &Context,
    client: &Client,
    place: &Place,
    report: Report,
    order: Option<Order>,
    checked: Option<&GivenVariables>,
    hazards: &HazardArgs,
) -> Result<Exit> {
    let Place { repository, pipeline, environment, .. } = place;
    let exit = report.exit();
    let mut text = report.text_without_addresses();
    let mut value = json!({
        "repository": repository,
        "pipeline": pipeline,
        "environment": environment,
        "deployed": exit == Exit::Done,
        "summary": text.trim_end(),
        "rollouts": report.rollouts,
        "refusals": report.refusals,
    });
    if exit != Exit::Done {
        context.output.result(&value, || text)?;
        return Ok(exit);
    }

    // The address depends on the certificate. But an order fails whenever DNS does not lead here
    // yet, and the user should learn of a broken page before changing that.
    let ordered = match order {
        Some(order) => await_order(context, order).await,
        None => Ok(()),
    };
    let deployed = format!("{pipeline} is deployed, but has no certificate yet");
    let ordered = ordered.map_err(|failure| failure.and_detail(&deployed));
    if ordered.as_ref().is_err_and(|failure| failure.code() == "interrupted") {
        return ordered.map(|()| exit);
    }
    let addresses = client.send(api::get_addresses(environment, pipeline)).await?;
    let mut lines = Vec::new();
    if let Some(GivenVariables { file, .. }) = checked {
        let allows_debug = hazards.allows(swell_init::HazardKind::Debug);
        let pages = FrontPages { context, place, file, addresses: &addresses.view, allows_debug };
        let seen = context.interrupt.cancelable(pages.check()).await;
        lines = seen.inspect_err(|_| context.output.progress(text.trim_end()))?;
    }
    ordered?;

    value["checked"] = lines.clone().into();
    value["addresses"] = addresses.value;
    lines.extend(address_lines(pipeline, environment, &addresses.view));
    text.extend(lines.into_iter().map(|line| line + "\n"));
    context.output.result(&value, || text)?;
    Ok(exit)
}

async fn await_order(context: &Context, order: Order) -> Result<()> {
    if !order.is_finished() {
        context.output.progress("waiting for the certificate");
    }
    context.interrupt.cancelable(async { order.await.map_err(io::Error::other)? }).await
}
