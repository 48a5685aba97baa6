//! `swell pipeline`: repositories that are built and deployed.

use serde_json::json;

use super::{
    body,
    change::{Change, ChangeArgs, Kind},
    labels, or_dash,
    scheduling::{SchedulingArgs, cron_text},
    source_access::SourceAccessArgs,
};
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::short_ref,
    human,
    output::{info, table},
    views,
};
use swell_api::{
    pipeline::{PipelineView, SourceView},
    skipped_push::SkippedPushView,
};
use swell_model::units::Millis;

/// Subcommands of `swell pipeline`
#[derive(Debug, clap::Subcommand)]
pub enum PipelineCommand {
    /// Creates a pipeline for a repository
    Create(CreateArgs),
    /// Lists the pipelines of the cluster
    Ls,
    /// Shows a pipeline
    Show {
        /// Name of the pipeline
        name: String,
    },
    /// Changes the settings of a pipeline
    Edit(EditArgs),
    /// Renames a pipeline that is not deployed anywhere, with its history
    Rename {
        /// Name of the pipeline
        name: String,
        /// New name of the pipeline
        new_name: String,
        #[command(flatten)]
        flags: ChangeArgs,
    },
    /// Removes a pipeline that is not deployed anywhere, with its history and artifacts
    Rm {
        /// Name of the pipeline
        name: String,
        #[command(flatten)]
        flags: ChangeArgs,
    },
}

/// `swell pipeline create NAME`
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("source").required(true).args(["repo", "url"])))]
pub struct CreateArgs {
    /// Name of the pipeline
    pub name: String,
    /// Repository hosted by Groundswell
    #[arg(long, value_name = "NAME")]
    pub repo: Option<String>,
    /// URL of an external git repository
    #[arg(long, value_name = "URL")]
    pub url: Option<String>,
    /// Path of the pipeline file in the repository
    #[arg(long, default_value = "swell.toml", value_name = "PATH")]
    pub file: String,
    /// Maximum number of the pipeline's builds that run at once
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub concurrency: u32,
    /// Build every push, even if a newer one of the same branch is queued
    #[arg(long)]
    pub no_supersede: bool,
    #[command(flatten)]
    pub retention: RetentionArgs,
}

/// The retention settings of a pipeline. Omitted flags leave their settings unchanged.
#[derive(Debug, clap::Args)]
pub struct RetentionArgs {
    /// Number of newest releases whose artifacts are kept
    #[arg(long = "retention-releases", value_name = "N")]
    pub releases: Option<u32>,
    /// Keep artifacts that are younger than this, such as 30d
    #[arg(long = "retention-age", value_name = "TIME")]
    pub age: Option<Millis>,
    /// Time after which finished builds, rollouts and releases are archived and their logs deleted,
    /// such as 30d
    #[arg(long = "retention-history", value_name = "TIME")]
    pub history: Option<Millis>,
}

/// `swell pipeline edit NAME`
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("edits").required(true).multiple(true).args(["releases", "age", "history"])))]
pub struct EditArgs {
    /// Name of the pipeline
    pub name: String,
    /// Repository hosted by Groundswell
    #[arg(long, group = "edits", value_name = "NAME")]
    pub repo: Option<String>,
    /// URL of an external git repository
    #[arg(long, group = "edits", value_name = "URL", conflicts_with = "repo")]
    pub url: Option<String>,
    /// Path of the pipeline file in the repository
    #[arg(long, group = "edits", value_name = "PATH")]
    pub file: Option<String>,
    /// Maximum number of the pipeline's builds that run at once
    #[arg(long, group = "edits", value_name = "N")]
    pub concurrency: Option<u32>,
    /// Whether a newer push replaces a queued build of the same branch
    #[arg(long, group = "edits", value_name = "BOOL")]
    pub supersede: Option<bool>,
    #[command(flatten)]
    pub scheduling: Box<SchedulingArgs>,
    #[command(flatten)]
    pub access: Box<SourceAccessArgs>,
    #[command(flatten)]
    pub retention: RetentionArgs,
    #[command(flatten)]
    pub flags: ChangeArgs,
}

/// Runs `swell pipeline`.
pub async fn run(context: &Context, command: PipelineCommand) -> Result<Exit> {
    match command {
        PipelineCommand::Create(args) => create(context, args).await,
        PipelineCommand::Ls => list(context).await,
        PipelineCommand::Show { name } => show(context, &name).await,
        PipelineCommand::Edit(args) => edit(context, args).await,
        PipelineCommand::Rename { name, new_name, flags } => {
            Change::rename(Kind::Pipeline, &name, &new_name).run(context, flags).await
        }
        PipelineCommand::Rm { name, flags } => {
            Change::remove(Kind::Pipeline, &name).run(context, flags).await
        }
    }
}

