//! The flags of `swell pipeline edit` that say when and where builds run.

use std::collections::BTreeMap;

use crate::{context::Context, flag_values::key_value, human};
use swell_api::pipeline::scheduling::{CronView, EditScheduling, SchedulingView};

/// The priority, runners and schedule of builds. Omitted flags leave their settings unchanged.
#[derive(Debug, clap::Args)]
pub struct SchedulingArgs {
    /// Branches that are built before all others, such as 'hotfix/*,release'; omit the value to
    /// clear the list
    #[arg(long, group = "edits", value_name = "BRANCHES", num_args = 0..=1, value_delimiter = ',')]
    pub hotfix: Option<Vec<String>>,
    /// Branches that are built after all others, unless they have waited for 10 minutes; omit the
    /// value to clear the list
    #[arg(long, group = "edits", value_name = "BRANCHES", num_args = 0..=1, value_delimiter = ',')]
    pub background: Option<Vec<String>>,
    /// Labels that a runner must have, such as arch=aarch64,pool=large; omit the value to clear the
    /// list
    #[arg(long, group = "edits", value_name = "LABELS", num_args = 0..=1, value_delimiter = ',', value_parser = key_value)]
    pub runner_labels: Option<Vec<(String, String)>>,
    /// Schedule for builds without a push, such as '30 2 * * MON-FRI' or @daily; omit the value to
    /// remove the schedule
    #[arg(long, group = "edits", value_name = "EXPRESSION", num_args = 0..=1, default_missing_value = "")]
    pub cron: Option<String>,
    /// Time zone of --cron, such as Europe/Berlin [default: UTC]
    #[arg(long, requires = "cron", value_name = "ZONE")]
    pub cron_zone: Option<String>,
    /// Branch or tag that --cron builds [default: the default branch]
    #[arg(long, requires = "cron", value_name = "REF")]
    pub cron_ref: Option<String>,
}

impl SchedulingArgs {
    /// The scheduling part of the request body. `None` if none of these flags was given.
    pub fn request(self) -> Option<EditScheduling> {
        let is_given = self.hotfix.is_some()
            || self.background.is_some()
            || self.runner_labels.is_some()
            || self.cron.is_some();
        if !is_given {
            return None;
        }

        let cron =
            |expression| CronView { expression, time_zone: self.cron_zone, git_ref: self.cron_ref };
        Some(EditScheduling {
            hotfix: self.hotfix,
            background: self.background,
            runner_labels: self.runner_labels.map(BTreeMap::from_iter),
            cron: self.cron.map(cron),
        })
    }
}

/// Describes a pipeline's build schedule in one line. Empty if it has none.
pub fn cron_text(context: &Context, scheduling: &SchedulingView) -> String {
    let Some(cron) = &scheduling.cron else { return String::new() };
    let next = match scheduling.next_scheduled_at {
        Some(at) if at >= context.now_ms() => {
            format!("next in {}", human::duration(at - context.now_ms()))
        }
        Some(at) => format!(
            "was due {}; check that the ref exists, and the leader's log",
            human::ago(at, context.now_ms())
        ),
        None => "this server does not know the time zone; install tzdata".to_owned(),
    };

    format!(
        "{} at {} ({}); {next}",
        cron.git_ref.as_deref().unwrap_or("the default branch"),
        cron.expression,
        cron.time_zone.as_deref().unwrap_or("UTC")
    )
}
