//! The diagnosis of a test's world.

use swell_records::{
    failing_requests::{FailingRequests, RequestFault},
    fleet::EnvironmentAction,
};

use super::Diagnosis;
use crate::{monitoring::health::DeploymentHealth, testing::World};

impl World {
    /// The diagnosis of `shop` in production.
    pub(crate) fn diagnosis(&self) -> Diagnosis {
        let deployment = self.deployment();
        let health = DeploymentHealth::as_shown(&self.tables, &deployment).unwrap();
        Diagnosis::of(&self.tables, &deployment, &health).unwrap()
    }

    /// Records that half of the requests to the stable release of `shop` fail from now on.
    pub(crate) fn fail_requests(&mut self) {
        let deployment = self.deployment();
        let number = deployment.stable.unwrap().number;
        let fault = RequestFault::Release { number, is_other_sound: false };
        let since = Some(self.now);
        self.ok(EnvironmentAction::RecordFailingRequests {
            name: deployment.environment,
            pipeline: deployment.pipeline,
            failing: Some(FailingRequests {
                requests: 40,
                errors: 20,
                fault,
                since,
                outage_at: None,
            }),
        });
    }
}