async fn create(context: &Context, args: CreateArgs) -> Result<Exit> {
    let source = match (args.repo, args.url) {
        (Some(name), _) => json!({ "hosted": name }),
        (None, url) => json!({ "remote": url }),
    };
    let request = body([
        ("name", Some(json!(args.name))),
        ("source", Some(source)),
        ("file", Some(json!(args.file))),
        ("concurrency", Some(json!(args.concurrency))),
        ("supersede", Some(json!(!args.no_supersede))),
        ("retention_releases", args.retention.releases.map(|count| json!(count))),
        ("retention_age", args.retention.age.map(|age| json!(age))),
        ("retention_history", args.retention.history.map(|time| json!(time))),
    ]);

    let value = context.client()?.post(&["v1", "pipelines"], &request).await?;
    let pipeline: PipelineView = views::read(&value)?;
    context.output.result(&value, || text(context, &pipeline))?;
    context.output.progress(format!("build it with `swell build {}`", pipeline.name));
    Ok(Exit::Done)
}

async fn edit(context: &Context, args: EditArgs) -> Result<Exit> {
    let request = body([
        (
            "source",
            args.repo
                .map(|name| json!({ "hosted": name }))
                .or(args.url.map(|url| json!({ "remote": url }))),
        ),
        ("login", args.access.login()?),
        ("logout", args.access.logout.map(Into::into)),
        ("submodule_repos", args.access.submodule_repos.map(Into::into)),
        ("file", args.file.map(Into::into)),
        ("concurrency", args.concurrency.map(Into::into)),
        ("supersede", args.supersede.map(Into::into)),
        ("scheduling", args.scheduling.request()),
        ("retention_releases", args.retention.releases.map(|count| json!(count))),
        ("retention_age", args.retention.age.map(|age| json!(age))),
        ("retention_history", args.retention.history.map(|time| json!(time))),
    ]);
    Change::edit(Kind::Pipeline, &args.name, request).run(context, args.flags).await
}

async fn list(context: &Context) -> Result<Exit> {
    let items = context.client()?.list_all(&["v1", "pipelines"], &[]).await?;
    let pipelines: Vec<PipelineView> = views::read_all(&items)?;
    let row = |pipeline: PipelineView| {
        let source = source(&pipeline.source);
        [
            pipeline.name,
            source,
            pipeline.file,
            or_dash(pipeline.newest_release),
            human::ago(pipeline.created_at, context.now_ms()),
        ]
    };

    let header = ["PIPELINE", "SOURCE", "FILE", "NEWEST RELEASE", "CREATED"];
    context.output.result(&json!({ "items": items }), || {
        table(
            header,
            pipelines.into_iter().map(row),
            "no pipelines; create one with `swell pipeline create NAME --repo REPO`",
        )
    })?;
    Ok(Exit::Done)
}

/// Runs `swell pipeline show NAME`.
async fn show(context: &Context, name: &str) -> Result<Exit> {
    let client = context.client()?;
    let value = client.get(&["v1", "pipelines", name], &[]).await?;
    let pipeline: PipelineView = views::read(&value)?;
    context.output.result(&value, || text(context, &pipeline))?;
    Ok(Exit::Done)
}

fn source(source: &SourceView) -> String {
    match source {
        SourceView::Hosted(name) => format!("repo {name}"),
        SourceView::Remote(url) => url.clone(),
    }
}

fn text(context: &Context, pipeline: &PipelineView) -> String {
    info([
        ("pipeline", pipeline.name.clone()),
        ("source", source(&pipeline.source)),
        (
            "logins",
            pipeline
                .logins
                .iter()
                .map(|login| format!("{} with secret {}", login.address, login.secret))
                .collect::<Vec<_>>()
                .join(", "),
        ),
        ("submodule repos", pipeline.submodule_repos.join(", ")),
        ("file", pipeline.file.clone()),
        ("newest release", pipeline.newest_release.clone().unwrap_or_default()),
        ("builds at once", pipeline.concurrency.to_string()),
        ("hotfix branches", pipeline.scheduling.hotfix.join(", ")),
        ("background", pipeline.scheduling.background.join(", ")),
        ("runner labels", labels(&pipeline.scheduling.runner_labels)),
        ("scheduled", cron_text(context, &pipeline.scheduling)),
        ("failing", pipeline.failure.clone().unwrap_or_default()),
        (
            "supersedes",
            if pipeline.supersede {
                "a newer push replaces a queued build"
            } else {
                "never; every push is built"
            }
            .to_owned(),
        ),
        (
            "retention",
            format!(
                "{} newest releases, and all younger than {}",
                pipeline.retention_releases,
                human::setting(pipeline.retention_age_ms)
            ),
        ),
        (
            "history",
            format!(
                "builds with logs, rollouts and releases for {} after their end, then without logs in the archive",
                human::setting(pipeline.retention_history_ms)
            ),
        ),
        ("created", human::ago(pipeline.created_at, context.now_ms())),
    ]) + &skipped_pushes(context, &pipeline.skipped_pushes)
}

/// An empty line and a table of the pushes that started no build. Empty if there are none.
pub fn skipped_pushes(context: &Context, pushes: &[SkippedPushView]) -> String {
    if pushes.is_empty() {
        return String::new();
    }
    let row = |push: &SkippedPushView| {
        let age = human::ago(push.pushed_at, context.now_ms());
        [
            short_ref(&push.git_ref).to_owned(),
            human::short(&push.commit).to_owned(),
            age,
            push.why.clone(),
        ]
    };

    format!(
        "\n{}",
        table(["BRANCH", "COMMIT", "PUSHED", "NOT BUILT BECAUSE"], pushes.iter().map(row), "")
    )
}
