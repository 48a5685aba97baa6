//! `swell diff`: the differences between two releases: commit, artifact, the keys of the pipeline
//! file, and the commits between them.

use serde_json::{Value, json};

use super::{choose, commit_range::CommitRange};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    output::Tone,
};
use swell_api::build::difference::DifferenceView;
use swell_client::{Answer, api};

/// `swell diff A B`
#[derive(Debug, clap::Args)]
pub struct DiffArgs {
    /// Older release, such as shop@11
    pub a: String,
    /// Newer release, such as shop@12 or 12
    pub b: String,
}

/// Runs `swell diff`.
pub async fn run(context: &Context, args: DiffArgs) -> Result<Exit> {
    let (pipeline, _) = args.a.rsplit_once('@').ok_or_else(|| {
        Failure::usage(format!("`{}` is not a release", args.a))
            .hint("write PIPELINE@NUMBER, such as shop@11; `swell history` lists releases")
    })?;
    let b = choose::release(pipeline, &args.b)?;
    let client = context.client()?;
    let Answer { view: from, value: older } = client.send(api::get_release(&args.a)).await?;
    let Answer { view: to, value: newer } = client.send(api::get_release(&b)).await?;

    let changes = changes(&older, &newer);
    let commits = CommitRange::read(&client, &from, &to).await?;
    let value = json!({
        "from": from.id,
        "to": to.id,
        "commits": commits.json(),
        "changes": changes,
    });

    context.output.result(&value, || {
        let mut out = format!("{} -> {}\n", from.id, to.id);
        if changes.is_empty() {
            out += "no differences\n";
        }
        out + &lines(context, &changes) + &commits.text()
    })?;
    Ok(Exit::Done)
}

/// One colored line for each difference.
pub(super) fn lines(context: &Context, changes: &[DifferenceView]) -> String {
    let mut out = String::new();
    for DifferenceView { path, from, to } in changes {
        let (tone, line) = match (from, to) {
            (Value::Null, to) => (Tone::Good, format!("+ {path} = {to}")),
            (from, Value::Null) => (Tone::Bad, format!("- {path} = {from}")),
            (from, to) => (Tone::Notice, format!("~ {path}: {from} -> {to}")),
        };
        out += &(context.output.paint(tone, &escaped(&line)) + "\n");
    }
    out
}

/// Spells out invisible characters, so that a value cannot hide a part of itself.
fn escaped(line: &str) -> String {
    let shown =
        |c: char| if c.is_ascii_graphic() { c.to_string() } else { c.escape_debug().to_string() };
    line.chars().map(shown).collect()
}

/// Compares the raw JSON responses, so that paths and values appear exactly as the server writes
/// them.
fn changes(from: &Value, to: &Value) -> Vec<DifferenceView> {
    let is_claimed = !to["uploaded_by"].is_null();
    let fields = [
        ("uploaded by", "uploaded_by"),
        (if is_claimed { "claimed commit" } else { "commit" }, "commit"),
        (if is_claimed { "claimed ref" } else { "ref" }, "git_ref"),
        ("artifact", "artifact"),
    ];

    let mut changes = Vec::new();
    for (name, field) in fields {
        changes.extend(DifferenceView::between(
            &json!({ name: from[field] }),
            &json!({ name: to[field] }),
        ));
    }
    changes.extend(DifferenceView::between(&from["file"], &to["file"]));
    changes
}
