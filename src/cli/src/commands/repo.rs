//! `swell repo`: git repositories hosted by Groundswell.

use serde_json::json;

use super::change::{Change, ChangeArgs, Kind};
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::short_ref,
    human,
    output::{info, table},
    views,
};
use swell_api::pipeline::{RefView, RepositoryView};

/// Subcommands of `swell repo`
#[derive(Debug, clap::Subcommand)]
pub enum RepoCommand {
    /// Creates a hosted repository
    Create {
        /// Name of the repository
        name: String,
        /// Name of the branch that a clone checks out
        #[arg(long, default_value = "main", value_name = "NAME")]
        default_branch: String,
    },
    /// Changes the default branch of a hosted repository
    Edit {
        /// Name of the repository
        name: String,
        /// Name of the branch that a clone checks out
        #[arg(long, value_name = "NAME")]
        default_branch: String,
        #[command(flatten)]
        flags: ChangeArgs,
    },
    /// Renames a hosted repository, and updates the pipelines that build it
    Rename {
        /// Name of the repository
        name: String,
        /// New name of the repository
        new_name: String,
        #[command(flatten)]
        flags: ChangeArgs,
    },
    /// Removes a hosted repository that no pipeline builds, with all of its commits
    Rm {
        /// Name of the repository
        name: String,
        #[command(flatten)]
        flags: ChangeArgs,
    },
    /// Protects branches from force pushes and deletion; the default branch is protected from the
    /// start
    Protect(ProtectionArgs),
    /// Allows force pushes and deletion of branches again; requires an administrator
    Unprotect(ProtectionArgs),
    /// Lists hosted repositories
    Ls,
    /// Shows a hosted repository with its branches and tags
    Show {
        /// Name of the repository
        name: String,
    },
}

/// Options of `swell repo protect` and `swell repo unprotect`
#[derive(Debug, clap::Args)]
pub struct ProtectionArgs {
    /// Name of the repository
    name: String,
    /// Name of a branch, or a prefix followed by *, such as 'release/*'
    branch: String,
}

async fn change_protection(context: &Context, verb: &str, args: ProtectionArgs) -> Result<()> {
    let value = context
        .client()?
        .post(&["v1", "repositories", &args.name, verb], &json!({ "branch": args.branch }))
        .await?;
    let repository: RepositoryView = views::read(&value)?;
    context.output.result(&value, || {
        info([("repository", repository.name), ("protected", protected(&repository.protected))])
    })
}

fn protected(patterns: &[String]) -> String {
    if patterns.is_empty() { "no branch".to_owned() } else { patterns.join(", ") }
}

/// Runs `swell repo`.
pub async fn run(context: &Context, command: RepoCommand) -> Result<Exit> {
    let client = context.client()?;
    let now = context.now_ms();
    match command {
        RepoCommand::Create { name, default_branch } => {
            let value = client
                .post(
                    &["v1", "repositories"],
                    &json!({ "name": name, "default_branch": default_branch }),
                )
                .await?;
            let repository: RepositoryView = views::read(&value)?;
            let addr = client.addr();
            let path = repository.path.clone();
            context.output.result(&value, || {
                info([("repository", repository.name), ("address", format!("{addr}{path}"))])
            })?;

            let url = if client.has_several_servers() {
                explain_remote_helper(context);
                format!("swell::{name}")
            } else {
                explain_git_settings(context, addr);
                format!("{addr}{path}")
            };
            let push = format!("git remote add swell {url} && git push swell {default_branch}");
            context.output.progress(format!("push to it with `{push}`"));
        }
        RepoCommand::Edit { name, default_branch, flags } => {
            return Change::edit(
                Kind::Repository,
                &name,
                json!({ "default_branch": default_branch }),
            )
            .run(context, flags)
            .await;
        }
        RepoCommand::Rename { name, new_name, flags } => {
            return Change::rename(Kind::Repository, &name, &new_name).run(context, flags).await;
        }
        RepoCommand::Rm { name, flags } => {
            return Change::remove(Kind::Repository, &name).run(context, flags).await;
        }
        RepoCommand::Protect(args) => change_protection(context, "protect", args).await?,
        RepoCommand::Unprotect(args) => change_protection(context, "unprotect", args).await?,
        RepoCommand::Ls => {
            let items = client.list_all(&["v1", "repositories"], &[]).await?;
            let repositories: Vec<RepositoryView> = views::read_all(&items)?;
            let row = |repository: RepositoryView| {
                let address = format!("{}{}", client.addr(), repository.path);
                [
                    repository.name,
                    repository.default_branch,
                    address,
                    human::ago(repository.created_at, now),
                ]
            };
            let header = ["REPOSITORY", "BRANCH", "ADDRESS", "CREATED"];
            context.output.result(&json!({ "items": items }), || {
                table(
                    header,
                    repositories.into_iter().map(row),
                    "no hosted repositories; create one with `swell repo create NAME`",
                )
            })?;
        }
        RepoCommand::Show { name } => {
            let value = client.get(&["v1", "repositories", &name], &[]).await?;
            let repository: RepositoryView = views::read(&value)?;
            context.output.result(&value, || {
                let shown = info([
                    ("repository", repository.name),
                    ("address", format!("{}{}", client.addr(), repository.path)),
                    ("default branch", repository.default_branch),
                    ("protected", protected(&repository.protected)),
                    ("created", human::ago(repository.created_at, now)),
                ]);
                let row = |r: RefView| {
                    [
                        short_ref(&r.name).to_owned(),
                        human::short(&r.commit).to_owned(),
                        human::ago(r.moved_at, now),
                        r.moved_by,
                    ]
                };

                let more = match u64::from(repository.ref_count)
                    .saturating_sub(repository.refs.len() as u64)
                {
                    0 => String::new(),
                    more => format!("and {more} more; `git ls-remote` lists all\n"),
                };
                shown
                    + "\n"
                    + &table(
                        ["REF", "COMMIT", "MOVED", "BY"],
                        repository.refs.into_iter().map(row),
                        "no branches or tags",
                    )
                    + &more
            })?;
        }
    }
    Ok(Exit::Done)
}

/// Says how git can use whichever server answers.
fn explain_remote_helper(context: &Context) {
    let servers = context.settings.value("addr").unwrap_or_default();
    let alias = format!("git config alias.remote-swell '!swell git-remote --addr {servers}'");
    context.output.progress(format!("let git use any of the servers with `{alias}`"));
}

/// Says how git can use the one server at `addr`.
fn explain_git_settings(context: &Context, addr: &str) {
    let helper =
        format!("git config credential.{addr}.helper '!swell git-credential --addr {addr}'");
    context.output.progress(format!("let git use your token with `{helper}`"));

    let authorities = crate::trust::file(&context.settings, &context.var);
    if let Some(file) = authorities.and_then(|file| file.canonicalize().ok()) {
        let setting = format!("git config http.{addr}.sslCAInfo '{}'", file.display());
        context.output.progress(format!("let git trust the server with `{setting}`"));
    }
}
