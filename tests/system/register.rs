//! A register that clients read and write through the API of any server, with the history of what
//! they saw. The value is a number, stored in the selector of an environment without targets.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use reqwest::Method;
use serde_json::{Value, json};

use crate::{
    harness::Client,
    linearizability::{self, Access, Operation},
};

const PATH: &str = "/v1/environments/register";

/// Longer than an election, so that requests that span an election get an answer and can be
/// checked.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The result of a read.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    value: u64,
    revision: u64,
}

#[derive(Default)]
pub struct Register {
    /// A logical clock that orders requests and answers. A change writes the time of its request as
    /// the value, so no value is written twice.
    moments: AtomicU64,
    history: Mutex<Vec<Operation>>,
}

fn holding(value: u64) -> Value {
    json!({ "selector": { "value": value.to_string() } })
}

impl Register {
    pub fn create(client: &Client) -> Self {
        client.ok(&["env", "create", "register", "--select", "value=0"]);
        Self::default()
    }

    fn now(&self) -> u64 {
        self.moments.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Reads once. None if the server cannot answer.
    pub fn read(&self, client: &Client) -> Option<Reading> {
        let began = self.now();
        let answer = client.request(Method::GET, PATH, |request| request.timeout(TIMEOUT));
        let (_, shown) = answer.ok().filter(|(status, _)| *status == 200)?;
        let value = shown["selector"]["value"].as_str().unwrap().parse().unwrap();
        self.history.lock().unwrap().push(Operation {
            access: Access::Read(value),
            began,
            ended: Some(self.now()),
        });
        Some(Reading { value, revision: shown["revision"].as_u64().unwrap() })
    }

    /// Sends one write without an `Idempotency-Key`. With `expected`, the write is conditional on
    /// that reading still being current. Returns whether the write was acknowledged.
    pub fn write(&self, client: &Client, expected: Option<Reading>) -> bool {
        let began = self.now();
        let tag = expected.map_or("*".to_owned(), |expected| format!("\"{}\"", expected.revision));
        let answer = client.request(Method::POST, &format!("{PATH}/edit"), |request| {
            request.json(&holding(began)).header("If-Match", tag).timeout(TIMEOUT)
        });
        let ended = match answer {
            Ok((200, _)) => Some(self.now()),
            Ok((400..500, _)) => return false,
            Ok((500, problem)) => panic!("{}: {problem:#}", client.api),
            _ => None,
        };

        let access =
            expected.map_or(Access::Write(began), |expected| Access::Swap(expected.value, began));
        self.history.lock().unwrap().push(Operation { access, began, ended });
        ended.is_some()
    }

    #[track_caller]
    pub fn write_until_acknowledged(&self, client: &Client) {
        client.wait_until(&format!("{} takes a write", client.api), |client| {
            self.write(client, None)
        });
    }

    #[track_caller]
    pub fn read_until_answered(&self, client: &Client) {
        client.wait_until(&format!("{} answers a read", client.api), |client| {
            self.read(client).is_some()
        });
    }

    /// The kind of each operation so far.
    pub fn kinds(&self) -> Vec<&'static str> {
        let kind = |operation: &Operation| match operation.access {
            _ if operation.ended.is_none() => "API change of unknown outcome",
            Access::Read(_) => "API read",
            Access::Write(_) => "API write",
            Access::Swap(..) => "API conditional write",
        };
        self.history.lock().unwrap().iter().map(kind).collect()
    }

    /// Checks that the history is linearizable. No request may be in flight.
    pub fn check(&self) -> Result<(), String> {
        linearizability::check(&self.history.lock().unwrap())
    }
}
