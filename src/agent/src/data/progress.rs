//! The durable record of how far a restore or a move has come on this target, and the steps of an
//! install that follow from it alone. They need no server, so a restarted agent completes them.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{directories::Directories, error::DataError, places::Places, swap::Swap};
use swell_records::data::Source;
use swell_system::crash;

const RECORD: &str = "transfer";

/// What this target has done for the transfer with the number `transfer`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub transfer: u64,
    pub state: State,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    /// The directories are complete, and on disk.
    Staged {
        source: Source,
        directories: Directories,
    },
    /// The data may be half old and half new. Nothing may start on it.
    Installing(Install),
    Installed,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Install {
    /// The paths of all directories as services know them, including nested ones.
    pub paths: Vec<PathBuf>,
    pub swaps: Vec<Swap>,
    pub step: Step,
}

/// The step that is taken for all directories before the next one is recorded. The record is what
/// tells an old directory at its place from a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    Prepare,
    Clear,
    /// From here on, there is no way back.
    Fill,
    Finish,
}

/// How an install has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Installed,
    /// It failed, and all directories are as they were.
    Unchanged(DataError),
}

impl Progress {
    pub fn load(places: &Places) -> Result<Option<Self>, DataError> {
        places.load(RECORD)
    }

    pub fn save(&self, places: &Places) -> Result<(), DataError> {
        places.save(RECORD, self)
    }

    pub fn forget(places: &Places) -> Result<(), DataError> {
        places.forget(RECORD)
    }
}

impl Install {
    /// Takes the remaining steps of a recorded install, and calls `accept` once the new directories
    /// are in place.
    ///
    /// # Errors
    /// When the data may be half old and half new. The record then stays, for another attempt.
    pub fn complete(
        mut self,
        transfer: u64,
        places: &Places,
        accept: &dyn Fn(&[PathBuf]) -> Result<(), DataError>,
    ) -> Result<Ending, DataError> {
        if self.step == Step::Prepare {
            if let Err(error) = self.each(Swap::prepare) {
                return self.give_up(places, error);
            }
            self.record(Step::Clear, transfer, places)?;
        }
        if self.step == Step::Clear {
            self.each(Swap::check_reachable)?;
            if let Err(error) = self.each(Swap::clear) {
                self.each(Swap::put_back)?;
                self.record(Step::Prepare, transfer, places)?;
                return self.give_up(places, error);
            }
            self.record(Step::Fill, transfer, places)?;
        }
        if self.step == Step::Fill {
            self.each(Swap::check_reachable)?;
            self.each(Swap::fill)?;
            accept(&self.paths)?;
            self.record(Step::Finish, transfer, places)?;
        }
        self.each(Swap::finish)?;
        Progress { transfer, state: State::Installed }.save(places)?;
        crash::point("agent::data_installed");
        Ok(Ending::Installed)
    }

    /// Records that `step` comes next.
    pub fn record(&mut self, step: Step, transfer: u64, places: &Places) -> Result<(), DataError> {
        self.step = step;
        Progress { transfer, state: State::Installing(self.clone()) }.save(places)?;
        crash::point("agent::data_install_recorded");
        Ok(())
    }

    fn each(&self, step: fn(&Swap) -> Result<(), DataError>) -> Result<(), DataError> {
        self.swaps.iter().try_for_each(step)
    }

    fn give_up(&self, places: &Places, error: DataError) -> Result<Ending, DataError> {
        self.each(Swap::remove_inner)?;
        Progress::forget(places)?;
        Ok(Ending::Unchanged(error))
    }
}
