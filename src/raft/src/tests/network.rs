//! Tests streams of appends against a fake follower.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use openraft::{
    BasicNode, RaftNetworkFactory as _, RaftNetworkV2 as _, network::RPCOption,
    raft::AppendEntriesRequest,
};
use tokio::sync::watch;

use super::*;
use crate::{
    messages::{APPEND, Append, Appended, frame, frames},
    network::Network,
    types::{LogId, Vote},
};

#[tokio::test]
async fn leader_takes_no_answer_for_that_to_a_later_append() {
    let servers = swell_peers::testing::Network::new(2);
    let leader = servers.start(1);
    let follower = servers.start(2);
    follower.answer_stream(&APPEND, |_, _, bytes| async {
        (
            Ok(()),
            frames::<Append<'static>>(bytes)
                .map(|append| frame(&Appended::Matched(append?.previous)))
                .boxed(),
        )
    });

    let mut link = Network::new(Some(leader), WAIT_MAX, watch::Sender::new(0))
        .new_client(2, &BasicNode::default())
        .await;
    let id = |index| Some(LogId::new_term_index(1, index));
    let empty_after = |index| AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: id(index),
        entries: Vec::new(),
        leader_commit: None,
    };

    let answers = link
        .stream_append(stream::iter([5, 5, 6].map(empty_after)), RPCOption::new(WAIT_MAX))
        .await
        .unwrap();
    let matched: Vec<_> = answers.map_ok(Result::unwrap).try_collect().await.unwrap();
    assert_eq!(matched, [id(5), id(6)]);
}
