//! `swell backup destination` and `swell backup extract`: the one place off the cluster's machines
//! that receives its backups and the snapshots of its data.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::json;

use super::{choose, recover::locally};
use crate::{
    check::Check,
    context::Context,
    failure::{Exit, Failure, Result, file_error},
    human,
    input::parse_optional,
    output::info,
    recovery::{DestinationAddress, ExtractedVolume, RestoreSource},
};
use swell_api::cluster::{DestinationView, SetDestination};
use swell_client::{Answer, Client, api};
use swell_records::backup::recipients_in;

/// What a cluster without a destination has to fear.
pub const AT_RISK: &str = "Nothing is copied off the servers' disks. If those are lost, so are the \
                           cluster and every snapshot of your data.";
pub const HOW_TO_SET: &str = "swell backup destination set LOCATION --to recovery.key.pub";

const ON_SERVER: &str = "the destination is on the same file system as the server's data, and \
                         would be lost with it";
const ON_SERVER_HINT: &str = "name a bucket, or a directory that is mounted from another machine";

/// Subcommands of `swell backup destination`
#[derive(Debug, clap::Subcommand)]
pub enum DestinationCommand {
    /// Names the destination, after writing to it and reading back
    Set {
        /// An absolute directory that every server has mounted, or s3://BUCKET/PREFIX
        location: String,
        /// File of public keys; any matching recovery key opens the destination; can be repeated
        #[arg(long, required = true, value_name = "FILE")]
        to: Vec<PathBuf>,
        #[command(flatten)]
        bucket: BucketArgs,
    },
    /// Shows the destination, and how copying goes
    Show,
    /// Stops copying; what the destination holds stays there
    Rm {
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Deletes what a lost cluster or a drill has left in the destination
    Prune {
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

/// The flags for a destination that is a bucket.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct BucketArgs {
    /// URL of the S3 server [default: Amazon S3]
    #[arg(long, value_name = "URL")]
    pub endpoint: Option<String>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, value_name = "NAME")]
    pub region: Option<String>,
    /// File with the bucket's lines `aws_access_key_id = …` and `aws_secret_access_key = …`
    #[arg(long, value_name = "FILE")]
    pub credentials: Option<PathBuf>,
}

/// The flags that choose what is read from a destination.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ChoiceArgs {
    /// Generation to read, if several clusters wrote at once, as in a drill [default: the newest]
    #[arg(long, value_name = "NUMBER")]
    pub generation: Option<u64>,
    /// Use older snapshots and backups in place of damaged ones, instead of failing
    #[arg(long)]
    pub skip_damaged: bool,
}

/// `swell backup extract LOCATION`
#[derive(Debug, clap::Args)]
pub struct ExtractArgs {
    /// The destination: an absolute directory, or s3://BUCKET/PREFIX
    location: String,
    /// Extract only this pipeline with its accessories, or this accessory [default: all]
    pipeline: Option<String>,
    /// File with the recovery key
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Directory that gets PIPELINE/ENVIRONMENT/SERVICE for each volume
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
    #[command(flatten)]
    bucket: BucketArgs,
    #[command(flatten)]
    choice: ChoiceArgs,
}

impl BucketArgs {
    /// Checks that the flags fit `location`, and reads the credentials.
    pub fn address(self, location: String) -> Result<DestinationAddress> {
        let is_bucket = location.starts_with("s3://");
        if !is_bucket && !Path::new(&location).is_absolute() {
            return Err(Failure::usage(format!("`{location}` is not a destination"))
                .hint("write an absolute directory, or s3://BUCKET/PREFIX"));
        }
        if is_bucket && self.credentials.is_none() {
            return Err(Failure::usage("a bucket needs credentials")
                .hint("name a file with its access key with --credentials"));
        }
        let credentials = self.credentials.as_deref().map(read).transpose()?;
        Ok(DestinationAddress {
            location,
            endpoint: self.endpoint,
            region: self.region,
            credentials,
        })
    }
}

impl ChoiceArgs {
    /// What to read from `address` with the recovery key in the file `key`.
    pub fn source(self, address: DestinationAddress, key: PathBuf) -> RestoreSource {
        RestoreSource {
            address,
            key,
            generation: self.generation,
            skips_damaged: self.skip_damaged,
        }
    }
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(|error| file_error("read", path, &error))
}

/// Reads the public keys in `files`.
pub fn recipients(files: &[PathBuf]) -> Result<Vec<String>> {
    let mut recipients = Vec::new();
    for path in files {
        let wrong = Failure::usage(format!("`{}` is not a file of public keys", path.display()));
        recipients.extend(
            recipients_in(&read(path)?)
                .ok_or(wrong.hint("name the .pub file that `swell backup keygen` wrote"))?,
        );
    }
    Ok(recipients)
}

/// Runs `swell backup destination`.
pub async fn run(context: &Context, command: DestinationCommand) -> Result<Exit> {
    let client = context.client()?;
    match command {
        DestinationCommand::Set { location, to, bucket } => {
            let answer = set(context, &client, bucket.address(location)?, recipients(&to)?).await?;
            let text = || format!("backups and snapshots now go to {}\n", answer.view.location);
            context.output.result(&answer.value, text)?;
        }
        DestinationCommand::Show => show(context, &client).await?,
        DestinationCommand::Rm { yes } => {
            context.output.progress(format!("about to remove the destination\n  {AT_RISK}"));
            choose::confirm("remove the destination", yes)?;
            client.send(api::remove_destination()).await?;
            let text = || "removed the destination; what it holds stays there\n".to_owned();
            context.output.result(&json!({ "removed": true }), text)?;
        }
        DestinationCommand::Prune { yes } => prune(context, &client, yes).await?,
    }
    Ok(Exit::Done)
}

