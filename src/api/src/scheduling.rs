//! The API's view of when and where the builds of a pipeline run, and of changes to that.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use swell_model::pipeline::{
    Pipeline,
    scheduling::{Cron, SchedulingEdit},
};
use swell_system::{
    clock::unix_ms,
    cron::{CronError, next_time},
};

/// Order, runners and times of a pipeline's builds.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SchedulingView {
    /// Branches that are built before all others. With `*` at the end, all that begin so.
    pub hotfix: Vec<String>,
    /// Branches that are built after all others.
    pub background: Vec<String>,
    /// Labels that a runner must have.
    pub runner_labels: BTreeMap<String, String>,
    /// Times of scheduled builds.
    pub cron: Option<CronView>,
    /// Time of the next scheduled build; in the past while it cannot be requested.
    pub next_scheduled_at: Option<u64>,
}

/// Times at which a ref is built without a push. Such a build makes a release and deploys it
/// nowhere.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CronView {
    /// Minute, hour, day, month and weekday as in a crontab, for admins optionally after the
    /// second. Empty: no more scheduled builds.
    pub expression: String,
    /// Name of a time zone, such as `Europe/Berlin`. Default: `UTC`.
    pub time_zone: Option<String>,
    /// Branch or tag. Default: the default branch.
    pub git_ref: Option<String>,
}

impl SchedulingView {
    /// The settings of `pipeline`.
    pub fn of(Pipeline { scheduling, cron, cron_served_until, .. }: &Pipeline) -> Self {
        Self {
            hotfix: scheduling.hotfix.iter().cloned().collect(),
            background: scheduling.background.iter().cloned().collect(),
            runner_labels: scheduling.runner_labels.clone(),
            next_scheduled_at: cron.as_ref().and_then(|cron| {
                next_time(&cron.expression, &cron.time_zone, cron_served_until.0).ok()
            }),
            cron: cron.clone().map(|Cron { expression, time_zone, git_ref }| CronView {
                expression,
                time_zone: Some(time_zone),
                git_ref,
            }),
        }
    }
}

/// New order, runners and times of a pipeline's builds; what is left out stays.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EditScheduling {
    /// Branches that are built before all others. With `*` at the end, all that begin so. Takes an
    /// admin.
    pub hotfix: Option<Vec<String>>,
    /// Branches that are built after all others. Takes an admin.
    pub background: Option<Vec<String>>,
    /// Labels that a runner must have. Takes an admin.
    pub runner_labels: Option<BTreeMap<String, String>>,
    /// Times of scheduled builds.
    pub cron: Option<CronView>,
}

impl EditScheduling {
    /// Whether it bears on the builds of other pipelines, or on the runners that get this one's
    /// secrets.
    pub fn needs_admin(&self) -> bool {
        let has_seconds =
            self.cron.as_ref().is_some_and(|cron| cron.expression.split_whitespace().count() > 5);
        has_seconds
            || self.hotfix.is_some()
            || self.background.is_some()
            || self.runner_labels.is_some()
    }

    /// Makes the edit for the rules, which cannot check a cron expression.
    pub fn checked(self) -> Result<Box<SchedulingEdit>, CronError> {
        let cron = self.cron.map(|CronView { expression, time_zone, git_ref }| Cron {
            expression,
            time_zone: time_zone.unwrap_or_else(|| "UTC".to_owned()),
            git_ref,
        });
        if let Some(cron) = cron.as_ref().filter(|cron| !cron.expression.is_empty()) {
            next_time(&cron.expression, &cron.time_zone, unix_ms())?;
        }
        let (hotfix, background) =
            (self.hotfix.map(BTreeSet::from_iter), self.background.map(BTreeSet::from_iter));
        Ok(Box::new(SchedulingEdit { hotfix, background, runner_labels: self.runner_labels, cron }))
    }
}
