//! `swell data restore`, `move` and `cancel`: put a snapshot in the place of a volume's data.

use super::{
    list::in_progress,
    select::{Selected, VolumeArgs},
    wait,
};
use crate::{
    commands::{accessory, choose},
    context::Context,
    failure::{Exit, Failure, Result, unknown_state},
    follow::FollowArgs,
    human,
    input::{parse, parse_optional},
    past_time::PastTime,
};
use swell_api::fleet::lifecycle::TransferStartView;
use swell_api::{
    data::{CreateMove, CreateRestore, DataTransferView},
    fleet::lifecycle::DryRun,
};
use swell_client::{Answer, api};
use swell_records::data::Stage;

const TRY: DryRun = DryRun { dry_run: Some(true) };
const FOR_REAL: DryRun = DryRun { dry_run: None };

/// `swell data restore PIPELINE`
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub volume: VolumeArgs,
    /// Restore this time, such as 02:14:30.5, '2027-01-01 02:14' or 2h (ago) [default: the newest]
    #[arg(long, value_name = "TIME", group = "moment")]
    pub at: Option<PastTime>,
    /// Restore the data from before this rollout, such as r7
    #[arg(long, value_name = "ROLLOUT", group = "moment")]
    pub before: Option<String>,
    /// Restore the snapshot with this number
    #[arg(long, value_name = "N", group = "moment")]
    pub snapshot: Option<u64>,
    /// Bring back the data that the last restore replaced
    #[arg(long, group = "moment")]
    pub undo: bool,
    /// Restore even if the password in the snapshot was revoked
    #[arg(long)]
    pub allow_revoked_secrets: bool,
    /// Show what would happen, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub replace: ReplaceArgs,
}

/// The flags of the commands that replace a volume's data.
#[derive(Debug, clap::Args)]
pub struct ReplaceArgs {
    /// Target that gets the data [default: the one that has it now]
    #[arg(long, value_name = "TARGET")]
    pub to: Option<String>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub transfer: TransferArgs,
}

/// `swell data move PIPELINE --to TARGET`
#[derive(Debug, clap::Args)]
pub struct MoveArgs {
    #[command(flatten)]
    pub volume: VolumeArgs,
    /// Target that gets the data, and runs the instance from then on
    #[arg(long, value_name = "TARGET")]
    pub to: String,
    /// Show what would happen, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub transfer: TransferArgs,
}

/// The flags of all commands that begin a transfer.
#[derive(Debug, clap::Args)]
pub struct TransferArgs {
    /// Go ahead even if that discards a database file that is outside the service's data
    #[arg(long)]
    pub allow_data_loss: bool,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
    #[command(flatten)]
    pub follow: FollowArgs,
}

impl ReplaceArgs {
    /// The request to restore the newest data with these flags.
    pub fn request(&self) -> Result<CreateRestore> {
        Ok(CreateRestore {
            to: parse_optional(self.to.as_ref())?,
            allow_data_loss: self.transfer.allow_data_loss,
            why: self.transfer.why.clone(),
            ..CreateRestore::default()
        })
    }
}

/// Runs `swell data restore`.
pub async fn restore(context: &Context, args: RestoreArgs) -> Result<Exit> {
    let request = CreateRestore {
        at: args.at.map(|at| at.resolve(context.now_ms(), &context.zone)).transpose()?,
        before: parse_optional(args.before)?,
        snapshot: args.snapshot,
        undo: args.undo,
        allow_revoked_secrets: args.allow_revoked_secrets,
        ..args.replace.request()?
    };
    let selected = args.volume.find(context).await?;
    if args.dry_run {
        let (tried, object) = try_restore(context, &selected, &request).await?;
        let text = || format!("would restore {object}{}\n", consequences(&tried.view));
        context.output.result(&tried.value, text)?;
        return Ok(Exit::Done);
    }
    confirm_restore(context, &selected, &request, args.replace.yes).await?;
    carry_out_restore(context, &selected, &request, &args.replace.transfer.follow).await
}

/// Makes a dry run. Also returns the words that follow "restore" in sentences about it.
async fn try_restore(
    context: &Context,
    selected: &Selected,
    request: &CreateRestore,
) -> Result<(Answer<TransferStartView>, String)> {
    let tried = selected.client.send(api::create_restore(&selected.volume, request, &TRY)).await;
    let tried = tried.map_err(|error| match Failure::from(error) {
        failure if failure.code() == "no_snapshot" => selected.pointing_to_unused(failure),
        failure => failure,
    })?;
    let moment = tried.view.plan.as_ref().map(|plan| plan.moment);
    let object = format!("{}{}", selected.name(), as_of(context, moment));
    Ok((tried, object))
}

fn as_of(context: &Context, moment: Option<u64>) -> String {
    moment
        .map(|at| format!(" as of {}", human::zoned_date_time(at, &context.zone)))
        .unwrap_or_default()
}

fn consequences(tried: &TransferStartView) -> String {
    tried.consequences.iter().map(|it| format!("\n  - {}", it.detail)).collect()
}

/// Says what the restore gives up, and asks unless the person has said `--yes`.
pub async fn confirm_restore(
    context: &Context,
    selected: &Selected,
    request: &CreateRestore,
    yes: bool,
) -> Result<()> {
    let (tried, object) = try_restore(context, selected, request).await?;
    let announced = format!("about to restore {object}{}", consequences(&tried.view));
    if yes {
        context.output.progress(announced);
    } else {
        // Print the effects even with --quiet, so that the user sees what they are confirming.
        context.output.error_line(announced);
    }
    choose::confirm(&format!("restore {object}"), yes)
}

