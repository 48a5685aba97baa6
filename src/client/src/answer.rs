//! A successful response, both as a type of `swell_api` and as the JSON that the server sent.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{ClientError, ErrorKind, Result};

/// A response, or one item of a list.
#[derive(Debug, Clone)]
pub struct Answer<T> {
    pub view: T,
    /// The server's JSON, including the fields that `T` does not know. Pass this on to programs.
    pub value: Value,
}

impl<T: DeserializeOwned> Answer<T> {
    /// Parses `value`. A missing field is an error, but an unknown state is not.
    pub fn read(value: Value) -> Result<Self> {
        let view = T::deserialize(&value).map_err(not_understood)?;
        Ok(Self { view, value })
    }
}

impl<T> Answer<T> {
    /// Converts the view, and keeps the JSON.
    pub fn convert<U: From<T>>(self) -> Answer<U> {
        Answer { view: self.view.into(), value: self.value }
    }

    /// Separates the views of a list's items from their JSON.
    pub fn unzip(items: Vec<Self>) -> (Vec<T>, Vec<Value>) {
        items.into_iter().map(|item| (item.view, item.value)).unzip()
    }
}

fn not_understood(error: serde_json::Error) -> ClientError {
    let detail = format!("failed to parse the server's answer: {error}");
    ClientError::new(ErrorKind::Failed, "not_understood", detail)
        .hint("compare the versions of client and server: `swell version`, `swell cluster status`")
}
