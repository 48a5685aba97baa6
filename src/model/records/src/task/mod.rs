//! Tasks: commands of a release that run once.

mod action;
mod end;
mod rejection;
mod state;

pub use self::{
    action::{Decision, TaskAction},
    end::{Effect, TaskExit, TaskState},
    rejection::TaskRejection,
    state::{Input, Migration, OpenTask, Schedule, StoredOutput, TaskHistory, TaskRun, Trigger},
};
