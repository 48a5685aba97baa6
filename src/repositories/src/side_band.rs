//! Lets the answer to an accepted push go on with messages for the pusher. It does not know what
//! they say.
//!
//! Git's client prints the side band until it reads a flush packet, which is the last thing that
//! git's server writes. We hold that packet back, and send it after our own lines. By then git's
//! processes have ended, so the push is stored, and holds no lock and no place any more.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use bytes::{Bytes, BytesMut};
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{Response, body::Frame};

use crate::{GitBody, preamble::HEADER_BYTES};
use swell_records::repository::CommitId;
use swell_values::ids::PipelineName;

const FLUSH: &[u8] = b"0000";
/// The band whose content git prints after `remote:`.
const MESSAGES: u8 = 2;
/// Maximum bytes of a message in one packet. Git allows about 64 KiB.
const MESSAGE_BYTES_MAX: usize = 32 << 10;

/// A pushed branch or tag, and a pipeline that may build it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushedRef {
    pub pipeline: PipelineName,
    /// The ref's full name.
    pub git_ref: String,
    /// The ref's new value. That of an annotated tag is not a commit.
    pub object: CommitId,
}

/// What a pusher follows. It is set once the cluster has accepted the push, and only if the pusher
/// wants to follow it. The response to a push carries it as an extension.
#[derive(Debug, Clone, Default)]
pub(crate) struct Followed(pub Arc<OnceLock<Vec<PushedRef>>>);

/// Calls `messages` after git has answered a push that is to be followed, and sends the texts that
/// it yields. Any other response stays as it is.
pub fn with_messages(
    mut response: Response<GitBody>,
    messages: impl FnOnce(Vec<PushedRef>) -> BoxStream<'static, String> + Send + 'static,
) -> Response<GitBody> {
    let Some(Followed(followed)) = response.extensions_mut().remove() else { return response };
    let ending = move |held: Bytes| {
        let texts = match followed.get() {
            Some(refs) if held == FLUSH && !refs.is_empty() => messages(refs.clone()),
            _ => stream::empty().boxed(),
        };
        texts.map(|text| packets(&text)).chain(stream::iter([held]))
    };

    response.map(|body| {
        let parts = stream::try_unfold(Some((body, Bytes::new(), ending)), |state| async move {
            let Some((mut body, held, ending)) = state else { return Ok::<_, io::Error>(None) };
            let Some(frame) = body.frame().await.transpose()? else {
                drop(body);
                return Ok(Some((ending(held).boxed(), None)));
            };
            let (passed, held) = split_off_flush(&held, &frame.into_data().unwrap_or_default());
            Ok(Some((stream::iter([passed]).boxed(), Some((body, held, ending)))))
        });
        let frames = parts.map_ok(|part| part.map(|bytes| Ok(Frame::data(bytes)))).try_flatten();
        StreamBody::new(frames).boxed_unsync()
    })
}

/// Joins `held` and `next`, and splits off their end if that could be part of a flush packet.
/// Nothing else is delayed, because a client prints a packet only once it is complete.
fn split_off_flush(held: &[u8], next: &[u8]) -> (Bytes, Bytes) {
    let mut passed = Bytes::from([held, next].concat());
    let zeros = passed.iter().rev().take(FLUSH.len()).take_while(|byte| **byte == b'0').count();
    let held = passed.split_off(passed.len() - zeros);
    (passed, held)
}

fn packets(text: &str) -> Bytes {
    let mut packets = BytesMut::new();
    for part in text.as_bytes().chunks(MESSAGE_BYTES_MAX) {
        packets.extend_from_slice(format!("{:04x}", HEADER_BYTES + 1 + part.len()).as_bytes());
        packets.extend_from_slice(&[MESSAGES]);
        packets.extend_from_slice(part);
    }
    packets.freeze()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    async fn answer(chunks: &[&'static str], is_followed: bool) -> Bytes {
        let frames: Vec<_> = chunks.iter().map(|it| Ok(Frame::data(Bytes::from(*it)))).collect();
        let mut response = Response::new(StreamBody::new(stream::iter(frames)).boxed_unsync());
        let followed = Followed::default();
        if is_followed {
            let pushed = PushedRef {
                pipeline: "shop".parse().unwrap(),
                git_ref: "refs/heads/main".to_owned(),
                object: "1".repeat(40).parse().unwrap(),
            };
            followed.0.set(vec![pushed]).unwrap();
        }
        response.extensions_mut().insert(followed);
        let response = with_messages(response, |_| stream::iter(["hi\n".to_owned()]).boxed());
        response.into_body().collect().await.unwrap().to_bytes()
    }

    #[tokio::test]
    async fn messages_come_before_the_last_flush_however_the_answer_is_cut() {
        for chunks in [&["0009\x0100000000"][..], &["0009\x010000", "00", "00"]] {
            assert_eq!(answer(chunks, true).await, "0009\x0100000008\x02hi\n0000");
            assert_eq!(answer(chunks, false).await, "0009\x0100000000");
        }
    }

    #[tokio::test]
    async fn answer_that_broke_off_gets_no_messages() {
        assert_eq!(answer(&["0009\x0100"], true).await, "0009\x0100");
    }
}
