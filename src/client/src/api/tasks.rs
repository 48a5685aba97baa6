//! The operations on the runs of tasks.

use crate::request::Request;
use swell_api::{
    request::Why,
    rollout::task::{
        CreateTask, OutputQuery, ResolveTask, TaskInput, TaskInputView, TaskOutputView, TaskView,
    },
};

/// Runs a command or a task on one target.
pub fn create_task(body: &CreateTask) -> Request<TaskView> {
    Request::post("/v1/tasks", &[]).json(body)
}

/// Shows one run of a task.
pub fn get_task(id: &str) -> Request<TaskView> {
    Request::get("/v1/tasks/{id}", &[id])
}

/// Cancels a queued run, or stops a running one.
pub fn cancel_task(id: &str, body: &Why) -> Request<TaskView> {
    Request::post("/v1/tasks/{id}/cancel", &[id]).json(body)
}

/// Passes input to a command that the caller started.
pub fn send_task_input(id: &str, body: &TaskInput) -> Request<TaskInputView> {
    Request::post("/v1/tasks/{id}/input", &[id]).json(body)
}

/// Reads a run's output, with secrets masked.
pub fn get_task_output(id: &str, query: &OutputQuery) -> Request<TaskOutputView> {
    Request::get("/v1/tasks/{id}/output", &[id]).query(query)
}

/// Resolves a run whose outcome is unknown: records how it ended, or lets it run again.
pub fn resolve_task(id: &str, body: &ResolveTask) -> Request<TaskView> {
    Request::post("/v1/tasks/{id}/resolve", &[id]).json(body)
}
