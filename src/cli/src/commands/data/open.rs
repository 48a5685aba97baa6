//! `swell data open`: runs a command on a sealed copy of the data of an earlier moment.

use std::io::{self, IsTerminal as _};

use super::select::VolumeArgs;
use crate::{
    commands::run::{Console, RunEnd, follow_run, output_dropped},
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    input::parse_optional,
    past_time::PastTime,
};
use swell_api::{data::VolumeView, rollout::task::CreateClone};
use swell_client::api;
use swell_records::data::Method;
use swell_values::units::Millis;

/// What a target prints in place of a secret's value.
const MASK: &[u8] = b"[masked secret]";
/// How much of a failed command's redirected output is shown.
const TAIL_BYTES: usize = 600;

/// `swell data open PIPELINE`
#[derive(Debug, clap::Args)]
pub struct OpenArgs {
    #[command(flatten)]
    pub volume: VolumeArgs,
    /// Open this time, such as 02:14:30.5, '2027-01-01 02:14' or 2h (ago) [default: the newest]
    #[arg(long, value_name = "TIME", group = "moment")]
    pub at: Option<PastTime>,
    /// Open the data from before this rollout, such as r7
    #[arg(long, value_name = "ROLLOUT", group = "moment")]
    pub before: Option<String>,
    /// Open the snapshot with this number
    #[arg(long, value_name = "N", group = "moment")]
    pub snapshot: Option<u64>,
    /// Open the data that the last restore replaced
    #[arg(long, group = "moment")]
    pub undo: bool,
    /// Stop the command after this time [default: 1h]
    #[arg(long, value_name = "TIME")]
    pub timeout: Option<Millis>,
    /// The program and its arguments, after `--` [default: psql for PostgreSQL, or else sh]
    #[arg(last = true)]
    pub command: Vec<String>,
}

/// Runs `swell data open`.
pub async fn open(context: &Context, args: OpenArgs) -> Result<Exit> {
    let at = args.at.map(|at| at.resolve(context.now_ms(), &context.zone)).transpose()?;
    let selected = args.volume.find(context).await?;
    let console = Console::new(context, false);
    let request = CreateClone {
        at,
        before: parse_optional(args.before)?,
        snapshot: args.snapshot,
        undo: args.undo,
        command: if args.command.is_empty() { prompt(&selected.volume) } else { args.command },
        timeout: args.timeout,
        input: console.is_attached,
        terminal: console.terminal.clone(),
    };

    let client = &selected.client;
    let id = client.send(api::create_clone(&selected.volume, &request)).await?.view.id;
    let name = selected.name();
    context.output.progress(format!("{id}: opening a copy of {name}; changes to it are not kept"));

    let mut output = SeenOutput::default();
    let end = follow_run(context, client, &id, &console, |bytes| output.add(bytes)).await?;
    let is_redirected = !io::stdout().is_terminal();
    match end {
        RunEnd::Failed => {
            // The command's error has gone where its rows should have.
            if is_redirected && console.is_attached && !output.tail.is_empty() {
                let tail = human::printable(&String::from_utf8_lossy(&output.tail));
                context.output.error_line(format!("its output ends with:\n{}", tail.trim_end()));
            }
            Ok(Exit::Failed)
        }
        RunEnd::OutputDropped => {
            Err(output_dropped(&id).hint("run the command again, or get the rows in smaller parts"))
        }
        RunEnd::Succeeded if is_redirected && output.is_masked => {
            let detail = format!("{id} succeeded, but a secret was masked in its output");
            let hint = "leave out the values that contain a secret, or encode them, as with base64";
            Err(Failure::new(Exit::Failed, "output_masked", detail).hint(hint))
        }
        RunEnd::Succeeded => Ok(Exit::Done),
    }
}

/// The command that gives a prompt on `volume`.
fn prompt(volume: &VolumeView) -> Vec<String> {
    if volume.newest.as_ref().is_some_and(|snapshot| snapshot.method == Method::BaseBackup) {
        return vec!["psql".to_owned(), "-h".to_owned(), volume.service.clone()];
    }
    vec!["sh".to_owned()]
}

/// What is kept of output that passes by.
#[derive(Default)]
struct SeenOutput {
    tail: Vec<u8>,
    is_masked: bool,
}

impl SeenOutput {
    fn add(&mut self, bytes: &[u8]) {
        // A mask may begin in one part and end in the next, so the search includes the old tail.
        self.tail.extend_from_slice(bytes);
        self.is_masked |= self.tail.windows(MASK.len()).any(|window| window == MASK);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_BYTES));
    }
}
