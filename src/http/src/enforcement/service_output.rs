//! Removes the output of services and tasks from a response, unless the caller may read it.
//!
//! Many views quote the last lines of a failed instance, which may hold users' data. This works on
//! the JSON of every response, so that a new view which embeds such a failure is covered too.

use std::sync::Arc;

use axum::{body::Body, response::Response};
use http_body_util::BodyExt as _;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use serde_json::{Map, Value};

use crate::{app::App, problem::Problem};
use swell_raft::View;
use swell_rules::authorization::access::{Permission, Resource, Rights};

/// The field by which a `TargetFailureView` is recognized.
const OF_FAILURE: &str = "output_blob";
/// The field of a `TaskView` that has its output.
const OF_TASK: &str = "last_output";
/// The field of a `RehearsalFindingView` or a `BackupTestView` that has the output of a clone.
const OF_CLONE: &str = "clone_output";

/// Returns `response` without the output that `rights` do not cover.
pub async fn withhold(
    app: &App,
    rights: Arc<Rights>,
    response: Response,
) -> Result<Response, Problem> {
    if response.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return Ok(response);
    }

    let (mut head, body) = response.into_parts();
    let bytes = body.collect().await.map_err(Problem::internal)?.to_bytes();
    let text = String::from_utf8_lossy(&bytes);
    if ![OF_FAILURE, OF_TASK, OF_CLONE].iter().any(|field| text.contains(field)) {
        return Ok(Response::from_parts(head, Body::from(bytes)));
    }

    let filtered = app.read(move |view| {
        let value = serde_json::from_slice(&bytes).map_err(Problem::internal)?;
        Ok(readable_part(view, &rights, value).to_string())
    });
    head.headers.remove(CONTENT_LENGTH);
    Ok(Response::from_parts(head, Body::from(filtered.await?)))
}

/// Returns `value`, the JSON of a view, without the output that `rights` do not cover.
pub fn readable_part(view: &View, rights: &Rights, mut value: Value) -> Value {
    let may_read = |deployment: &Resource| {
        rights.allows(view, Permission::ReadOutput, deployment).unwrap_or(false)
    };
    remove(&mut value, None, &may_read);
    value
}

/// Output belongs to the nearest object around it that names a deployment.
fn remove(value: &mut Value, outer: Option<&Resource>, may_read: &dyn Fn(&Resource) -> bool) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| remove(item, outer, may_read)),
        Value::Object(fields) => {
            let own = deployment_of(fields);
            let deployment = own.as_ref().or(outer);
            let is_withheld = || !deployment.is_some_and(may_read);

            if fields.contains_key(OF_FAILURE) && fields.contains_key("output") && is_withheld() {
                fields.insert("output".to_owned(), "".into());
                fields.insert("probe".to_owned(), Value::Null);
                fields.insert(OF_FAILURE.to_owned(), Value::Null);
            }
            if fields.contains_key(OF_TASK) && fields.contains_key("command") && is_withheld() {
                fields.insert(OF_TASK.to_owned(), "".into());
            }
            let is_result = fields.contains_key("summary") || fields.contains_key("outcome");
            if fields.contains_key(OF_CLONE) && is_result && is_withheld() {
                fields.insert(OF_CLONE.to_owned(), "".into());
            }
            fields.values_mut().for_each(|field| remove(field, deployment, may_read));
        }
        _ => {}
    }
}

fn deployment_of(fields: &Map<String, Value>) -> Option<Resource> {
    let pipeline = fields.get("pipeline")?.as_str()?.parse().ok()?;
    let environment = fields.get("environment")?.as_str()?.parse().ok()?;
    Some(Resource::deployment(&environment, &pipeline))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swell_values::testing::name;

    use super::*;

    #[test]
    fn output_of_a_rehearsal_belongs_to_the_environment_of_its_data() {
        let rehearsal = |environment| {
            let findings = json!([{ "summary": "it failed", "clone_output": "a row" }]);
            json!({ "pipeline": "shop", "environment": environment, "findings": findings })
        };
        let mut review = json!([rehearsal("staging"), rehearsal("production")]);
        let staging = Resource::deployment(&name("staging"), &name("shop"));
        remove(&mut review, None, &|deployment| *deployment == staging);
        assert_eq!(review[0]["findings"][0]["clone_output"], "a row");
        assert_eq!(review[1]["findings"][0], json!({ "summary": "it failed", "clone_output": "" }));
    }
}
