//! `swell artifact pull`, `key` and `verify`: downloads an artifact with its provenance, and
//! verifies both on any machine.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
    human,
    new_file::NewFile,
    output::info,
};
use swell_api::{build::release::ReleaseView, cluster::SigningKeyView};
use swell_client::{Answer, api};
use swell_records::{build::provenance::Expected, repository::CommitId};
use swell_security::{
    bundle::digest_of_file,
    provenance::{ENVELOPE_BYTES_MAX, open_envelope},
};
use swell_values::digest::Digest;

/// The extension that in-toto appends to a file's name for its attestations.
const EXTENSION: &str = "intoto.jsonl";

/// `swell artifact verify FILE`
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    /// Archive that `swell artifact pull` wrote
    file: PathBuf,
    /// Public key of the cluster, as `swell artifact key` prints it
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Signed provenance of the archive [default: FILE.intoto.jsonl]
    #[arg(long, value_name = "FILE")]
    provenance: Option<PathBuf>,
    /// Require that this pipeline built the artifact
    #[arg(long, value_name = "NAME")]
    pipeline: Option<String>,
    /// Require that the artifact was built from this commit, given as a full hash
    #[arg(long, value_name = "SHA")]
    commit: Option<CommitId>,
    /// Require that the same build produced this software bill of materials
    #[arg(long, value_name = "FILE")]
    sbom: Option<PathBuf>,
}

/// Runs `swell artifact key`.
pub async fn key(context: &Context) -> Result<Exit> {
    let Answer { view, value } = context.client()?.send(api::get_signing_key()).await?;
    let SigningKeyView { public_key: pem, .. } = view;
    context.output.result(&value, || pem)?;
    Ok(Exit::Done)
}

/// Runs `swell artifact pull`.
pub async fn pull(context: &Context, release: &str, file: &Path) -> Result<Exit> {
    let client = context.client()?;
    let beside = file.with_added_extension(EXTENSION);
    let mut archive = NewFile::create(file)?;
    let mut provenance = NewFile::create(&beside)?;
    let ReleaseView { artifact, .. } = client.send(api::get_release(release)).await?.view;
    let content = client.download(api::get_artifact_content(&artifact)).await?;
    let size = archive.receive(content, "artifact").await?;

    let written = match client.send(api::get_provenance(release)).await {
        Err(error) if error.code == "no_provenance" => {
            context.output.progress(error.detail);
            None
        }
        envelope => {
            provenance.write(format!("{}\n", envelope?.value).as_bytes())?;
            provenance.finish()?;
            Some(beside.display().to_string())
        }
    };

    archive.finish()?;
    context.output.result(
        &json!({ "file": file.to_string_lossy(), "digest": artifact, "provenance": written }),
        || {
            info([
                ("artifact", format!("{} ({})", file.display(), human::bytes(size))),
                ("provenance", written.unwrap_or_default()),
            ])
        },
    )?;
    Ok(Exit::Done)
}

/// Runs `swell artifact verify`, which needs no server.
pub async fn verify(context: &Context, args: VerifyArgs) -> Result<Exit> {
    let statement = tokio::task::spawn_blocking(move || checked_statement(args))
        .await
        .map_err(not_verified)??;
    if statement["predicate"]["runDetails"]["builder"]["id"]
        .as_str()
        .is_some_and(|id| id.ends_with(":unisolated"))
    {
        context.output.warn("the build was NOT ISOLATED, so other builds of its runner may have changed the artifact");
    }
    context
        .output
        .result(&json!({ "verified": true, "statement": statement }), || describe(&statement))?;
    Ok(Exit::Done)
}

fn checked_statement(
    VerifyArgs { file, key, provenance, pipeline, commit, sbom }: VerifyArgs,
) -> Result<Value> {
    let envelope = read_small(&provenance.unwrap_or_else(|| file.with_added_extension(EXTENSION)))?;
    let statement = open_envelope(&envelope, &read_small(&key)?).map_err(not_verified)?;
    let statement: Value = serde_json::from_slice(&statement).map_err(not_verified)?;
    let commit = commit.map(|commit| commit.as_str().to_owned());
    let expected = Expected {
        artifact: hash(&file)?,
        sbom: sbom.as_deref().map(hash).transpose()?,
        pipeline,
        commit,
    };
    expected.check(&statement).map_err(not_verified)?;
    Ok(statement)
}

fn describe(statement: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let definition = &statement["predicate"]["buildDefinition"];
    let run = &statement["predicate"]["runDetails"];
    let asked = &definition["externalParameters"];
    let internal = &definition["internalParameters"];
    let ledger = internal["findings"]["egress"]["entries"].as_array().into_iter().flatten();
    let reached = ledger
        .filter(|entry| entry["outcome"] == "reached")
        .map(|entry| format!("{}:{}", text(&entry["host"]), entry["port"]));

    let details = info([
        ("artifact", format!("sha256:{}", text(&statement["subject"][0]["digest"]["sha256"]))),
        ("pipeline", text(&asked["pipeline"])),
        ("repository", text(&asked["repository"])),
        ("commit", text(&asked["commit"])),
        (
            "attempt",
            format!("{} on {}", text(&run["metadata"]["invocationId"]), text(&internal["runner"])),
        ),
        ("finished", text(&run["metadata"]["finishedOn"])),
        ("builder", text(&run["builder"]["id"])),
        ("image", internal["findings"]["image"].as_str().unwrap_or("host").to_owned()),
        ("reached", reached.collect::<Vec<_>>().join(", ")),
        ("sbom", text(&internal["findings"]["sbom"])),
    ]);
    format!("{details}the cluster of this key built the artifact\n")
}

fn hash(path: &Path) -> Result<Digest> {
    digest_of_file(path).map_err(|error| file_error("read", path, &error))
}

fn read_small(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(ENVELOPE_BYTES_MAX).read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| file_error("read", path, &error))
}

fn not_verified(why: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Failed, "not_verified", format!("failed to verify the artifact: {why}"))
        .hint("do not use it; `swell artifact pull` fetches it again, and `swell artifact key` prints the cluster's key")
}
