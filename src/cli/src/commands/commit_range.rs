//! The commits between two releases, for `swell diff`. Commit authors and subjects are untrusted
//! text.

use serde_json::{Value, json};

use crate::{failure::Result, human, input::parse, output::table};
use swell_api::build::release::{CommitQuery, CommitView, CommitsView, ReleaseView};
use swell_client::{Client, api};

/// The commits that are added and dropped by going from one release to another.
pub enum CommitRange {
    Known {
        /// Id of the destination release.
        to: String,
        added: CommitsView,
        dropped: CommitsView,
    },
    /// The commits cannot be listed. The text gives the reason.
    Unknown(String),
}

impl CommitRange {
    /// Queries both directions, because going to a release of another branch can both add and drop
    /// commits.
    pub async fn read(client: &Client, from: &ReleaseView, to: &ReleaseView) -> Result<Self> {
        if from.pipeline != to.pipeline {
            return Ok(Self::Unknown("the releases are of different pipelines".to_owned()));
        }
        let (added, dropped) =
            tokio::try_join!(only_in(client, to, from), only_in(client, from, to))?;
        Ok(match added.unavailable.clone().or_else(|| dropped.unavailable.clone()) {
            Some(why) => Self::Unknown(why),
            None => Self::Known { to: to.id.clone(), added, dropped },
        })
    }

    /// The result for `--json`. If the commits cannot be listed, `unavailable` gives the reason and
    /// both lists are empty.
    pub fn json(&self) -> Value {
        match self {
            Self::Known { added, dropped, .. } => json!({
                "added": added.commits, "more_added": added.more, "dropped": dropped.commits, "more_dropped": dropped.more,
                "unavailable": null, "warning": added.warning,
            }),
            Self::Unknown(why) => {
                json!({ "added": [], "more_added": false, "dropped": [], "more_dropped": false, "unavailable": why })
            }
        }
    }

    /// A paragraph for each direction that has commits.
    pub fn text(&self) -> String {
        match self {
            Self::Known { to, added, dropped } => {
                let Some(warning) = &added.warning else {
                    return paragraph(to, "adds", added) + &paragraph(to, "drops", dropped);
                };
                format!("\nwarning: {}\n", human::one_line(warning, 300))
                    + &paragraph(to, "claims to add", added)
                    + &paragraph(to, "claims to drop", dropped)
            }
            Self::Unknown(why) => {
                format!("\ncommits are not listed: {}\n", human::one_line(why, 300))
            }
        }
    }
}

/// The commits that `release` has and `other` lacks.
async fn only_in(
    client: &Client,
    release: &ReleaseView,
    other: &ReleaseView,
) -> Result<CommitsView> {
    if release.commit == other.commit && release.artifact == other.artifact {
        return Ok(CommitsView {
            commits: Vec::new(),
            more: false,
            unavailable: None,
            warning: None,
        });
    }
    let query =
        CommitQuery { ids: None, from: Some(parse(&other.id)?), to: Some(parse(&release.id)?) };
    Ok(client.send(api::list_commits(&release.pipeline, &query)).await?.view)
}

fn paragraph(release: &str, verb: &str, CommitsView { commits, more, .. }: &CommitsView) -> String {
    if commits.is_empty() {
        return String::new();
    }
    let clean = |text: &str, chars_max| human::one_line(&human::printable(text), chars_max);
    let row = |commit: &CommitView| {
        [
            human::short(&commit.id).to_owned(),
            clean(&commit.author, 40),
            clean(&commit.subject, 120),
        ]
    };

    let count = human::count(commits.len() as u64, "commit");
    let count = if *more { format!("more than {count}; these are the newest") } else { count };
    format!(
        "\n{release} {verb} {count}:\n{}",
        table(["COMMIT", "AUTHOR", "SUBJECT"], commits.iter().map(row), "")
    )
}
