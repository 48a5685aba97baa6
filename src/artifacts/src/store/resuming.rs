//! Reads a range over the network, and resumes where it left off if the stream breaks.

use std::{io, ops::Range, time::Duration};

use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};

use super::{ByteStream, Result};

/// Idle timeout for a source.
const STALL: Duration = Duration::from_secs(20);

/// Maximum number of consecutive reopens that deliver no bytes.
const REOPENS_MAX: usize = 3;

/// Returns exactly the bytes `range`, or an error. `open` is given the part that is still missing.
pub(super) async fn read_resuming(
    range: Range<u64>,
    open: impl Fn(Range<u64>) -> BoxFuture<'static, Result<ByteStream>> + Send + Sync + 'static,
) -> Result<ByteStream> {
    let source = open(range.clone()).await?;
    let chunks =
        stream::try_unfold((source, range, open), |(mut source, mut range, open)| async move {
            let mut reopens = 0;
            while !range.is_empty() {
                let error = match tokio::time::timeout(STALL, source.try_next()).await {
                    Ok(Ok(Some(chunk))) if chunk.len() as u64 <= range.end - range.start => {
                        range.start += chunk.len() as u64;
                        return Ok(Some((chunk, (source, range, open))));
                    }
                    Ok(Ok(_)) => io::Error::other(
                        "the source sent a different number of bytes than requested",
                    ),
                    Ok(Err(error)) => error,
                    Err(elapsed) => elapsed.into(),
                };
                if reopens == REOPENS_MAX {
                    return Err(error);
                }
                reopens += 1;
                source = open(range.clone()).await.map_err(io::Error::other)?;
            }

            // Read to the end. An HTTP stream that is dropped earlier is reset, which in HTTP/1
            // also closes its connection.
            drop(tokio::time::timeout(STALL, source.next()).await);
            Ok(None)
        });
    Ok(chunks.boxed())
}
