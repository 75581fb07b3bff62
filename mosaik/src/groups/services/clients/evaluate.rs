//! A member's side of its clients' encoded reads.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use super::{
    protocol::{ClientResponse, ReadBatch, ReadResult, ReadTypes},
    query_times::{QueryThread, QueryTimes, choose_thread, run_blocking},
};
use crate::{
    groups::{
        MemberState, StateMachine,
        commands::reads::{ReadBarrier, catch_up},
        member::typed::TypedMember,
    },
    schema::{self, evolution::Fidelity, sealed},
    system::tasks::guarded,
};

/// The size of the results, and the time, beyond which a shared response is cut short. The client sends the other
/// reads again one by one, so that they run in parallel.
const RESULT_BYTES: usize = 1024 * 1024;
const EVALUATION_TIME: Duration = Duration::from_millis(10);

type Evaluate = dyn Fn(&Bytes) -> ReadResult + Send + Sync;

/// Runs the queries of clients whose types equal the member's.
#[derive(Default)]
pub(super) struct EncodedQueries(OnceLock<(ReadTypes, Box<Evaluate>)>);

impl EncodedQueries {
    pub(super) fn serve<M: StateMachine>(member: &Arc<TypedMember<M>>) {
        let weak = Arc::downgrade(member);
        let zone = member.core().config().zone;
        let evaluate = move |encoded: &Bytes| {
            let query = sealed::within(zone, || schema::decode(encoded)).ok()?;
            let result = weak.upgrade()?.timed_query(kind_of(encoded), query);
            Some((
                result.state_position(),
                sealed::within(zone, || schema::encode_sent(&*result)).ok()?,
            ))
        };
        member
            .core()
            .service::<Self>()
            .0
            .get_or_init(|| (ReadTypes::of_queries::<M>(), Box::new(evaluate)));
    }
}

/// Returns the first byte of an encoded query, which names the method of a `#[group_state]`.
fn kind_of(query: &Bytes) -> u64 {
    query.first().copied().unwrap_or_default().into()
}

/// Returns the types in which this member takes encoded reads. An unconfirmed member takes none.
pub(super) fn read_types(core: &MemberState) -> Option<ReadTypes> {
    let binding = core.formats().log().filter(|_| core.results().is_confirmed())?.binding;
    match core.collection() {
        _ if binding.is_partial => None,
        Some(_) => Some(ReadTypes::Collection(binding.agreed.id())),
        None => core.service::<EncodedQueries>().0.get().map(|(types, _)| *types),
    }
}

/// Returns `None` while the member's state is not current. `scans` limits the reads that may be slow.
pub(super) async fn evaluate(
    core: &Arc<MemberState>,
    scans: &Arc<Semaphore>,
    ReadBatch { types, floor, reads }: ReadBatch,
) -> Option<ClientResponse> {
    let barrier = match floor.and_then(|it| ReadBarrier::reached(core, it.incarnation, it.index)) {
        Some(barrier) => barrier,
        // The other half of the time is for another member.
        None => {
            timeout(core.config().consensus().query_timeout / 2, catch_up(core)).await.ok()??
        }
    };

    let Some(content) = core.collection() else {
        return evaluate_queries(core, barrier, types, reads).await;
    };
    let is_converted = core.formats().log()?.binding.up.is_some();
    if !is_converted && reads.iter().all(|read| content.is_lookup(read)) {
        return evaluate_now(core, barrier, types, &reads);
    }

    let (member, permit) = (core.clone(), scans.clone().acquire_owned().await.ok()?);
    let scan = move || {
        let _permit = permit;
        evaluate_now(&member, barrier, types, &reads)
    };
    core.tasks().blocking("groups.read", scan).await?
}

async fn evaluate_queries(
    core: &Arc<MemberState>,
    barrier: ReadBarrier,
    types: ReadTypes,
    mut queries: Vec<Bytes>,
) -> Option<ClientResponse> {
    let thread = choose_thread(core, queries.iter().map(kind_of));
    if thread == QueryThread::Task {
        return evaluate_now(core, barrier, types, &queries);
    }

    // The client sends the rest one by one, so that none waits for another.
    let times = core.service::<QueryTimes>();
    if queries.len() > 1
        && let Some(slow) = queries.iter().position(|query| times.was_slow(kind_of(query)))
    {
        queries.truncate(slow);
    }
    let member = core.clone();
    let limit = core.config().consensus().query_timeout;
    run_blocking(core, thread, limit, move || evaluate_now(&member, barrier, types, &queries))
        .await?
}

fn evaluate_now(
    core: &MemberState,
    barrier: ReadBarrier,
    types: ReadTypes,
    reads: &[Bytes],
) -> Option<ClientResponse> {
    if read_types(core) != Some(types) {
        return Some(ClientResponse::Stale);
    }
    let (incarnation, binding) = (core.node()?.incarnation(), core.formats().log()?.binding);
    let evaluate = |read: &Bytes| {
        let Some(content) = core.collection() else {
            let (_, evaluate) = core.service::<EncodedQueries>().0.get()?;
            return evaluate(read);
        };
        let up = binding.up.as_ref().map(|up| up.commands([read], Fidelity::Lossless));
        let own = up.map_or(Some(read.clone()), |own| own.ok()?.pop())?;
        let (index, reply) = content.evaluate(core, &own)?;
        let Some(down) = &binding.down else { return Some((index, reply)) };
        Some((index, Bytes::copy_from_slice(down.reply(&[read], &reply).ok()?.as_bytes())))
    };
    let (started, mut bytes, mut results) = (Instant::now(), 0, Vec::new());
    for read in reads {
        let result = guarded(|| evaluate(read)).unwrap_or_else(|panic| {
            let group = core.config().id.fmt_short();
            tracing::warn!(%group, panic, "a client's read has panicked");
            None
        });
        bytes += result.as_ref().map_or(0, |(_, reply)| reply.len());
        // The other reads would wait for the transfer of a large result.
        if bytes > RESULT_BYTES && reads.len() > 1 {
            break;
        }
        results.push(result);
        if started.elapsed() >= EVALUATION_TIME {
            break;
        }
    }
    // The member may have switched, become unconfirmed or replaced its state meanwhile.
    let oldest = results.iter().flatten().map(|(index, _)| *index).min();
    let is_valid =
        read_types(core) == Some(types) && oldest.is_none_or(|it| barrier.covers(core, it));
    is_valid.then_some(ClientResponse::Reads(incarnation, results))
}
