//! Parses the API's responses into the types of `swell_api`, from which commands produce text.
//! `--json` never prints those types. It prints the server's raw response, or an object that the
//! command assembles from responses.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::failure::{Exit, Failure, Result};

/// Parses an answer of the server. A missing field or an unknown state is an error.
pub fn read<T: DeserializeOwned>(value: &Value) -> Result<T> {
    T::deserialize(value).map_err(|error| {
        Failure::new(
            Exit::Failed,
            "not_understood",
            format!("failed to parse the server's answer: {error}"),
        )
        .hint("compare the versions of client and server: `swell version`, `swell cluster status`")
    })
}

/// Parses the items of a list.
pub fn read_all<T: DeserializeOwned>(values: &[Value]) -> Result<Vec<T>> {
    values.iter().map(read).collect()
}

/// The name that the API gives to a variant of an enum without fields, such as `blue-green`.
pub fn name(variant: impl Serialize) -> String {
    serde_json::to_value(variant)
        .ok()
        .as_ref()
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_owned()
}
