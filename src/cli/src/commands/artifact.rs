//! `swell artifact`: the output of builds, and artifacts built elsewhere.

use std::path::PathBuf;

use serde_json::json;

use super::{
    automatic_deploys, built_image, provenance,
    upload::{self, Content, Upload},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::FollowArgs,
    human,
    input::parse,
    output::{info, table},
};
use swell_api::build::release::{ArtifactFilter, ArtifactView};
use swell_client::{Answer, Client, api};
use swell_values::digest::Digest;

/// The shortest accepted prefix of a digest, in digits.
const PREFIX_MIN: usize = 4;

/// Number of matching digests that the error for an ambiguous prefix lists.
const NAMED_MAX: usize = 2;

/// Subcommands of `swell artifact`
#[derive(Debug, clap::Subcommand)]
pub enum ArtifactCommand {
    /// Uploads a directory or an image that was built elsewhere, and follows its automatic deploys
    Push(PushArgs),
    /// Lists the artifacts of a pipeline, newest first
    Ls(ListArgs),
    /// Shows an artifact
    Show {
        /// Digest of the artifact, or a unique prefix
        digest: String,
    },
    /// Downloads the artifact of a release, with its signed provenance beside it
    Pull {
        /// Id of the release, such as shop@12
        release: String,
        /// New file for the archive, such as shop.tar.zst, or new directory for --image
        file: PathBuf,
        /// Write the image that was built from the Dockerfile, as an OCI layout
        #[arg(long)]
        image: bool,
        /// Service whose image to write, if the release has several
        #[arg(long, value_name = "NAME", requires = "image")]
        service: Option<String>,
    },
    /// Prints the public key that verifies provenance
    Key,
    /// Checks an artifact against its signed provenance, without a server
    Verify(provenance::VerifyArgs),
}

/// `swell artifact push PIPELINE DIR`
#[derive(Debug, clap::Args)]
pub struct PushArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Directory to upload
    #[arg(required_unless_present = "image", conflicts_with = "image")]
    pub dir: Option<PathBuf>,
    /// Image to upload: a file of `docker save`, an OCI layout, or a name in an allowed registry
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,
    /// CPU architecture of the image, such as arm64 [default: the server's]
    #[arg(long, value_name = "NAME", requires = "image")]
    pub arch: Option<String>,
    /// Full hash of the commit that the artifact was built from [default: the checked-out one]
    #[arg(long, value_name = "SHA")]
    pub commit: Option<String>,
    /// Ref of the commit, such as refs/heads/main; one that `auto` or `auto_tags` lists is
    /// deployed automatically
    #[arg(long = "ref", value_name = "REF")]
    pub git_ref: Option<String>,
    /// Pipeline file of that commit
    #[arg(long, default_value = "swell.toml", value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub follow: FollowArgs,
}

/// `swell artifact ls PIPELINE`
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Name of the pipeline
    pub pipeline: String,
}

/// Runs `swell artifact`.
pub async fn run(context: &Context, command: ArtifactCommand) -> Result<Exit> {
    match command {
        ArtifactCommand::Push(args) => push(context, &context.client()?, args).await,
        ArtifactCommand::Pull { release, file, image: true, service } => {
            context
                .interrupt
                .cancelable(Box::pin(built_image::pull(
                    context,
                    &release,
                    service.as_deref(),
                    &file,
                )))
                .await
        }
        ArtifactCommand::Pull { release, file, image: false, .. } => {
            context.interrupt.cancelable(Box::pin(provenance::pull(context, &release, &file))).await
        }
        ArtifactCommand::Key => provenance::key(context).await,
        ArtifactCommand::Verify(args) => provenance::verify(context, args).await,
        ArtifactCommand::Ls(args) => list(context, args).await,
        ArtifactCommand::Show { digest } => show(context, &digest).await,
    }
}

