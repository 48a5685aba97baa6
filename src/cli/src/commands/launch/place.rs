//! A project's place in the cluster: its repository, its pipeline and its environment. This module
//! finds those that exist, and creates the others.

use super::{checks, remote::Remote};
use crate::{
    commands::{choose, pipeline},
    context::Context,
    failure::{Failure, Result},
    input::{parse, parse_optional},
};
use swell_api::{
    access::permission::PermissionQuery,
    fleet::requests::CreateEnvironment,
    pipeline::{CreateRepository, RepositoryView},
};
use swell_client::{Client, api};
use swell_init::name_from;
use swell_pipeline_file::PipelineFile;
use swell_records::pipeline::Source;
use swell_values::ids::{PipelineName, RepositoryName};

/// The environment that is preferred, and that is created in a cluster without any.
const PRODUCTION: &str = "production";

/// The names that the user can choose.
#[derive(Debug, clap::Args)]
pub struct PlaceArgs {
    /// Name of the pipeline, and of a new repository [default: that of the directory]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Environment to deploy to [default: production, or the only one]
    #[arg(long, short = 'e', value_name = "NAME")]
    env: Option<String>,
    /// Team that owns a new project [default: your only team]
    #[arg(long, value_name = "NAME")]
    team: Option<String>,
}

/// Where a project is launched.
pub struct Place {
    pub repository: String,
    pub pipeline: String,
    pub environment: String,
    /// The repository as it was before the launch.
    pub hosted: Option<RepositoryView>,
    pub has_pipeline: bool,
    has_environment: bool,
    team: Option<String>,
    /// The path of the pipeline file in the repository.
    path: String,
}

impl Place {
    /// Chooses the names, and checks that they are free or the project's own. `file` is the
    /// pipeline file at `path`, if it exists.
    pub async fn find(
        context: &Context,
        client: &Client,
        args: PlaceArgs,
        remote: &Remote<'_>,
        path: String,
        file: Option<&PipelineFile>,
    ) -> Result<Self> {
        let tree = remote.tree;
        let repository = repository_name(context, remote, args.name.as_deref())?;
        let name = match (&args.name, tree.folder.rsplit('/').next()) {
            (Some(name), _) => name.clone(),
            (None, None | Some("")) => repository.clone(),
            (None, Some(folder)) => name_from(folder),
        };
        parse::<RepositoryName>(&repository)?;
        parse::<PipelineName>(&name)?;

        let hosted = checks::own_repository(client, tree, &repository).await?;
        let is_chosen = args.name.is_some();
        let pipeline = checks::own_pipeline(client, &name, is_chosen, &repository, &path).await?;
        let environment = environment(context, client, args.env, file).await?;
        Ok(Self {
            repository,
            has_pipeline: pipeline.is_some(),
            pipeline: pipeline.map_or(name, |pipeline| pipeline.name),
            has_environment: environment.is_some(),
            environment: environment.unwrap_or(PRODUCTION.to_owned()),
            team: args.team.or(hosted.as_ref().map(|hosted| hosted.team.clone())),
            hosted,
            path,
        })
    }

    /// Checks that the user may launch here, and that there are machines to do it.
    pub async fn check(&self, client: &Client) -> Result<()> {
        if !self.has_pipeline {
            checks::may_create(client, self.team.as_deref(), &self.environment).await?;
        } else if let Some(why) = checks::refusal(client, &self.pipeline, "push").await? {
            return Err(checks::not_allowed(why).hint("ask an owner of the pipeline for that role"));
        }
        checks::has_runner(client).await?;
        if self.has_environment {
            return checks::has_target(client, Some(&self.environment)).await;
        }

        let permissions = client.send(api::get_permissions(&PermissionQuery::default())).await?;
        if permissions.view.refused.contains_key("administer") {
            return Err(checks::not_allowed("the cluster has no environment")
                .hint("ask an administrator for `swell env create production`"));
        }
        checks::has_target(client, None).await
    }

    /// Creates what does not exist. `branch` becomes the default branch of a new repository.
    pub async fn create(&self, context: &Context, client: &Client, branch: &str) -> Result<()> {
        if !self.has_environment {
            let request = CreateEnvironment {
                name: parse(&self.environment)?,
                selector: Default::default(),
                min_bake: None,
                max_first_wave: None,
                pause_inconclusive: false,
                forbid_recording: false,
            };
            client.send(api::create_environment(&request)).await?;
            context
                .output
                .progress(format!("created the environment {PRODUCTION}, of all targets"));
        }
        if self.hosted.is_none() {
            let request = CreateRepository {
                name: parse(&self.repository)?,
                team: parse_optional(self.team.as_ref())?,
                default_branch: branch.to_owned(),
            };
            client.send(api::create_repository(&request)).await?;
            context.output.progress(format!("created the repository {}", self.repository));
        }
        if !self.has_pipeline {
            let source = Source::Hosted(parse(&self.repository)?);
            let mut request = pipeline::request(&self.pipeline, source, self.path.clone())?;
            request.team = parse_optional(self.team.as_ref())?;
            client.send(api::create_pipeline(&request)).await?;
            context.output.progress(format!("created the pipeline {}", self.pipeline));
        }
        Ok(())
    }
}

/// The repository that the remote leads to, or else a name for a new one. In a subdirectory,
/// `chosen` names only the pipeline.
fn repository_name(context: &Context, remote: &Remote<'_>, chosen: Option<&str>) -> Result<String> {
    let tree = remote.tree;
    let chosen = if tree.folder.is_empty() { chosen } else { None };
    match (remote.repository(context)?, chosen) {
        (Some(known), Some(chosen)) if known != chosen => {
            Err(remote.taken(&format!("leads to the repository {known}")))
        }
        (Some(known), _) => Ok(known),
        (None, Some(chosen)) => Ok(chosen.to_owned()),
        (None, None) => {
            let directory = tree.root.file_name().unwrap_or_default().to_string_lossy();
            Ok(remote.cloned_from(context).unwrap_or(name_from(&directory)))
        }
    }
}

/// The environment to deploy to. None if the cluster has none, and production would do.
async fn environment(
    context: &Context,
    client: &Client,
    chosen: Option<String>,
    file: Option<&PipelineFile>,
) -> Result<Option<String>> {
    let all = client.list_all(api::list_environments()).await?;
    let exists = |name: &str| all.iter().any(|environment| environment.view.name == name);
    let of_file: Vec<&str> =
        file.iter().flat_map(|file| file.deploy.keys()).map(|name| name.as_str()).collect();

    let name = match (choose::named_environment(context, chosen), of_file.as_slice()) {
        (Some(name), _) => name,
        (None, []) if all.is_empty() || exists(PRODUCTION) => PRODUCTION.to_owned(),
        (None, []) => choose::environment(context, client, None).await?,
        (None, names) if names.contains(&PRODUCTION) => PRODUCTION.to_owned(),
        (None, [first, ..]) => (*first).to_owned(),
    };
    if exists(&name) {
        return Ok(Some(name));
    }
    if all.is_empty() && name == PRODUCTION {
        return Ok(None);
    }
    Err(Failure::usage(format!("the cluster has no environment {name}")).hint(format!(
        "choose one of `swell env ls` with --env, or ask an administrator for \
         `swell env create {name}`"
    )))
}
