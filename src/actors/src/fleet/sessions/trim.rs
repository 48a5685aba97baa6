//! Keeps the long output of failed instances out of the Raft log. The end of the output stays in
//! the report, and the complete output goes to the content store.

use swell_artifacts::store::{ContentStore, stream_of};
use swell_records::fleet::observation::{FAILURE_OUTPUT_BYTES_MAX, Report};

/// Cuts a long output in `report` down to its end. If the content store fails, the rest of the
/// output is lost, but the report is still recorded.
pub(super) async fn trim_output(report: &mut Report, content: &dyn ContentStore) {
    let Some(failure) =
        report.failure.as_mut().filter(|failure| failure.output.len() > FAILURE_OUTPUT_BYTES_MAX)
    else {
        return;
    };
    let whole = std::mem::take(&mut failure.output);
    let mut from = whole.len() - FAILURE_OUTPUT_BYTES_MAX;
    while !whole.is_char_boundary(from) {
        from += 1;
    }

    failure.output = whole[from..].to_owned();
    if failure.output_blob.is_some() {
        return;
    }

    match content.put(stream_of(whole.into_bytes()), None).await {
        Ok(stored) => failure.output_blob = Some(stored.digest),
        Err(error) => {
            tracing::warn!(pipeline = %report.pipeline, %error, "failed to store the output of a failed instance")
        }
    }
}
