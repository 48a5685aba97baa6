//! `/v1/agents/tasks/{id}/{attempt}/{step}`: an agent's requests and reports about its attempt of a
//! task, in MessagePack. Every step reads the latest state, and returns 409 once the attempt is no
//! longer assigned to this agent.

use axum::{body::Bytes, extract::State};
use futures::future::try_join_all;
use serde::{Deserialize, de::DeserializeOwned};

use super::secret_deliveries::encode;
use crate::{
    app::App, auth::caller::Caller, enforcement::authentication::token_of, input::At,
    problem::Problem,
};
use swell_artifacts::store::stream_of;
use swell_records::{
    fleet::target_of,
    rejection::Rejection,
    restore::RestoreRejection,
    tables::{ReadTables as _, key},
    task::{StoredOutput, TaskAction, TaskRejection, TaskRun},
};
use swell_rules::{
    control_plane::detachment::is_earlier_task,
    workload::{secret::access, task::spec::task_spec},
};
use swell_values::{ids::TaskId, subject::Subject};
use swell_wire::{
    interfaces::{Proposal, Proposer as _},
    task::messages::{AssignedTask, OUTPUT_BYTES_MAX, TaskReport},
};

/// Maximum size of a report. MessagePack needs up to two bytes for each byte of output.
pub const REPORT_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX + (64 << 10);

/// The last segment of the path.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    Spec,
    Secrets,
    Start,
    End,
}

/// Handles one step of an attempt.
pub async fn step(
    State(app): State<App>,
    Caller(by): Caller,
    At((id, attempt, step)): At<(TaskId, u32, Step)>,
    body: Bytes,
) -> Result<Vec<u8>, Problem> {
    let grant = token_of(&app, &by)?.grant;
    let run = app.read_latest(move |view| {
        let run: Option<TaskRun> = view.get(&key(id.0))?;
        let own = target_of(view, &grant)?;
        let is_own = run
            .as_ref()
            .and_then(AssignedTask::of)
            .is_some_and(|(target, assigned)| Some(target) == own && assigned.attempt == attempt);
        let refusal: Rejection = match run {
            Some(run) if is_own => return Ok(run),
            _ if is_earlier_task(view, id)? => RestoreRejection::EarlierTask.into(),
            Some(_) => TaskRejection::NotOpen(id, attempt).into(),
            None => Rejection::NotFound(Subject::Task(id)),
        };
        Err(refusal.into())
    });

    let run = run.await?;
    let action = match step {
        Step::Spec => {
            return rmp_serde::to_vec_named(
                &app.read(move |view| Ok(task_spec(view, &run)?)).await?,
            )
            .map_err(Problem::internal);
        }
        Step::Secrets => {
            let granted = app.read(move |view| Ok(access::for_task(view, &run)?)).await?;
            let reads: Vec<_> = granted.iter().map(|one| app.secrets.value(one)).collect();
            return encode(&granted, try_join_all(reads).await?);
        }
        Step::Start => TaskAction::Start { id, attempt, claim: decode(&body)? },
        Step::End => {
            let TaskReport { exit, mut output } = decode(&body)?;
            output.append(&[]);
            let last_output = output.last_lines();
            let skipped = output.offset;
            // The result is recorded even if the output cannot be stored: a full content store must
            // not hide how a migration ended.
            let stored = if output.bytes.is_empty() {
                None
            } else {
                app.content.put(stream_of(output.bytes), None).await.ok()
            };
            TaskAction::End {
                id,
                attempt,
                exit,
                last_output,
                output: stored.map(|stored| StoredOutput { digest: stored.digest, skipped }),
            }
        }
    };

    swell_system::crash::point("task::before_step");
    app.node.propose(Proposal::new(action, by)).await?;
    swell_system::crash::point("task::after_step");
    rmp_serde::to_vec(&()).map_err(Problem::internal)
}

/// Parses an agent's request.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    rmp_serde::from_slice(body).map_err(|_| {
        Problem::invalid("failed to parse the body", "run the server's version of the agent")
    })
}
