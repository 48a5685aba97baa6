//! Brings a copy to one moment, by freezing the processes that use the data for its last pass.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use super::{
    contents::Check,
    error::DataError,
    mirror::{Mirror, Writers},
    users::User,
};
use crate::state::data_use::DataUse;
use swell_records::data::FailureKind;
use swell_sandbox::freeze::{Freeze, Freezer};
use swell_system::{crash, error_chain::chain};
use swell_values::units::Millis;

/// How often a service is frozen in vain before the snapshot fails.
const OVERRUNS_MAX: u32 = 3;
/// How often a copy is discarded because a process started or ended meanwhile.
const DISTURBANCES_MAX: u32 = 10;
/// The time that the service gets to catch up before it is frozen again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The most that is taken off the pause for the thaw itself.
const THAW_TIME: Duration = Duration::from_millis(100);

/// The surroundings of a copy.
pub(super) struct Pause<'p> {
    /// The paths of the directories, as services know them.
    pub paths: Vec<PathBuf>,
    pub data_use: &'p DataUse,
    pub users: &'p dyn Fn() -> Result<Vec<User>, DataError>,
    /// For how long the users may be frozen at a time.
    pub limit: Millis,
    pub check: Check<'p>,
}

/// The moment that a copy shows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub at: Instant,
    /// For how long the users were frozen. None if there were none.
    pub pause: Option<Duration>,
}

/// How one attempt has ended.
enum Attempt {
    Complete(Moment),
    Overrun,
    /// A process that was not frozen may have written.
    Disturbed,
}

impl Pause<'_> {
    /// Completes `mirror`.
    pub fn complete(&self, mirror: &mut Mirror) -> Result<Moment, DataError> {
        let mut overruns = 0;
        let mut disturbances = 0;
        while overruns < OVERRUNS_MAX && disturbances < DISTURBANCES_MAX {
            self.catch_up(mirror)?;
            crash::point("agent::data_precopied");
            match self.attempt(mirror)? {
                Attempt::Complete(moment) => return Ok(moment),
                Attempt::Overrun => overruns += 1,
                Attempt::Disturbed => disturbances += 1,
            }
            std::thread::sleep(RETRY_AFTER);
        }

        if overruns < OVERRUNS_MAX {
            return Err(DataError::other(
                "instances or tasks kept starting on the data while it was copied; `swell status` \
                 shows whether the service keeps failing",
            ));
        }
        let why = format!(
            "the copy did not fit into a pause of {}, in {OVERRUNS_MAX} attempts; in swell.toml, \
             set a longer `backup.pause`, or a dump as `backup.command`; or keep the data on XFS \
             or btrfs, which copy at once",
            self.limit
        );
        Err(DataError::new(FailureKind::TooSlow, why))
    }

    /// Copies while the service runs. Much may have changed during a long pass, so another follows.
    fn catch_up(&self, mirror: &mut Mirror) -> Result<(), DataError> {
        let began = Instant::now();
        mirror.pass(Writers::Running, self.check)?;
        if began.elapsed() > self.limit.as_duration() / 2 {
            mirror.pass(Writers::Running, self.check)?;
        }
        Ok(())
    }

    fn attempt(&self, mirror: &mut Mirror) -> Result<Attempt, DataError> {
        // A process that is missing from `users` starts after this moment, or is starting at it.
        let since = Instant::now();
        let is_disturbed = || self.data_use.has_started(&self.paths, since);
        let users = (self.users)()?;
        if is_disturbed() {
            return Ok(Attempt::Disturbed);
        }

        let attempt = if users.is_empty() || is_freeze_taken_out() {
            let moment = Moment { at: since, pause: (!users.is_empty()).then_some(Duration::ZERO) };
            mirror.pass(Writers::Still, self.check).map(|()| Attempt::Complete(moment))
        } else {
            self.frozen_pass(mirror, &users)
        };
        if is_disturbed() { Ok(Attempt::Disturbed) } else { attempt }
    }

    fn frozen_pass(&self, mirror: &mut Mirror, users: &[User]) -> Result<Attempt, DataError> {
        let freezers = users.iter().map(freezer_of).collect::<Result<Vec<_>, _>>()?;
        let limit = self.limit.as_duration();
        let limit = limit - THAW_TIME.min(limit / 10);
        let _pause = self.data_use.begin_pause(users.iter().map(|it| it.shim.clone()).collect());

        let at = Instant::now();
        let freeze = match Freeze::begin(freezers, limit) {
            Ok(Some(freeze)) => freeze,
            Ok(None) => return Ok(Attempt::Overrun),
            // The shim has not yet created its group, or has just removed it.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Attempt::Disturbed);
            }
            Err(error) => {
                return Err(DataError::other(format!(
                    "failed to freeze the service: {error}; `swell doctor` on the target says what \
                     that machine allows"
                )));
            }
        };
        crash::point("agent::data_frozen");

        let copied = mirror.pass(Writers::Still, &|| {
            if at.elapsed() > limit {
                return Err(DataError::new(FailureKind::TooSlow, "the pause is over"));
            }
            (self.check)()
        });
        let was_frozen = freeze.end();
        let pause = at.elapsed();
        crash::point("agent::data_thawed");

        // After an early thaw, an error may only mean that the service has changed its files.
        match copied {
            Ok(()) if was_frozen => Ok(Attempt::Complete(Moment { at, pause: Some(pause) })),
            _ if pause > limit => Ok(Attempt::Overrun),
            Err(error) if was_frozen => Err(error),
            _ => Ok(Attempt::Disturbed),
        }
    }
}

fn freezer_of(user: &User) -> Result<Freezer, DataError> {
    let Some(group) = &user.group else {
        return Err(DataError::other(
            "a target without isolation cannot freeze a running service; run its agent as root, or \
             set `backup.command` to a dump, or `backup = false`",
        ));
    };
    Freezer::of(group).map_err(|error| DataError::other(chain(&error)))
}

/// Whether a test has switched on the planted bug that copies without a freeze. `cargo xtask dist`
/// refuses a program that contains the prefix of this setting.
#[cfg(feature = "planted-bugs")]
fn is_freeze_taken_out() -> bool {
    crash::setting("planted-bug::no-freeze") != 0
}

/// Always false, because this build has no planted bugs.
#[cfg(not(feature = "planted-bugs"))]
const fn is_freeze_taken_out() -> bool {
    false
}
