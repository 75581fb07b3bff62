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
        Access, Index, MemberState, StateMachine,
        commands::{
            reads::{ReadBarrier, catch_up},
            request_error::GroupRequestError,
        },
        member::typed::TypedMember,
        replica::format::FormatBinding,
    },
    schema::{
        self, DecodeError, EncodeError,
        evolution::{ConvertError, Fidelity},
        sealed,
    },
    system::panics::{confidentially, guarded},
    util::fmt::shown,
};

/// The size of the results, and the time, beyond which a shared response is cut short. The client sends the other
/// reads again one by one, so that they run in parallel.
const RESULT_BYTES: usize = 1024 * 1024;
const EVALUATION_TIME: Duration = Duration::from_millis(10);
/// The most reads of a collection that a member evaluates at once, since each may copy all of it.
const MAX_EVALUATED: usize = 4;

/// The reason why a member responds to no read of a batch.
#[derive(Debug, thiserror::Error)]
enum BatchError {
    #[error("the member has not caught up with its leader in time")]
    Behind,
    #[error("the member has no log")]
    NoLog,
    #[error("the queries could not begin in time")]
    Busy,
    #[error("the member has switched, become unconfirmed or replaced its state meanwhile")]
    StateChanged,
    #[error("the member has stopped")]
    Stopped,
}

