//! `swell backup` and `swell cluster seal-key`: preparations for the loss of all servers.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::{
    destination::{self, DestinationCommand, ExtractArgs},
    recover::{self, RecoverArgs, locally},
};
use crate::{
    check::Check,
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    new_file::NewFile,
    output::info,
    recovery::BackupFile,
};
use swell_api::{
    cluster::{BackupStatusView, NewBackup},
    event::{EventQuery, EventView},
};
use swell_client::{Answer, Client, api};
use swell_records::{backup::BackupManifest, event::EventKind};

/// Number of cluster events after the start of a backup that are searched for the event of its
/// completion.
const EVENTS_SEARCHED: usize = 5000;
/// `swell doctor` warns when the newest backup is older than this. At this age a weekly backup is
/// overdue.
const BACKUP_AGE_MS_MAX: u64 = 8 * 24 * 3_600_000;

/// Subcommands of `swell backup`
#[derive(Debug, clap::Subcommand)]
pub enum BackupCommand {
    /// Generates a recovery key, and the public key that backups are encrypted to
    Keygen {
        /// New file for the recovery key; the public key goes to FILE.pub
        file: PathBuf,
    },
    /// Manages the place off the machines that receives backups and the snapshots of data
    #[command(subcommand)]
    Destination(DestinationCommand),
    /// Writes the newest data in a destination as plain files, without a cluster
    Extract(Box<ExtractArgs>),
    /// Saves the running cluster into one encrypted file
    Create {
        /// New file for the backup
        file: PathBuf,
        /// File of public keys; any matching recovery key can decrypt the backup; can be repeated
        #[arg(long, required = true, value_name = "FILE")]
        to: Vec<PathBuf>,
    },
    /// Checks every byte of a backup, without a server
    Verify(BackupFile),
    /// Restores a backup into a temporary directory, and compares it with the running cluster
    Rehearse {
        #[command(flatten)]
        backup: BackupFile,
        /// Directory with enough free space for the restored data
        #[arg(long = "in", default_value = "/var/tmp", value_name = "DIR")]
        below: PathBuf,
    },
    /// Restores a backup into an empty data directory, whose server becomes the cluster's only one
    Restore {
        #[command(flatten)]
        backup: BackupFile,
        #[command(flatten)]
        args: RecoverArgs,
    },
}

/// Subcommands of `swell cluster seal-key`
#[derive(Debug, clap::Subcommand)]
pub enum SealKeyCommand {
    /// Saves the seal key unencrypted, for copies of a data directory that omit it; backups already
    /// contain it
    Export {
        /// New file for the key
        file: PathBuf,
    },
}

/// Runs `swell backup`.
pub async fn run(context: &Context, command: BackupCommand) -> Result<Exit> {
    match command {
        BackupCommand::Keygen { file } => keygen(context, file).await,
        BackupCommand::Destination(command) => destination::run(context, command).await,
        BackupCommand::Extract(args) => destination::extract(context, *args).await,
        BackupCommand::Create { file, to } => {
            context.interrupt.cancelable(Box::pin(create(context, &file, &to))).await
        }
        BackupCommand::Verify(backup) => show(
            context,
            &locally(context, "verify", move |local| local.verify(&backup)).await?,
            "the backup is intact",
        ),
        BackupCommand::Rehearse { backup, below } => rehearse(context, backup, below).await,
        BackupCommand::Restore { backup, args } => recover::run(context, Some(backup), args).await,
    }
}

/// Runs `swell cluster seal-key`.
pub async fn seal_key(
    context: &Context,
    SealKeyCommand::Export { file }: SealKeyCommand,
) -> Result<Exit> {
    let mut out = NewFile::create(&file)?;
    let answer = context.client()?.send(api::export_seal_key()).await?;
    out.write(format!("{}\n", answer.view.seal_key).as_bytes())?;
    out.finish()?;
    context.output.result(&json!({ "file": file.to_string_lossy() }), || {
        format!("wrote the seal key to {}\n", file.display())
    })?;
    context.output.progress(
        "keep it apart from copies of data directories; to use it, put it back as identity/seal.key",
    );
    Ok(Exit::Done)
}

async fn keygen(context: &Context, file: PathBuf) -> Result<Exit> {
    let key = file.display().to_string();
    let public = locally(context, "keygen", move |local| local.generate_key(&file))
        .await?
        .display()
        .to_string();
    context.output.progress(
        "keep the recovery key away from the servers; without it no backup can be opened",
    );
    context.output.result(&json!({ "key": key, "public_key": public }), || {
        info([("recovery key", key), ("public key", public)])
    })?;
    Ok(Exit::Done)
}

async fn create(context: &Context, file: &Path, to: &[PathBuf]) -> Result<Exit> {
    let recipients = destination::recipients(to)?;
    let client = context.client()?;
    let mut out = NewFile::create(file)?;
    let response = client.download(api::create_backup(&NewBackup { recipients })).await?;
    let size = out.receive(response, "backup").await?;
    out.finish()?;

    let BackupStatusView { missing_objects, .. } =
        client.send(api::get_backup_status()).await?.view;
    let value = json!({ "file": file.to_string_lossy(), "size_bytes": size, "missing_objects": missing_objects });
    context
        .output
        .result(&value, || format!("wrote {} ({})\n", file.display(), human::bytes(size)))?;
    Ok(exit_for(context, missing_objects))
}

