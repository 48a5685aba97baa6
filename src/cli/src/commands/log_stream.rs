//! Reads a log from the server and prints it as it arrives, as text or JSON, in constant memory. It
//! serves the logs of both builds and services.

use std::time::Duration;

use serde_json::Value;
use tokio::time::timeout;

use crate::{
    failure::{Exit, Failure, Result},
    output::Output,
};
use swell_client::{Download, sse::SILENCE_MAX};

/// The longest line of the API's log stream, in bytes.
const LINE_BYTES_MAX: usize = 8 << 20;

/// The form in which a log is printed.
#[derive(Clone, Copy)]
enum Form {
    Text,
    /// A JSON object per line, for a log that is followed.
    Lines,
    /// One JSON object, `{"lines": […]}`.
    Object,
}

/// Prints the log that `response` streams. `text_of` is called for each entry and may modify it. It
/// returns the entry's text, or `None` to skip the entry. When following, this function returns
/// after a long silence, so that the caller can check whether the server is still there.
pub async fn print(
    output: &Output,
    mut response: Download,
    is_followed: bool,
    mut text_of: impl FnMut(&mut Value) -> Result<Option<String>>,
) -> Result<()> {
    let form = match (output.json, is_followed) {
        (false, _) => Form::Text,
        (true, true) => Form::Lines,
        (true, false) => Form::Object,
    };
    let (head, foot) =
        if matches!(form, Form::Object) { ("{\"lines\": [", "\n]}\n") } else { ("", "") };
    output.print(head)?;

    let mut rest = Vec::new();
    let mut separator = "\n";
    let printed: Result<()> = async {
        let max_wait = if is_followed { SILENCE_MAX } else { Duration::MAX };
        while let Some(entries) =
            timeout(max_wait, next_entries(&mut response, &mut rest)).await.unwrap_or(Ok(None))?
        {
            let mut out = String::new();
            for mut entry in entries {
                let Some(text) = text_of(&mut entry)? else { continue };
                out += &match form {
                    Form::Text => text,
                    Form::Lines => json(&entry)? + "\n",
                    Form::Object => {
                        std::mem::replace(&mut separator, ",\n").to_owned() + &json(&entry)?
                    }
                };
            }
            output.print(&out)?;
        }
        Ok(())
    }
    .await;
    printed.and(output.print(foot))
}

fn json(entry: &Value) -> Result<String> {
    Ok(serde_json::to_string(entry).map_err(std::io::Error::other)?)
}

/// Reads the next bytes and returns the objects that they complete. `rest` keeps the start of the
/// following, incomplete object.
async fn next_entries(response: &mut Download, rest: &mut Vec<u8>) -> Result<Option<Vec<Value>>> {
    let chunk = response.chunk().await.map_err(|error| {
        Failure::new(Exit::Unreachable, "unreachable", format!("the log was cut off: {error}"))
            .hint("run the command again")
    })?;
    let Some(chunk) = chunk else { return Ok(None) };
    let whole = chunk.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| rest.len() + end + 1);
    rest.extend_from_slice(&chunk);

    let not_understood = |why: String| {
        Failure::new(Exit::Failed, "not_understood", format!("failed to read the log: {why}"))
    };
    let objects = serde_json::Deserializer::from_slice(&rest[..whole])
        .into_iter()
        .map(|object| object.map(Value::Object));
    let entries =
        objects.collect::<Result<_, _>>().map_err(|error| not_understood(error.to_string()))?;
    rest.drain(..whole);
    if rest.len() > LINE_BYTES_MAX {
        return Err(not_understood(format!("a line exceeds {LINE_BYTES_MAX} bytes")));
    }
    Ok(Some(entries))
}