/// The reason why one read has no result.
#[derive(Debug, thiserror::Error)]
enum EvaluateError {
    #[error("the query cannot be decoded: {0}")]
    Decode(#[from] DecodeError),
    #[error("the result cannot be encoded: {0}")]
    Encode(#[from] EncodeError),
    #[error("the read or its result cannot be converted: {0}")]
    Convert(#[from] ConvertError),
    #[error("the collection refuses the read")]
    Refused,
    #[error("the member serves no queries")]
    NotServed,
}

type Evaluate = dyn Fn(&Bytes) -> Result<(Index, Bytes), EvaluateError> + Send + Sync;

struct QueryEvaluator {
    types: ReadTypes,
    evaluate: Box<Evaluate>,
}

/// Evaluates the reads of one member's clients.
pub(super) struct ReadEvaluator {
    /// Limits the reads of a collection that may be slow.
    scans: Arc<Semaphore>,
    /// Runs the queries of clients whose types equal the member's. Unset for a collection.
    queries: OnceLock<QueryEvaluator>,
}

impl ReadEvaluator {
    pub(super) fn new() -> Self {
        Self { scans: Arc::new(Semaphore::new(MAX_EVALUATED)), queries: OnceLock::new() }
    }

    pub(super) fn serve_queries<M: StateMachine>(&self, member: &Arc<TypedMember<M>>) {
        let weak = Arc::downgrade(member);
        let zone = member.core().config().zone;
        let evaluate: Box<Evaluate> = Box::new(move |encoded: &Bytes| {
            let query: M::Query = sealed::within(zone, || schema::decode(encoded))?;
            let member = weak.upgrade().ok_or(EvaluateError::NotServed)?;
            let result = member.timed_query(kind_of(encoded), query);
            let reply = sealed::within(zone, || schema::encode_sent(&*result))?;
            Ok((result.at_position, reply))
        });

        self.queries
            .get_or_init(|| QueryEvaluator { types: ReadTypes::of_queries::<M>(), evaluate });
    }

    /// Returns the types in which this member takes encoded reads. An unconfirmed member takes none.
    pub(super) fn read_types(&self, core: &MemberState) -> Option<ReadTypes> {
        let binding = core.formats().log()?.binding;
        if !core.serves(Access::OwnState) || binding.is_partial {
            return None;
        }

        match core.collection() {
            Some(_) => Some(ReadTypes::Collection(binding.agreed_id)),
            None => self.queries.get().map(|queries| queries.types),
        }
    }

    /// Fails while the member's state is not current.
    pub(super) async fn evaluate(
        self: &Arc<Self>,
        core: &Arc<MemberState>,
        batch: ReadBatch,
    ) -> Result<ClientResponse, GroupRequestError> {
        self.evaluate_batch(core, batch).await.map_err(|error| {
            tracing::debug!(group = %core.config().id.fmt_short(), %error, "a client's reads are not served");
            GroupRequestError::NOT_CURRENT
        })
    }

    async fn evaluate_batch(
        self: &Arc<Self>,
        core: &Arc<MemberState>,
        ReadBatch { types, floor, reads }: ReadBatch,
    ) -> Result<ClientResponse, BatchError> {
        let reached =
            floor.and_then(|floor| ReadBarrier::reached(core, floor.incarnation, floor.index));
        let barrier = match reached {
            Some(barrier) => barrier,
            None => catch_up_in_time(core).await?,
        };

        let Some(content) = core.collection() else {
            return self.evaluate_queries(core, barrier, types, reads).await;
        };
        let is_converted = core.formats().log().ok_or(BatchError::NoLog)?.binding.up.is_some();
        if !is_converted && reads.iter().all(|read| content.is_lookup(read)) {
            return self.evaluate_now(core, barrier, types, &reads);
        }

        let evaluator = self.clone();
        let member = core.clone();
        let permit = self.scans.clone().acquire_owned().await.or(Err(BatchError::Stopped))?;
        let scan = move || {
            let _permit = permit;
            evaluator.evaluate_now(&member, barrier, types, &reads)
        };
        core.tasks().blocking("groups.read", scan).await.ok_or(BatchError::Stopped)?
    }

    async fn evaluate_queries(
        self: &Arc<Self>,
        core: &Arc<MemberState>,
        barrier: ReadBarrier,
        types: ReadTypes,
        mut queries: Vec<Bytes>,
    ) -> Result<ClientResponse, BatchError> {
        let thread = choose_thread(core, queries.iter().map(kind_of));
        if thread == QueryThread::Task {
            return self.evaluate_now(core, barrier, types, &queries);
        }

        // The client sends the rest one by one, so that none waits for another.
        let times = core.service::<QueryTimes>();
        if queries.len() > 1
            && let Some(slow) = queries.iter().position(|query| times.was_slow(kind_of(query)))
        {
            queries.truncate(slow);
        }

        let evaluator = self.clone();
        let member = core.clone();
        let limit = core.config().consensus().query_timeout;
        let run = move || evaluator.evaluate_now(&member, barrier, types, &queries);
        run_blocking(core, thread, limit, run).await.ok_or(BatchError::Busy)?
    }

    fn evaluate_now(
        &self,
        core: &MemberState,
        barrier: ReadBarrier,
        types: ReadTypes,
        reads: &[Bytes],
    ) -> Result<ClientResponse, BatchError> {
        if self.read_types(core) != Some(types) {
            return Ok(ClientResponse::Stale);
        }
        let incarnation = core.node().ok_or(BatchError::NoLog)?.incarnation();
        let binding = core.formats().log().ok_or(BatchError::NoLog)?.binding;

        let started = Instant::now();
        let mut bytes = 0;
        let mut results = Vec::new();
        for read in reads {
            let result = self.result_of(core, &binding, read);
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
        let is_valid = self.read_types(core) == Some(types)
            && oldest.is_none_or(|index| barrier.covers(core, index));
        if !is_valid {
            return Err(BatchError::StateChanged);
        }
        Ok(ClientResponse::Reads(incarnation, results))
    }

    /// Returns the result of a read as it is sent, and logs the cause if there is none.
    fn result_of(&self, core: &MemberState, binding: &FormatBinding, read: &Bytes) -> ReadResult {
        let evaluate = || self.evaluate_read(core, binding, read);
        match guarded(|| confidentially(core.config().zone.is_some(), evaluate)) {
            Ok(Ok(result)) => Some(result),
            Ok(Err(error)) => {
                let group = core.config().id.fmt_short();
                tracing::debug!(%group, error = %shown(error.to_string()), "a client's read has failed");
                None
            }
            Err(panic) => {
                let group = core.config().id.fmt_short();
                tracing::warn!(%group, panic, "a client's read has panicked");
                None
            }
        }
    }

    /// Returns the index of the state, and the result in the agreed format. It runs the user's code.
    fn evaluate_read(
        &self,
        core: &MemberState,
        binding: &FormatBinding,
        read: &Bytes,
    ) -> Result<(Index, Bytes), EvaluateError> {
        let Some(content) = core.collection() else {
            let queries = self.queries.get().ok_or(EvaluateError::NotServed)?;
            return (queries.evaluate)(read);
        };

        let own = match &binding.up {
            Some(up) => {
                up.commands([read], Fidelity::Lossless)?.pop().ok_or(EvaluateError::Refused)?
            }
            None => read.clone(),
        };
        let (index, reply) = content.evaluate(core, &own).ok_or(EvaluateError::Refused)?;

        let agreed = match &binding.down {
            Some(down) => Bytes::copy_from_slice(down.reply(&[read], &reply)?.as_bytes()),
            None => reply,
        };
        Ok((index, agreed))
    }
}

/// Returns the first byte of an encoded query, which names the method of a `#[group_state]`.
fn kind_of(query: &Bytes) -> u64 {
    query.first().copied().unwrap_or_default().into()
}

async fn catch_up_in_time(core: &Arc<MemberState>) -> Result<ReadBarrier, BatchError> {
    // The other half of the time is for another member.
    let limit = core.config().consensus().query_timeout / 2;
    match timeout(limit, catch_up(core)).await {
        Ok(Some(barrier)) => Ok(barrier),
        Ok(None) => Err(BatchError::Stopped),
        Err(_) => Err(BatchError::Behind),
    }
}