async fn rehearse(context: &Context, backup: BackupFile, below: PathBuf) -> Result<Exit> {
    let client = context.client()?;
    let began = std::time::Instant::now();
    let manifest =
        locally(context, "rehearse", move |local| local.rehearse(&backup, &below)).await?;
    context
        .output
        .progress(format!("restored in {}", human::duration(began.elapsed().as_millis() as u64)));

    // The restored tables match the hashes in the manifest. The cluster recorded the manifest's
    // digest when it created the backup, so that event proves that it once had these tables.
    let query = EventQuery {
        subject: Some("cluster".to_owned()),
        after: Some(manifest.point.last_event.to_string()),
        ..Default::default()
    };
    let digest = manifest.digest().to_string();
    let is_its_end = |event: &Answer<EventView>| {
        event.view.kind == EventKind::BackupCreated.as_str()
            && event.view.data.get("manifest") == Some(&digest)
    };

    if !client.list(api::list_events(&query), EVENTS_SEARCHED).await?.iter().any(is_its_end) {
        let detail = format!(
            "the backup can be restored, but the cluster at {} has no record of creating it",
            client.addr()
        );
        let hint = "the backup is from another cluster, from before a restore, or forged; create a new one";
        return Err(Failure::new(Exit::Failed, "unknown_backup", detail).hint(hint));
    }

    if is_rotated_since(&client, manifest.point.at.0).await? {
        let detail = "the backup can be restored, but the CA was rotated since: machines would not trust the restored cluster";
        return Err(
            Failure::new(Exit::Failed, "outdated_backup", detail).hint("run `swell backup create`")
        );
    }

    show(
        context,
        &manifest,
        "the restored server took writes, and held what the cluster held at that time",
    )
}

/// Whether the cluster's CA was rotated after `at`, by the cluster's clock.
async fn is_rotated_since(client: &Client, at: u64) -> Result<bool> {
    let authority = client.send_once(api::get_authority()).await?.view;
    Ok(authority.number > 1 && authority.created_at > at)
}

fn show(context: &Context, manifest: &BackupManifest, verdict: &str) -> Result<Exit> {
    let BackupManifest { point, totals, .. } = manifest;
    context.output.result(
        &json!({ "manifest": manifest.digest(), "point": point, "totals": totals }),
        || {
            let at = human::date_time(point.at.0, &context.zone);
            let ago = human::ago(point.at.0, context.now_ms());
            let gaps = if totals.event_gaps > 0 {
                ", without some that its server did not have"
            } else {
                ""
            };
            let details = info([
                (
                    "as of",
                    format!(
                        "{at} ({ago}), log index {} of generation {}",
                        point.index, point.generation
                    ),
                ),
                ("manifest", manifest.digest().to_string()),
                ("state", human::bytes(totals.state_bytes)),
                ("events", format!("{} beside the archive{gaps}", totals.events)),
                (
                    "content",
                    format!(
                        "{}, {}",
                        human::count(totals.objects, "object"),
                        human::bytes(totals.object_bytes)
                    ),
                ),
                (
                    "left out",
                    "logs, and artifacts that neither ran nor could be rolled back to".to_owned(),
                ),
            ]);
            format!("{details}{verdict}\n")
        },
    )?;
    Ok(exit_for(context, totals.missing_objects))
}

fn exit_for(context: &Context, missing_objects: u64) -> Exit {
    if missing_objects == 0 {
        return Exit::Done;
    }
    context
        .output
        .error_line(format!("the backup {}; the server's log names them", lacks(missing_objects)));
    Exit::Failed
}

fn lacks(objects: u64) -> String {
    format!("lacks {} that no server could deliver", human::count(objects, "object"))
}

/// The checks of `swell doctor` on backups and the seal key.
pub async fn checks(context: &Context, client: &Client) -> Vec<Check> {
    let status: BackupStatusView =
        match client.send_once(api::get_backup_status()).await.map(|answer| answer.view) {
            Ok(status) => status,
            Err(failure) => return vec![Check::from_failure("backup", &failure.into())],
        };
    let now = context.now_ms();
    let hint =
        "run `swell backup create`, or let a destination get them: `swell backup destination set`";
    let newest = |at| format!("the newest was created {}", human::ago(at, now));

    let backup = match status.created_at {
        None => Check::warned("backup", "none was created", hint),
        Some(at) if now.saturating_sub(at) > BACKUP_AGE_MS_MAX => {
            Check::warned("backup", newest(at), hint)
        }
        Some(at) => match is_rotated_since(client, at).await {
            Ok(false) => Check::passed("backup", newest(at)),
            Ok(true) => {
                Check::warned("backup", format!("{}, before the CA was rotated", newest(at)), hint)
            }
            Err(failure) => Check::from_failure("backup", &failure),
        },
    };

    let seal_key = match status.seal_key_exported_at {
        None => Check::warned(
            "seal key",
            "only the servers have it",
            "create a backup, or run `swell cluster seal-key export`",
        ),
        Some(at) => Check::passed("seal key", format!("saved {}", human::ago(at, now))),
    };
    let mut checks = vec![backup, seal_key];
    checks.extend(destination::check(status.destination.as_ref()));
    checks
}
