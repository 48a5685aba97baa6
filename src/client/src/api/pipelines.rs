//! The operations on pipelines, repositories and forges.

use serde::de::IgnoredAny;

use crate::{request::Request, response::Download};
use swell_api::{
    access::protection::{ChangeFlag, FlagFilter, FlagsView},
    build::{
        BuildView,
        log::ServiceLogQuery,
        release::{CommitQuery, CommitsView, ImportQuery},
    },
    fleet::lifecycle::{ImpactView, Rename},
    page::Page,
    pipeline::{
        BranchPattern, CreatePipeline, CreateRepository, EditPipeline, EditRepository,
        PipelineView, RepositoryView, SetTrigger, TriggerView,
        forge::{ForgeSummary, ForgeView},
    },
    rollout::task::{TaskFilter, TasksView},
};

/// Lists forges by name.
pub fn list_forges() -> Request<Page<ForgeSummary>> {
    Request::get("/v1/forges", &[])
}

/// Registers a forge, or replaces all of its settings.
pub fn set_forge(body: &ForgeView) -> Request<ForgeSummary> {
    Request::post("/v1/forges", &[]).json(body)
}

/// Removes a forge.
pub fn remove_forge(name: &str) -> Request<IgnoredAny> {
    Request::delete("/v1/forges/{name}", &[name])
}

/// Lists pipelines by name.
pub fn list_pipelines() -> Request<Page<PipelineView>> {
    Request::get("/v1/pipelines", &[])
}

/// Creates a pipeline.
pub fn create_pipeline(body: &CreatePipeline) -> Request<PipelineView> {
    Request::post("/v1/pipelines", &[]).json(body)
}

/// Removes a pipeline that is not deployed anywhere, with its builds, rollouts, releases and
/// artifacts.
pub fn remove_pipeline(name: &str) -> Request<ImpactView> {
    Request::delete("/v1/pipelines/{name}", &[name])
}

/// Shows a pipeline.
pub fn get_pipeline(name: &str) -> Request<PipelineView> {
    Request::get("/v1/pipelines/{name}", &[name])
}

/// Imports an artifact built elsewhere and makes a release of it.
pub fn import_artifact(name: &str, query: &ImportQuery) -> Request<BuildView> {
    Request::post("/v1/pipelines/{name}/artifacts", &[name]).query(query)
}

/// Describes commits of a pipeline's repository, either by id or as the commits that one release
/// has and another lacks.
pub fn list_commits(name: &str, query: &CommitQuery) -> Request<CommitsView> {
    Request::get("/v1/pipelines/{name}/commits", &[name]).query(query)
}

/// Changes the settings of a pipeline.
pub fn edit_pipeline(name: &str, body: &EditPipeline) -> Request<ImpactView> {
    Request::post("/v1/pipelines/{name}/edit", &[name]).json(body)
}

/// Lists the feature flags of a pipeline.
pub fn list_flags(name: &str, query: &FlagFilter) -> Request<FlagsView> {
    Request::get("/v1/pipelines/{name}/flags", &[name]).query(query)
}

/// Sets or removes a flag, or undoes its last change, and returns the environment's flags.
pub fn change_flag(name: &str, flag: &str, body: &ChangeFlag) -> Request<FlagsView> {
    Request::post("/v1/pipelines/{name}/flags/{flag}", &[name, flag]).json(body)
}

/// Streams the output of a pipeline's services, merged by time, with one JSON object per line.
pub fn get_service_logs(name: &str, query: &ServiceLogQuery) -> Request<Download> {
    Request::get("/v1/pipelines/{name}/logs", &[name]).query(query)
}

/// Renames a pipeline that is not deployed anywhere, with its builds, rollouts and releases.
pub fn rename_pipeline(name: &str, body: &Rename) -> Request<ImpactView> {
    Request::post("/v1/pipelines/{name}/rename", &[name]).json(body)
}

/// Lists the newest runs of a pipeline's tasks, and its schedules.
pub fn list_tasks(name: &str, query: &TaskFilter) -> Request<TasksView> {
    Request::get("/v1/pipelines/{name}/tasks", &[name]).query(query)
}

/// Shows the trigger of a pipeline, and its error if it is failing.
pub fn get_trigger(name: &str) -> Request<TriggerView> {
    Request::get("/v1/pipelines/{name}/trigger", &[name])
}

/// Replaces the settings of a pipeline's trigger, and then checks the repository for changes.
pub fn set_trigger(name: &str, body: &SetTrigger) -> Request<TriggerView> {
    Request::post("/v1/pipelines/{name}/trigger", &[name]).json(body)
}

/// Lists hosted repositories by name, without refs.
pub fn list_repositories() -> Request<Page<RepositoryView>> {
    Request::get("/v1/repositories", &[])
}

/// Hosts a new repository.
pub fn create_repository(body: &CreateRepository) -> Request<RepositoryView> {
    Request::post("/v1/repositories", &[]).json(body)
}

/// Removes a hosted repository that no pipeline builds, with all of its commits.
pub fn remove_repository(name: &str) -> Request<ImpactView> {
    Request::delete("/v1/repositories/{name}", &[name])
}

/// Shows a hosted repository with its refs.
pub fn get_repository(name: &str) -> Request<RepositoryView> {
    Request::get("/v1/repositories/{name}", &[name])
}

/// Changes the default branch of a hosted repository.
pub fn edit_repository(name: &str, body: &EditRepository) -> Request<ImpactView> {
    Request::post("/v1/repositories/{name}/edit", &[name]).json(body)
}

/// Protects branches from force pushes and deletion.
pub fn protect_branch(name: &str, body: &BranchPattern) -> Request<RepositoryView> {
    Request::post("/v1/repositories/{name}/protect", &[name]).json(body)
}

/// Renames a hosted repository.
pub fn rename_repository(name: &str, body: &Rename) -> Request<ImpactView> {
    Request::post("/v1/repositories/{name}/rename", &[name]).json(body)
}

/// Removes the protection of branches, which allows force pushes and deletion again.
pub fn unprotect_branch(name: &str, body: &BranchPattern) -> Request<RepositoryView> {
    Request::post("/v1/repositories/{name}/unprotect", &[name]).json(body)
}
