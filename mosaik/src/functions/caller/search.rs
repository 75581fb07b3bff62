//! One call: who is asked, in which order, and what follows if that fails.

use std::{error::Error as StdError, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::candidates::{Candidate, choose};
use crate::{
    functions::{
        Functions,
        access::HandlerAccess,
        contract::Validators,
        error::Failure,
        meter::CallerMeter,
        protocol::{Head, MAX_BYTES, prefix},
        trace::TraceContext,
    },
    id::{FunctionId, PeerId},
    schema::Fingerprint,
    sealed::ZoneLabel,
    transport::{CloseReason, DialError, Exchange, LEAST_UNUSED, RequestError, StreamKind},
};

/// The first pause before those are asked again that have all refused, or could not be reached. Each is twice
/// as long as the one before.
const PAUSE: Duration = Duration::from_millis(50);
/// The longest such pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// If there are others, one that has no connection yet is given up after so long; it is dialled on meanwhile.
const PATIENCE: Duration = Duration::from_secs(1);
/// A century is no limit.
const LONGEST_CALL: Duration = Duration::from_secs(100 * 365 * 86_400);

/// What all handles of a caller share.
pub(super) struct Core {
    pub(super) id: FunctionId,
    /// What request, response and error look like on the wire.
    pub(super) types: Fingerprint,
    pub(super) functions: Functions,
    pub(super) candidates: watch::Receiver<Vec<Candidate>>,
    pub(super) call_timeout: Duration,
    pub(super) is_idempotent: bool,
    pub(super) validators: Validators,
    /// The trust zone in which the function is.
    pub(super) zone: Option<&'static ZoneLabel>,
    pub(super) meter: Arc<CallerMeter>,
}

/// What has become of a call so far.
#[derive(Default)]
struct Search {
    /// Who was asked since there was last a reason to ask everybody.
    asked: Vec<PeerId>,
    /// So many of them have the function with other types.
    mismatched: usize,
    /// Why the last of them was not called.
    missed: Option<Missed>,
    /// One of them may have been called, and its response is lost.
    lost: Option<RequestError>,
    /// Somebody is being asked.
    is_asking: bool,
}

/// What has come of asking one peer in vain.
enum Vain {
    /// It was not called: another one can be asked.
    Passed(Missed),
    /// It may have been called.
    Lost(RequestError),
}

/// Why a peer was not called.
enum Missed {
    Refused(CloseReason),
    Unreachable(Box<dyn StdError + Send + Sync>),
}

impl From<Missed> for Failure {
    fn from(missed: Missed) -> Self {
        match missed {
            Missed::Refused(reason) => Self::Rejected(reason),
            Missed::Unreachable(error) => Self::Transport(error),
        }
    }
}

impl Core {
    /// The first message of whoever responds, and the exchange with it.
    pub(super) async fn call(
        &self,
        request: Bytes,
        time: Duration,
    ) -> Result<(Exchange, Bytes, HandlerAccess), Failure> {
        let deadline = Instant::now() + time.min(LONGEST_CALL);
        let mut search = Search::default();
        let outcome = match timeout_at(deadline, self.find(&mut search, &request, deadline)).await {
            Ok(outcome) => outcome,
            Err(_) if search.is_asking => Err(Failure::Timeout),
            Err(_) => Err(search.missed.map_or(Failure::Unavailable, Failure::from)),
        };
        let outcome = match (outcome, search.lost) {
            // That nobody was called is not known any more.
            (Err(Failure::Unavailable | Failure::Rejected(_)), Some(lost)) => Err(lost.into()),
            (outcome, _) => outcome,
        };
        if outcome.is_ok() {
            self.meter.answered();
        }
        outcome
    }

    async fn find(
        &self,
        search: &mut Search,
        request: &Bytes,
        deadline: Instant,
    ) -> Result<(Exchange, Bytes, HandlerAccess), Failure> {
        let mut candidates = self.candidates.clone();
        let mut pause = PAUSE;
        loop {
            let (next, is_last) = {
                let known = candidates.borrow_and_update();
                let fresh = known.iter().filter(|it| !search.asked.contains(it.entry.id()));
                let is_last = fresh.clone().count() <= 1;
                (choose(fresh, &self.functions.0.random).cloned(), is_last)
            };
            let Some(candidate) = next else {
                if search.mismatched > 0 && search.mismatched == search.asked.len() {
                    // That stays so until somebody runs another program.
                    return Err(Failure::Rejected(CloseReason::SchemaMismatch));
                }
                let is_anybody_there = !search.asked.is_empty();
                tokio::select! {
                    changed = candidates.changed() => if changed.is_err() {
                        return Err(Failure::Unavailable);
                    },
                    () = sleep(pause), if is_anybody_there => {}
                }
                pause = (pause * 2).min(LONGEST_PAUSE);
                search.asked.clear();
                search.mismatched = 0;
                continue;
            };
            search.is_asking = true;
            let mut access = HandlerAccess::watch(
                *candidate.entry.id(),
                &self.validators,
                &self.functions.0.discovery,
            );
            let outcome = tokio::select! {
                biased;
                error = access.ended() => Err(Vain::Lost(error)),
                outcome = self.ask(&candidate, request, deadline, is_last) => outcome,
            };
            let vain = match outcome {
                Ok((exchange, response)) => {
                    candidate.trust();
                    return Ok((exchange, response, access));
                }
                Err(vain) => vain,
            };
            if matches!(
                vain,
                Vain::Passed(Missed::Unreachable(_)) | Vain::Lost(RequestError::Lost(_))
            ) {
                candidate.avoid();
            }
            search.is_asking = false;
            search.asked.push(*candidate.entry.id());
            match vain {
                Vain::Passed(why) => {
                    let is_mismatch = matches!(why, Missed::Refused(CloseReason::SchemaMismatch));
                    search.mismatched += usize::from(is_mismatch);
                    search.missed = Some(why);
                }
                // Its handler has ended, or its node.
                Vain::Lost(
                    error @ (RequestError::Lost(_) | RequestError::Refused(CloseReason::Cancelled)),
                ) if self.is_idempotent => search.lost = Some(error),
                Vain::Lost(error) => return Err(error.into()),
            }
        }
    }

    async fn ask(
        &self,
        candidate: &Candidate,
        request: &Bytes,
        deadline: Instant,
        is_last: bool,
    ) -> Result<(Exchange, Bytes), Vain> {
        let _under_way = candidate.begin();
        self.meter.attempt();
        let (inner, peer) = (&self.functions.0, &candidate.entry);
        let mut link = match inner.transport.link(peer.id()) {
            Some(link) => link,
            // Boxed, as what follows: both are rare, and larger than all the rest.
            None => {
                let patience = if is_last { LONGEST_CALL } else { PATIENCE };
                let connecting = inner.transport.connect(peer.address().clone());
                match Box::pin(timeout(patience, connecting))
                    .await
                    .unwrap_or(Err(DialError::TimedOut))
                {
                    Ok(link) => link,
                    Err(error) => return Err(Vain::Passed(Missed::Unreachable(error.into()))),
                }
            }
        };
        let mut is_first = true;
        loop {
            let sent = Instant::now();
            let head = self.head(request, deadline.saturating_duration_since(sent)).to_bytes();
            let exchange = async {
                let sending = link.send_request(StreamKind::Call, Some(&head), request.clone());
                let mut exchange = sending.await?;
                let response = exchange.receive(MAX_BYTES + 1).await?;
                Ok((exchange, response.ok_or(RequestError::NoResponse)?))
            };
            return Err(match exchange.await {
                Ok(answered) => return Ok(answered),
                // It has not heard of this node yet: they compare catalogs, once.
                Err(RequestError::Refused(CloseReason::UnknownPeer)) if is_first => {
                    is_first = false;
                    let _ = Box::pin(inner.discovery.sync_with(peer.address().clone())).await;
                    continue;
                }
                // The peer closed the unused connection before the request was there: had it been answered, that
                // would have come later.
                Err(RequestError::Lost(CloseReason::Idle))
                    if is_first && sent.elapsed() < LEAST_UNUSED =>
                {
                    is_first = false;
                    link = match Box::pin(inner.transport.connect(peer.address().clone())).await {
                        Ok(link) => link,
                        Err(error) => return Err(Vain::Passed(Missed::Unreachable(error.into()))),
                    };
                    continue;
                }
                Err(RequestError::Open(error)) => Vain::Passed(Missed::Unreachable(error.into())),
                Err(RequestError::Refused(reason)) if is_refusal(reason) => {
                    Vain::Passed(Missed::Refused(reason))
                }
                Err(error) => Vain::Lost(error),
            });
        }
    }

    fn head(&self, request: &Bytes, left: Duration) -> Head {
        Head {
            function: prefix(&self.id),
            types: prefix(&self.types),
            wait_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX).saturating_add(1),
            length: request.len() as u64,
            trace: TraceContext::current(),
        }
    }
}

/// Whether the function was certainly not called.
fn is_refusal(reason: CloseReason) -> bool {
    matches!(
        reason,
        CloseReason::UnknownPeer
            | CloseReason::FunctionNotFound
            | CloseReason::CallNotAllowed
            | CloseReason::TicketsPending
            | CloseReason::SchemaMismatch
            | CloseReason::HandlerBusy
            | CloseReason::NoCapacity
            | CloseReason::ProtocolViolation
    )
}
