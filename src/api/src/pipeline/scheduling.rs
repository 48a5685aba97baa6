//! The API's view of when and where a pipeline's builds run, and the request that changes these
//! settings.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swell_records::pipeline::{
    Pipeline,
    scheduling::{Cron, SchedulingEdit},
};
use swell_system::{
    clock::unix_ms,
    cron::{CronError, next_time},
};
use utoipa::ToSchema;

/// Priority, runners and schedule of a pipeline's builds.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SchedulingView {
    /// Branches that are built before all others. A trailing `*` matches any suffix.
    pub hotfix: Vec<String>,
    /// Branches that are built after all others.
    pub background: Vec<String>,
    /// Labels that a runner must have.
    pub runner_labels: BTreeMap<String, String>,
    /// Schedule for builds without a push.
    #[serde(default, deserialize_with = "crate::tolerant::read::<CronView, _, _>")]
    pub cron: Option<CronView>,
    /// Time of the next scheduled build. It lies in the past while that build is due but cannot be
    /// requested.
    pub next_scheduled_at: Option<u64>,
}

/// Schedule on which a ref is built without a push. Such a build creates a release, but does not
/// deploy it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CronView {
    /// Cron expression with minute, hour, day, month and weekday. Admins may add a leading field
    /// for seconds. An empty string removes the schedule.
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

/// Changes to the priority, runners and schedule of a pipeline's builds. Omitted fields stay
/// unchanged.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EditScheduling {
    /// Branches that are built before all others. A trailing `*` matches any suffix. Requires an
    /// admin.
    pub hotfix: Option<Vec<String>>,
    /// Branches that are built after all others. Requires an admin.
    pub background: Option<Vec<String>>,
    /// Labels that a runner must have. Requires an admin.
    pub runner_labels: Option<BTreeMap<String, String>>,
    /// Schedule for builds without a push.
    pub cron: Option<CronView>,
}

impl EditScheduling {
    /// Validates the cron expression, which the model cannot do, and converts the edit to the
    /// model's type.
    pub fn checked(self) -> Result<Box<SchedulingEdit>, CronError> {
        let cron = self.cron.map(|CronView { expression, time_zone, git_ref }| Cron {
            expression,
            time_zone: time_zone.unwrap_or_else(|| "UTC".to_owned()),
            git_ref,
        });
        if let Some(cron) = cron.as_ref().filter(|cron| !cron.expression.is_empty()) {
            next_time(&cron.expression, &cron.time_zone, unix_ms())?;
        }
        let hotfix = self.hotfix.map(BTreeSet::from_iter);
        let background = self.background.map(BTreeSet::from_iter);
        Ok(Box::new(SchedulingEdit { hotfix, background, runner_labels: self.runner_labels, cron }))
    }
}
