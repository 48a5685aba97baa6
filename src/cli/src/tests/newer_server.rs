//! Commands against a newer server, whose responses have unknown states and fields.

use serde_json::json;

use super::{fake::typed, unhealthy::answering};
use crate::Exit;

#[tokio::test]
async fn unknown_state_is_shown_and_json_keeps_unknown_fields() {
    let rollout = json!({ "id": "r7", "state": "expired", "budget": { "left": 3 } });
    let server = answering(vec![("/v1/rollouts/r7", rollout)]).await;

    let said = typed(&server.addr, &["status", "r7"]).run().await;
    assert!(said.exit == Exit::Done && said.out.contains("expired"), "{said:?}");

    let printed = typed(&server.addr, &["status", "r7", "--json"]).run().await.json();
    assert_eq!(printed["state"], "expired");
    assert_eq!(printed["budget"]["left"], 3);
}

#[tokio::test]
async fn command_that_waits_does_not_take_an_unknown_state_for_success() {
    let ended = |id: &str| json!({ "id": id, "state": "expired", "ended": true });
    let cases = [
        ("deploy shop", "/v1/rollouts", ended("r7")),
        ("build shop", "/v1/builds", ended("b3")),
        ("run shop --task migrate --json", "/v1/tasks/j5", ended("j5")),
        ("restart shop", "/v1/restarts", json!({ "restart": { "state": "expired" } })),
        ("runner drain r1", "/v1/runners/r1/edit", json!({ "state": "expired" })),
        ("cert add shop.example -e live", "/v1/certificates", json!({ "state": "expired" })),
    ];

    for (command, path, answer) in cases {
        let server = answering(vec![(path, answer)]).await;
        let said = typed(&server.addr, &Vec::from_iter(command.split(' '))).run().await;
        assert_eq!(said.exit, Exit::Failed, "{command}: {said:?}");
        assert!(said.out.contains("expired") || said.err.contains("expired"), "{said:?}");
    }
}
