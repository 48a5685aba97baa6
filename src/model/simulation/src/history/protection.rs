//! Protected environments: approvals, promotions, holds and freeze windows.

use swell_records::{
    fleet::Environment,
    protection::{FreezeWindow, Period, Promotion, Protection, ProtectionAction},
    rollout::Purpose,
};
use swell_values::{
    ids::{EnvironmentName, RolloutId},
    principal::{Principal, Role},
    testing::name,
    units::Millis,
};

use super::{History, Step};

const WINDOW: &str = "weekend";

impl History {
    pub(super) fn change_protection(&mut self) -> Step {
        let (environment, pipeline) = self.draw_place();
        let mut blocked = self.open_rollouts();
        blocked.retain(|rollout| rollout.started_at.is_none());
        let blocked = self.random.pick(&blocked).map(|rollout| rollout.id);
        let why = Some("because".to_owned());

        let action = match (self.random.below(12), blocked) {
            (0..=5, Some(rollout)) => return self.approve(rollout, "bob"),
            (6, Some(rollout)) => ProtectionAction::OverrideFreeze { rollout, why: "fix".into() },
            (7, _) => ProtectionAction::Hold { environment, pipeline, why },
            (8, _) => ProtectionAction::LiftHold { environment, pipeline },
            (9, _) => ProtectionAction::AddWindow { environment, window: self.draw_window(), why },
            (10, _) => ProtectionAction::RemoveWindow { environment, name: WINDOW.into(), why },
            _ => {
                let protection = self.draw_protection();
                ProtectionAction::Protect { environment: name("production"), protection, why }
            }
        };
        self.person(action).map(drop)
    }

    /// Lets somebody other than the author approve.
    pub(super) fn approve(&mut self, rollout: RolloutId, by: &str) -> Step {
        let mut command = self.command(ProtectionAction::Approve { rollout, why: None });
        command.principal = Principal::new(Role::Developer, by);
        if self.propose(command)?.is_some() {
            self.note("rollout approved");
        }
        Ok(())
    }

    /// Deploys a release to staging and to production, which takes only what is healthy in staging.
    pub(super) fn promote_from_staging(&mut self) -> Step {
        let protection = Protection { promotion: Some(promotion()), ..open_to_ada() };
        let why = Some("because".to_owned());
        self.person(ProtectionAction::Protect {
            environment: name("production"),
            protection,
            why,
        })?;
        let pipeline = self.pipelines[0].clone();
        let Some(release) = self.push_quietly(&pipeline)? else { return Ok(()) };
        self.start(name("staging"), release.clone(), Purpose::Deploy)?;
        // Production refuses the release until this deploy ends, and waits only just after it.
        for _ in 0..60 {
            if self.open_rollouts().is_empty() {
                break;
            }
            self.calm_round()?;
        }
        self.start(name("production"), release, Purpose::Deploy)?;
        self.come_to_rest()
    }

    pub(super) fn require_approval(&mut self, environment: EnvironmentName) -> Step {
        let protection = Protection { approvals: 1, ..open_to_ada() };
        let why = Some("because".to_owned());
        self.person(ProtectionAction::Protect { environment, protection, why }).map(drop)
    }

    fn draw_protection(&mut self) -> Protection {
        let approvals = u32::from(self.random.chance(70));
        let promotion = self.random.chance(25).then(promotion);
        Protection { approvals, promotion, ..open_to_ada() }
    }

    fn draw_window(&mut self) -> FreezeWindow {
        let from = self.wall_time().plus(Millis::from_secs(self.random.below(60) as u64));
        FreezeWindow {
            name: WINDOW.into(),
            from: "0 18 * * 5".into(),
            until: "0 8 * * 1".into(),
            time_zone: "UTC".into(),
            period: Period { from, until: from.plus(Millis::from_secs(120)) },
            is_open: false,
        }
    }

    /// Lets the leader open the freeze windows that have begun, and remove those that are over.
    pub(super) fn advance_windows(&mut self) -> Step {
        let now = self.wall_time();
        let mut due = Vec::new();
        for environment in self.world.tables.records::<Environment>() {
            for FreezeWindow { name, period, is_open, .. } in &environment.policy.freeze_windows {
                if now >= period.until || !is_open && now >= period.from {
                    due.push(ProtectionAction::AdvanceWindow {
                        environment: environment.name.clone(),
                        name: name.clone(),
                        period: *period,
                        next: None,
                    });
                }
            }
        }
        due.into_iter().try_for_each(|action| self.lead(action))
    }

    /// Removes the freeze windows, since a wrong clock may have put them a year ahead.
    pub(super) fn remove_windows(&mut self) -> Step {
        let mut frozen = Vec::from_iter(self.world.tables.records::<Environment>().cloned());
        frozen.retain(|environment| !environment.policy.freeze_windows.is_empty());
        for Environment { name: environment, .. } in frozen {
            let why = Some("it is over".to_owned());
            self.person(ProtectionAction::RemoveWindow { environment, name: WINDOW.into(), why })?;
        }
        Ok(())
    }
}

/// A protection that lets the history's person upload and operate.
fn open_to_ada() -> Protection {
    Protection {
        uploaders: ["ada".to_owned()].into(),
        operators: ["ada".to_owned()].into(),
        ..Protection::default()
    }
}

fn promotion() -> Promotion {
    Promotion { from: name("staging"), healthy_for: Millis::from_secs(20) }
}
