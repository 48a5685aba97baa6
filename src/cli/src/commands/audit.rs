//! `swell audit`: lists or exports people's actions and refused requests, and verifies the hash
//! chain of the event log.

use serde_json::json;

use super::{events, or_dash};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    output::table,
};
use swell_api::{
    cluster::ChainQuery,
    event::{EventQuery, EventView, Only},
};
use swell_client::{Answer, Client, PAGE_ITEMS, api};
use swell_values::{digest::Digest, event_seq::EventSeq};

/// Selection of entries to list.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct AuditArgs {
    #[command(subcommand)]
    pub command: Option<AuditCommand>,
    /// List only entries about this subject, such as rollout/r7, or kind of subject, such as
    /// token/; separate several with commas
    #[arg(long, short, value_name = "SUBJECT")]
    pub subject: Option<String>,
    /// Number of entries to list
    #[arg(long, short = 'n', default_value_t = 20, value_name = "N")]
    pub limit: usize,
}

/// Subcommands of `swell audit`
#[derive(Debug, clap::Subcommand)]
pub enum AuditCommand {
    /// Prints every entry as a line of JSON, oldest first
    Export {
        /// Start after this entry, such as `seq` of the last line of an earlier export
        #[arg(long, value_name = "SEQ", default_value = "0.0")]
        after: EventSeq,
    },
    /// Verifies the hash chain of all events, and prints a checkpoint to store outside the cluster
    Verify {
        /// Checkpoint printed by an earlier run; fail unless the chain still contains it
        #[arg(long, value_name = "SEQ@HASH", value_parser = checkpoint)]
        checkpoint: Option<Checkpoint>,
    },
}

/// An event, and the hash that the chain had at that event.
#[derive(Debug, Clone, Copy)]
pub struct Checkpoint {
    seq: EventSeq,
    hash: Digest,
}

fn checkpoint(text: &str) -> Result<Checkpoint, String> {
    let parsed = text.split_once('@').and_then(|(seq, hash)| {
        Some(Checkpoint { seq: seq.parse().ok()?, hash: hash.parse().ok()? })
    });
    parsed.ok_or_else(|| {
        "write it as `swell audit verify` printed it, such as 120.3@sha256:…".to_owned()
    })
}

/// Runs `swell audit`.
pub async fn run(context: &Context, args: AuditArgs) -> Result<Exit> {
    let client = context.client()?;
    let mut query =
        EventQuery { only: Some(Only::Audit), subject: args.subject, ..Default::default() };
    match args.command {
        Some(AuditCommand::Verify { checkpoint }) => verify(context, &client, checkpoint).await?,
        Some(AuditCommand::Export { after }) => {
            query.after = Some(after.to_string());
            let mut pages = client.pages(api::list_events(&query));
            while let Some(page) = pages.read(PAGE_ITEMS).await? {
                for event in page {
                    context.output.print(&format!("{}\n", event.value))?;
                }
            }
        }
        None => {
            let newest = events::newest_index(&client).await?;
            let (found, unsearched) = events::tail(&client, &query, newest, args.limit).await?;
            if let Some(index) = unsearched {
                context.output.warn(format!(
                    "entries up to {index}.0 were not searched; `swell audit export` prints all"
                ));
            }
            let (entries, found) = Answer::unzip(found);
            let header =
                ["SEQ", "WHEN", "WHO", "TOKEN", "FROM", "WHAT", "SUBJECT", "DETAIL", "WHY"];
            let none = if unsearched.is_some() {
                "none among the entries that were searched"
            } else {
                "nobody has changed anything"
            };
            context
                .output
                .result(&json!({ "items": found, "truncated": unsearched.is_some() }), || {
                    table(header, entries.into_iter().map(|event| row(context, event)), none)
                })?;
        }
    }
    Ok(Exit::Done)
}

fn row(context: &Context, event: EventView) -> [String; 9] {
    let mut detail: Vec<String> = ["holder", "request", "ref", "release", "environment"]
        .iter()
        .filter_map(|key| event.data.get(*key).cloned())
        .collect();
    detail.extend(
        event
            .data
            .get("count")
            .filter(|count| *count != "1")
            .map(|count| format!("(last of {count})")),
    );

    detail.extend(match (event.from, event.to) {
        (Some(from), Some(to)) => Some(format!("{from} -> {to}")),
        (_, to) => to,
    });

    let [detail, why] =
        [detail.join(" "), event.why.unwrap_or_default()].map(|text| human::one_line(&text, 120));
    let when = human::date_time(event.at, &context.zone);
    [
        event.seq,
        when,
        event.by,
        or_dash(event.token_id),
        or_dash(event.address),
        event.kind,
        event.subject,
        detail,
        why,
    ]
}

/// Verifies that the chain leads from the first event, through the checkpoint `earlier`, to the
/// head hash in the server's state.
async fn verify(context: &Context, client: &Client, earlier: Option<Checkpoint>) -> Result<()> {
    let broken = |detail: String| {
        Failure::new(Exit::Failed, "chain_broken", format!("the chain of events is broken: {detail}")).hint(
            "events were changed or lost, or a backup was restored; keep the server's data directory, and compare with an export",
        )
    };
    if earlier.is_some() {
        // `get_cluster` answers from the server's local state, which may lag behind the checkpoint.
        // This read forces the server to catch up first.
        let query = ChainQuery { after: None, up_to: Some(EventSeq::default().to_string()) };
        client.refusing_stale().send(api::verify_audit_chain(&query)).await?;
    }

    let cluster = client.send(api::get_cluster()).await?.view;
    let earlier = earlier
        .map(|Checkpoint { seq, hash }| (seq.to_string(), hash.to_string(), "the checkpoint"));
    let mut at = EventSeq::default().to_string();
    let mut head = Digest::default().to_string();
    let mut count = 0;
    for (goal, expected, source) in
        earlier.into_iter().chain([(cluster.last_event, cluster.event_head, "state")])
    {
        while at != goal {
            let query = ChainQuery { after: Some(at.clone()), up_to: Some(goal.clone()) };
            let part = client.send(api::verify_audit_chain(&query)).await?.view;
            if part.events == 0 {
                return Err(broken(format!("{source} names the event {goal}, which is missing")));
            }
            if part.previous != head {
                return Err(broken(format!(
                    "the event after {at} has the wrong hash of its predecessor"
                )));
            }
            head = part.head.ok_or_else(|| {
                broken(format!(
                    "event {} has the wrong hash of its predecessor",
                    or_dash(part.broken_at)
                ))
            })?;
            at = part.up_to;
            count += part.events as u64;
        }

        if head != expected {
            return Err(broken(format!(
                "its hash at {goal} is {head}, and {source} has {expected}"
            )));
        }
    }

    let checkpoint = format!("{at}@{head}");
    context.output.result(&json!({ "events": count, "checkpoint": checkpoint }), || {
        format!(
            "the chain of {} is intact\ncheckpoint: {checkpoint}\n",
            human::count(count, "event")
        )
    })
}