async fn list(context: &Context, args: ListArgs) -> Result<Exit> {
    // The server sorts artifacts by digest, so finding the newest requires reading all of
    // them.
    let filter = ArtifactFilter { pipeline: Some(parse(&args.pipeline)?), ..Default::default() };
    let (mut artifacts, items) =
        Answer::unzip(context.client()?.list_all(api::list_artifacts(&filter)).await?);
    artifacts.sort_by_key(|artifact| std::cmp::Reverse(artifact.created_at));

    let now = context.now_ms();
    let row = |artifact: ArtifactView| {
        let bytes = if artifact.deleted_at.is_some() { "deleted" } else { "stored" }.to_owned();
        let digest = human::short(&artifact.digest).to_owned();
        let commit = human::commit(human::short(&artifact.commit), artifact.uploaded);
        [
            digest,
            artifact.pipeline,
            commit,
            human::bytes(artifact.size_bytes),
            human::ago(artifact.created_at, now),
            bytes,
        ]
    };

    let header = ["DIGEST", "PIPELINE", "COMMIT", "SIZE", "STORED", "BYTES"];
    context.output.result(&json!({ "items": items }), || {
        table(
            header,
            artifacts.into_iter().map(row),
            "no artifacts; build one with `swell build PIPELINE`",
        )
    })?;
    Ok(Exit::Done)
}

async fn show(context: &Context, digest: &str) -> Result<Exit> {
    let client = context.client()?;
    let digest = whole_digest(&client, digest).await?;
    let Answer { view: artifact, value } = client.send(api::get_artifact(&digest)).await?;
    let now = context.now_ms();
    context.output.result(&value, || {
        info([
            ("digest", artifact.digest),
            ("pipeline", artifact.pipeline),
            ("commit", human::commit(&artifact.commit, artifact.uploaded)),
            (
                "size",
                format!(
                    "{}, {} unpacked",
                    human::bytes(artifact.size_bytes),
                    human::bytes(artifact.unpacked_bytes)
                ),
            ),
            ("manifest", artifact.manifest),
            ("stored", human::ago(artifact.created_at, now)),
            ("deleted", artifact.deleted_at.map(|at| human::ago(at, now)).unwrap_or_default()),
        ])
    })?;
    Ok(Exit::Done)
}

/// Expands the prefix `text` to a full digest. Fails unless exactly one artifact matches.
async fn whole_digest(client: &Client, text: &str) -> Result<String> {
    let bare = text.strip_prefix("sha256:").unwrap_or(text).to_ascii_lowercase();
    let whole = format!("sha256:{bare}");
    if whole.parse::<Digest>().is_ok() {
        return Ok(whole);
    }
    if bare.len() < PREFIX_MIN || !bare.bytes().all(|b| b.is_ascii_hexdigit()) {
        let hint =
            format!("write sha256: and all digits, or at least the first {PREFIX_MIN} digits");
        return Err(Failure::usage(format!("`{text}` is not a digest")).hint(hint));
    }

    let filter = ArtifactFilter { prefix: Some(bare.clone()), ..Default::default() };
    let items = client.list(api::list_artifacts(&filter), NAMED_MAX).await?;
    let found: Vec<&str> = items.iter().map(|item| item.view.digest.as_str()).collect();
    match found.as_slice() {
        [only] => Ok((*only).to_owned()),
        [] => Err(Failure::new(
            Exit::Usage,
            "not_found",
            format!("no artifact has a digest that begins with {bare}"),
        )
        .hint("`swell artifact ls PIPELINE` lists those of a pipeline")),
        many => {
            let detail =
                format!("{bare} is the prefix of several digests, such as {}", many.join(" and "));
            Err(Failure::new(Exit::Usage, "ambiguous", detail).hint("write more digits"))
        }
    }
}

async fn push(context: &Context, client: &Client, args: PushArgs) -> Result<Exit> {
    let PushArgs { pipeline, dir, image, commit, git_ref, file, arch, follow } = args;
    let content = Content::of(dir, image)?
        .ok_or_else(|| Failure::usage("name a directory, or an image with --image"))?;
    let upload = Upload {
        pipeline,
        content,
        commit,
        git_ref: git_ref.unwrap_or_else(|| "HEAD".to_owned()),
        file,
        architecture: arch,
        skips_auto: false,
    };
    let build = upload::send(context, client, upload).await?;
    automatic_deploys::run(context, client, build, &follow).await
}
