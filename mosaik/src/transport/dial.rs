//! Dialling: one attempt per peer at a time, shared by all callers.

use std::{sync::Arc, time::Duration};

use ::iroh::EndpointAddr;
use tokio::{
    sync::{broadcast, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    LinkEvent, Transport, close::CloseReason, connection::LaneKind, error::DialError,
    hello::HelloRole, link::Link, session::greet,
};
use crate::{id::PeerId, util::sync::Mutex};

/// The interval at which an unanswered dial looks for further addresses of its peer.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// A dial in progress.
#[derive(Debug)]
pub(super) struct PendingDial {
    /// The peer, with the addresses of all callers.
    target: Arc<Mutex<EndpointAddr>>,
    outcome: DialOutcome,
}

type DialOutcome = watch::Receiver<Option<Result<Link, DialError>>>;

async fn outcome_of(mut dialling: DialOutcome) -> Result<Link, DialError> {
    match dialling.wait_for(Option::is_some).await {
        Ok(outcome) => outcome.clone().unwrap_or(Err(DialError::ShuttingDown)),
        // The dialling task ended without an outcome.
        Err(_) => Err(DialError::ShuttingDown),
    }
}

/// Dials the peer, or waits for the dial that is in progress.
pub(super) async fn dialled(transport: &Transport, to: EndpointAddr) -> Result<Link, DialError> {
    let (dialling, ours) = join_or_start(transport, &to);
    let outcome = match outcome_of(dialling).await {
        // That dial may have ended before it tried our addresses.
        Err(DialError::TimedOut | DialError::NoAddress | DialError::Failed(_)) if !ours => {
            let (dialling, _) = join_or_start(transport, &to);
            outcome_of(dialling).await
        }
        outcome => outcome,
    };
    // Even if the dial failed, the peer may have dialled us meanwhile.
    outcome.or_else(|error| transport.link(&to.id).ok_or(error))
}

/// Joins the dial in progress to this peer, or starts one. The flag is true for a new dial.
fn join_or_start(transport: &Transport, to: &EndpointAddr) -> (DialOutcome, bool) {
    let peer = to.id;
    let mut dials = transport.0.dials.lock();
    if let Some(pending) = dials.get(&peer) {
        pending.target.lock().addrs.extend(to.addrs.iter().cloned());
        return (pending.outcome.clone(), false);
    }

    let target = Arc::new(Mutex::new(to.clone()));
    let (outcome, dialling) = watch::channel(None);
    dials.insert(peer, PendingDial { target: target.clone(), outcome: dialling.clone() });

    let transport = transport.clone();
    transport.0.tasks.for_peer(&peer).spawn("transport.dial", async move {
        let result = dial(&transport, &target).await;
        transport.0.dials.lock().remove(&peer);
        outcome.send_replace(Some(result));
    });
    (dialling, true)
}

async fn dial(transport: &Transport, target: &Mutex<EndpointAddr>) -> Result<Link, DialError> {
    let limit = transport.0.config.dial_timeout;
    let peer = target.lock().id;
    // Subscribed before the dial, so that a link that goes up meanwhile is not missed.
    let mut events = transport.0.events.subscribe();

    let attempt = async {
        let to = known_addresses(transport, target).await;
        // Wait at most half the timeout, so that queued dials do not all start just as their
        // time runs out. The semaphore is never closed.
        let permit = timeout(limit / 2, transport.0.dial_permits.acquire()).await;
        let Ok(_permit) = permit else { return Err(DialError::TimedOut) };
        connect_and_greet(transport, to, target).await
    };

    match timeout(limit, attempt).await {
        Ok(Err(DialError::Refused(CloseReason::Duplicate))) => {}
        Ok(outcome) => return outcome,
        Err(_) => return Err(DialError::TimedOut),
    }

    // Another connection to this peer is being admitted, or is up already.
    let other = link_up(transport, &peer, &mut events);
    match timeout(transport.0.config.hello_timeout, other).await {
        Ok(link) => Ok(link),
        Err(_) => Err(DialError::Refused(CloseReason::Duplicate)),
    }
}

/// Waits until a link to the peer is up.
pub(super) async fn link_up(
    transport: &Transport,
    peer: &PeerId,
    events: &mut broadcast::Receiver<LinkEvent>,
) -> Link {
    loop {
        if let Some(link) = transport.link(peer) {
            return link;
        }
        match events.recv().await {
            Ok(LinkEvent::Up(link)) if link.peer() == *peer => return link,
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
            _ => {}
        }
    }
}

/// Returns the callers' addresses of the peer, and those of its newest record.
async fn known_addresses(transport: &Transport, target: &Mutex<EndpointAddr>) -> EndpointAddr {
    let mut to = target.lock().clone();
    if let Some(lookup) = transport.0.lookup.get()
        && let Some(known) = lookup(to.id).await
    {
        to.addrs.extend(known.addrs);
    }
    to
}

/// Waits until the peer has an address that `tried` lacks, as after a restart.
async fn further_addresses(
    transport: &Transport,
    target: &Mutex<EndpointAddr>,
    tried: &EndpointAddr,
) -> EndpointAddr {
    loop {
        sleep(LOOKUP_INTERVAL).await;
        let known = known_addresses(transport, target).await;
        if !known.addrs.is_subset(&tried.addrs) {
            return known;
        }
    }
}

async fn connect_and_greet(
    transport: &Transport,
    mut to: EndpointAddr,
    target: &Mutex<EndpointAddr>,
) -> Result<Link, DialError> {
    let (begun, connection) = loop {
        let begun = Instant::now();
        to = tokio::select! {
            biased;
            connection = transport.dial_lane(to.clone(), LaneKind::Control) => break (begun, connection?),
            further = further_addresses(transport, target, &to) => further,
        };
    };

    match greet(transport, &connection, HelloRole::Dialler, begun, Some(to)).await {
        Ok(session) => {
            let link = session.link().clone();
            transport.0.tasks.for_peer(&link.peer()).spawn("transport.session", session.run());
            Ok(link)
        }
        Err(reason) => {
            connection.close(reason);
            Err(DialError::Refused(reason))
        }
    }
}
