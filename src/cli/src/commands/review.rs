//! What `swell approve` shows before it approves: the origin of the release, its commits, and the
//! settings, secrets and images that change.

use serde_json::Value;

use super::{commit_range::CommitRange, diff};
use crate::{context::Context, failure::Result, follow::rehearsal_details, human, output::info};
use swell_api::rollout::review::ReviewView;
use swell_client::{Answer, api};

/// The review of a rollout, for people and for `--json`.
pub(super) struct Review {
    pub text: String,
    pub value: Value,
}

impl Review {
    pub async fn read(context: &Context, rollout: &str) -> Result<Self> {
        let client = context.client()?;
        let Answer { view, mut value } = client.send(api::get_rollout_review(rollout)).await?;
        let mut text = heading(&view);
        for rehearsal in &view.rehearsals {
            let place = format!("{} in {}", rehearsal.rollout, rehearsal.environment);
            text += &format!("\n{place}, {}", rehearsal_details(rehearsal));
        }
        if let Some(stable) = &view.stable {
            let commits = CommitRange::read(&client, stable, &view.release).await?;
            text += &commits.text();
            value["commits"] = commits.json();
        }

        text += "\n";
        let parts = [
            ("settings", view.settings),
            ("secret versions", view.secrets),
            ("images", view.images),
        ];
        for (title, changes) in parts {
            let remark = if changes.is_empty() { " unchanged" } else { "" };
            text += &format!("{title}:{remark}\n{}", diff::lines(context, &changes));
        }
        Ok(Self { text, value })
    }
}

fn heading(view: &ReviewView) -> String {
    let stable = view.stable.as_ref().map_or("nothing", |stable| stable.id.as_str());
    let mut lines = vec![
        ("release", format!("{} replaces {stable} in {}", view.release.id, view.environment)),
        ("artifact", view.release.artifact.clone()),
    ];
    for (label, sentences) in [("origin", &view.origin), ("warning", &view.warnings)] {
        lines.extend(sentences.iter().map(|text| (label, human::one_line(text, 500))));
    }
    info(lines)
}
