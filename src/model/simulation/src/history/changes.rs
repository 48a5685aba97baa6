//! People who undeploy, drain targets and change what environments select.

use std::collections::BTreeMap;

use swell_records::{
    command::Action,
    fleet::{Environment, EnvironmentAction, EnvironmentEdit, FleetAction},
    tables::key,
};
use swell_rules::apply::dry_run;
use swell_values::{
    ids::{EnvironmentName, PipelineName, TargetName},
    principal::Principal,
};

use super::{History, Step};
use crate::features::Feature;

impl History {
    /// Makes one change, and checks that its dry run correctly predicted whether it is rejected.
    pub(super) fn change(
        &mut self,
        name: EnvironmentName,
        pipeline: PipelineName,
        target: TargetName,
    ) -> Step {
        let (happening, action): (_, Action) = match self.random.below(4) {
            0..=1 => (
                "pipeline undeployed",
                EnvironmentAction::Undeploy { name, pipeline, why: None }.into(),
            ),
            2 => (
                "target drained",
                FleetAction::Drain { name: target, why: None, allow_outage: true }.into(),
            ),
            _ => {
                let edit = EnvironmentEdit {
                    allow_outage: true,
                    selector: Some(self.other_selector(&name)),
                    ..EnvironmentEdit::default()
                };
                ("selector changed", EnvironmentAction::Edit { name, edit }.into())
            }
        };

        let foretold = dry_run(&self.world.tables, action.clone(), Principal::system("test"), None);
        let command = self.command(action);
        let is_applied = self.propose(command)?.is_some();
        if is_applied {
            self.note(happening);
        }
        // A dry run has the time of the last command, since which a freeze window may have opened.
        let is_frozen = self.trace.last_rejection().is_some_and(|it| it.code() == "frozen");
        if is_applied == foretold.is_ok() || is_frozen && self.has(Feature::Protection) {
            Ok(())
        } else {
            Err(format!("dry run: it said {foretold:?}"))
        }
    }

    /// Narrows the selector of an environment to one tier, or widens it again.
    fn other_selector(&self, name: &EnvironmentName) -> BTreeMap<String, String> {
        let mut selector = self.world.get::<Environment>(key(name.as_str())).selector;
        if selector.remove("tier").is_none() {
            selector.insert("tier".into(), "gold".into());
        }
        selector
    }
}
