//! One stream of appends, as its leader serves it.

use std::time::Duration;

use futures::{SinkExt, StreamExt, stream};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};
use tokio_util::sync::PollSender;

use super::cluster::{fast, member};
use crate::groups::{
    consensus::raft::{
        contact::Contact,
        fuzzing::sample_append,
        log::RaftLog,
        messages::{Address, WireAppendResponse, encode},
        replication::{AppendStream, Replication, ReplicationContext},
        responses::ResponseValidator,
        type_config::{AppendRequest, Entry, EntryData, entry_id},
        wire::WireError,
    },
    replica::state::LogPayload,
    types::ids::IncarnationId,
};

/// Whether an answer is waited for that comes so late.
async fn is_waited_for(request: AppendRequest, delay: Duration) -> bool {
    let (answered, mut answers) = mpsc::channel(8);
    let (appended, mut appends) = mpsc::channel(8);
    let sink = PollSender::new(appended).sink_map_err(|_| WireError::Timeout);
    let last = request.entries.last().map(|entry| entry.log_id.into());
    tokio::spawn(async move {
        // The greeting, and the append.
        appends.recv().await;
        appends.recv().await;
        sleep(delay).await;
        answered.send(encode(&WireAppendResponse::Matching(last))).await.ok();
        appends.recv().await;
    });
    let source = stream::poll_fn(move |cx| answers.poll_recv(cx).map(|answer| answer.map(Ok)));
    let address = Address { incarnation: IncarnationId::default(), to: member(2) };
    let lane = AppendStream::new(Box::pin(sink), Box::pin(source), address);
    let session = ReplicationContext {
        exchange: ResponseValidator { me: member(1), member: member(2), vote: request.vote },
        log: RaftLog::new(1 << 20, watch::Sender::default()),
        contact: Contact::new(member(1), fast().election_max).into(),
        most_in_flight: 8,
        limit: fast().append_limit(),
    };
    let mut slot = None;
    let input = stream::iter([request]);
    let answers: Vec<_> = Replication::new(input, lane, &mut slot, session).collect().await;
    !answers.is_empty()
}

#[tokio::test(start_paused = true)]
async fn a_large_append_may_take_longer_than_a_small_one() {
    let large = || {
        let item = LogPayload(vec![7; 1 << 20].into());
        let payload = openraft::EntryPayload::Normal(EntryData::new(item));
        let entries = vec![Entry { log_id: entry_id(7, 8), payload }];
        AppendRequest { entries, ..sample_append() }
    };
    let limit = fast().append_limit();
    assert!(is_waited_for(sample_append(), limit / 2).await);
    assert!(!is_waited_for(sample_append(), limit * 2).await);
    assert!(is_waited_for(large(), limit * 10).await);
    assert!(!is_waited_for(large(), limit * 100).await);
}