/// Begins the restore, follows it, and says how to go on from there.
pub async fn carry_out_restore(
    context: &Context,
    selected: &Selected,
    request: &CreateRestore,
    follow: &FollowArgs,
) -> Result<Exit> {
    let begin = api::create_restore(&selected.volume, request, &FOR_REAL);
    let begun = selected.client.send(begin).await?;
    let Some(done) = followed(context, selected, begun, follow).await? else {
        return Ok(Exit::Done);
    };

    let transfer = &done.view;
    let mut text = format!(
        "restored {}{} on {}{}\n",
        selected.name(),
        as_of(context, transfer.moment),
        transfer.to,
        downtime(transfer)
    );
    if let Some(saved) = transfer.saved {
        text += &format!(
            "snapshot {saved} keeps the data that was replaced; bring it back with `swell data \
             restore {} --undo`\n",
            selected.arguments
        );
    }
    text.extend(fitting_release(selected, transfer).await);
    context.output.result(&done.value, || text)?;
    Ok(Exit::Done)
}

/// A line with the command for the release that fits the restored schema. None if that one runs.
async fn fitting_release(selected: &Selected, transfer: &DataTransferView) -> Option<String> {
    let fitting = transfer.release.as_ref()?;
    let application = accessory::owner(&selected.volume.pipeline);
    let environment = &selected.volume.environment;

    // The restore is done, so a failure to read this must not fail the command.
    let deployments = choose::deployments(&selected.client, Some(application)).await;
    let mut deployments = deployments.unwrap_or_default().into_iter().map(|answer| answer.view);
    let deployment = deployments.find(|it| it.environment == *environment);
    let mut quarantined = deployment.iter().flat_map(|it| &it.quarantined);
    let first = if quarantined.any(|it| it.release == *fitting) {
        format!("`swell env unquarantine {environment} {fitting}` and ")
    } else {
        String::new()
    };
    let running = deployment.and_then(|it| it.stable);
    if running.as_ref() == Some(fitting) {
        return None;
    }
    let runs = running.map(|release| format!(", and {release} runs")).unwrap_or_default();
    Some(format!(
        "{fitting} fits this data{runs}; return to it with {first}`swell rollback {application} \
         -e {environment} --to {fitting}`\n"
    ))
}

/// Runs `swell data move`.
pub async fn move_data(context: &Context, args: MoveArgs) -> Result<Exit> {
    let TransferArgs { allow_data_loss, why, follow } = args.transfer;
    let request = CreateMove { to: parse(&args.to)?, allow_data_loss, why };
    let selected = args.volume.find(context).await?;
    let Selected { client, volume, .. } = &selected;
    let object = format!("{} from {} to {}", selected.name(), volume.target, args.to);
    if args.dry_run {
        let tried = client.send(api::create_move(volume, &request, &TRY)).await?;
        let text = || format!("would move {object}{}\n", consequences(&tried.view));
        context.output.result(&tried.value, text)?;
        return Ok(Exit::Done);
    }

    let begun = client.send(api::create_move(volume, &request, &FOR_REAL)).await?;
    if let Some(done) = followed(context, &selected, begun, &follow).await? {
        context
            .output
            .result(&done.value, || format!("moved {object}{}\n", downtime(&done.view)))?;
    }
    Ok(Exit::Done)
}

fn downtime(transfer: &DataTransferView) -> String {
    let phrase = |ms| format!("; the downtime was {}", human::duration(ms));
    transfer.downtime_ms.map(phrase).unwrap_or_default()
}

/// The transfer once it is done, and its application serves again.
/// With `--detach`, prints that it has begun, and returns None.
async fn followed(
    context: &Context,
    selected: &Selected,
    begun: Answer<TransferStartView>,
    follow: &FollowArgs,
) -> Result<Option<Answer<DataTransferView>>> {
    let first = Answer::<DataTransferView>::read(begun.value["transfer"].clone())?;
    let kind = &first.view.kind;
    let show = format!("`swell data show {}`", selected.arguments);
    if follow.detach {
        let text = || format!("the {kind} has begun; follow it with {show}\n");
        context.output.result(&first.value, text)?;
        return Ok(None);
    }

    let mut ended = wait::transfer(context, selected, &first.view, follow.timeout).await?;
    match ended.view.stage.known() {
        Some(Stage::Done) => {
            // The application starts after the transfer has ended, and its users wait for that too.
            let waited = wait::serving(context, selected).await;
            let both = ended.view.downtime_ms.zip(waited);
            ended.view.downtime_ms = both.map(|(ms, waited)| ms + waited.as_millis() as u64);
            ended.value["downtime_ms"] = ended.view.downtime_ms.into();
            Ok(Some(ended))
        }
        Some(_) => {
            let why = human::printable(ended.view.failure.as_deref().unwrap_or_default());
            let hint = format!("the data on {} is as it was; see {show}", ended.view.from);
            Err(Failure::new(Exit::Failed, "transfer_failed", format!("the {kind} failed: {why}"))
                .hint(hint)
                .with_field("transfer", ended.value))
        }
        None => Err(unknown_state(&format!("the {kind}"), &ended.view.stage.to_string())),
    }
}

/// Runs `swell data cancel`.
pub async fn cancel(context: &Context, args: VolumeArgs) -> Result<Exit> {
    let selected = args.find(context).await?;
    let answer = selected.client.send(api::cancel_transfer(&selected.volume)).await?;
    let volume = &answer.view;
    context.output.result(&answer.value, || match &volume.transfer {
        Some(transfer) if !transfer.ended => format!("canceled; {}\n", in_progress(transfer)),
        _ => format!("canceled; {} stays as it was, on {}\n", selected.name(), volume.target),
    })?;
    Ok(Exit::Done)
}