/// Names the destination, and warns if it protects nothing.
pub async fn set(
    context: &Context,
    client: &Client,
    address: DestinationAddress,
    recipients: Vec<String>,
) -> Result<Answer<DestinationView>> {
    let DestinationAddress { location, endpoint, region, credentials } = address;
    let request = SetDestination { location, endpoint, region, credentials, recipients };
    let answer = client.send(api::set_destination(&request)).await?;
    if answer.view.on_server {
        context.output.warn(format!("{ON_SERVER}; {ON_SERVER_HINT}"));
    }
    Ok(answer)
}

async fn show(context: &Context, client: &Client) -> Result<()> {
    let status = client.send(api::get_backup_status()).await?;
    context.output.result(&status.value, || match &status.view.destination {
        Some(destination) => details(context, destination),
        None => format!("The cluster has no destination. {AT_RISK}\n  hint: {HOW_TO_SET}\n"),
    })
}

fn details(context: &Context, destination: &DestinationView) -> String {
    let backup = destination.backed_up_at.map(|at| human::ago(at, context.now_ms()));
    let mut others = listed(&destination.other_generations);
    if !destination.pruned_generations.is_empty() {
        others += &format!("; deleting {}", listed(&destination.pruned_generations));
    }
    let on_server = destination.on_server.then(|| format!("{ON_SERVER}; {ON_SERVER_HINT}"));
    info([
        ("location", destination.location.clone()),
        ("endpoint", destination.endpoint.clone().unwrap_or_default()),
        ("region", destination.region.clone().unwrap_or_default()),
        ("opened by", human::count(destination.recovery_keys as u64, "recovery key")),
        ("generation", destination.generation.to_string()),
        ("other generations", others),
        ("cluster backed up", backup.unwrap_or_else(|| "not yet".to_owned())),
        ("failing", human::printable(destination.failure.as_deref().unwrap_or_default())),
        ("warning", on_server.unwrap_or_default()),
    ])
}

fn listed(generations: &[u64]) -> String {
    Vec::from_iter(generations.iter().map(u64::to_string)).join(", ")
}

async fn prune(context: &Context, client: &Client, yes: bool) -> Result<()> {
    let present = client.send(api::get_backup_status()).await?.view.destination;
    if let Some(present) = present.filter(|it| !it.other_generations.is_empty()) {
        context.output.error_line(format!(
            "about to delete all that other clusters wrote to {}: generation {}\n  \
             - do this only if those clusters are gone for good, and never in a drill\n  \
             - generation {} of this cluster stays",
            present.location,
            listed(&present.other_generations),
            present.generation
        ));
        choose::confirm("delete the other generations", yes)?;
    } else {
        let text = || "there is no other generation to delete\n".to_owned();
        return context.output.result(&json!({ "pruned_generations": [] }), text);
    }

    let answer = client.send(api::prune_destination()).await?;
    context.output.result(&answer.value, || {
        "they will be deleted as soon as this generation has everything; see `swell backup \
         destination show`\n"
            .to_owned()
    })
}

/// Runs `swell backup extract`.
pub async fn extract(context: &Context, args: ExtractArgs) -> Result<Exit> {
    let ExtractArgs { location, pipeline, key, into, bucket, choice } = args;
    let source = choice.source(bucket.address(location)?, key);
    let pipeline = parse_optional(pipeline)?;
    let volumes =
        locally(context, "extract", move |local| local.extract(&source, &into, pipeline.as_ref()))
            .await?;
    let text = || {
        if volumes.is_empty() {
            return "the destination has no data to extract\n".to_owned();
        }
        volumes.iter().map(|volume| extracted(context, volume)).collect()
    };
    context.output.result(&json!({ "items": volumes }), text)?;
    Ok(Exit::Done)
}

fn extracted(context: &Context, volume: &ExtractedVolume) -> String {
    let ExtractedVolume { pipeline, environment, folder, .. } = volume;
    let at = human::date_time(volume.until, &context.zone);
    let mut text = format!("wrote {pipeline} in {environment} as of {at} to {folder}\n");
    if let Some(data) = &volume.postgres {
        let data = human::printable(data);
        text += &format!(
            "  to start PostgreSQL, give {data} to its user and run `postgres -D {data}`; it \
             replays the WAL by itself\n"
        );
    }
    text
}

/// The check of `swell doctor` on the destination. The server reports a failure as a condition.
pub fn check(destination: Option<&DestinationView>) -> Option<Check> {
    let name = "destination";
    let Some(destination) = destination else {
        let detail = "there is none, so backups and snapshots would be lost with the servers";
        return Some(Check::warned(name, detail, format!("run `{HOW_TO_SET}`")));
    };
    if destination.on_server {
        return Some(Check::warned(name, ON_SERVER, ON_SERVER_HINT));
    }
    destination.failure.is_none().then(|| Check::passed(name, destination.location.clone()))
}
