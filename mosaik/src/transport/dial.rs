//! Dialling: one attempt per peer at a time, shared by all callers.

use ::iroh::EndpointAddr;
use tokio::{
    sync::{broadcast, watch},
    time::{Instant, timeout},
};

use super::{
    LinkEvent, Transport, close::CloseReason, connection::LaneKind, error::DialError,
    hello::HelloRole, link::Link, session::greet,
};
use crate::id::PeerId;

/// Receives the outcome of a dial in progress.
pub(super) type PendingDial = watch::Receiver<Option<Result<Link, DialError>>>;

async fn outcome_of(mut dialling: PendingDial) -> Result<Link, DialError> {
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
        // That dial may have gone to other addresses than ours.
        Err(DialError::TimedOut | DialError::NoAddress | DialError::Failed(_)) if !ours => {
            outcome_of(join_or_start(transport, &to).0).await
        }
        outcome => outcome,
    };
    // Even if the dial failed, the peer may have dialled us meanwhile.
    outcome.or_else(|error| transport.link(&to.id).ok_or(error))
}

/// Joins the dial in progress to this peer, or starts one. The flag is true for a new dial.
fn join_or_start(transport: &Transport, to: &EndpointAddr) -> (PendingDial, bool) {
    let mut dials = transport.0.dials.lock();
    if let Some(dialling) = dials.get(&to.id) {
        return (dialling.clone(), false);
    }
    let to = to.clone();
    let (outcome, dialling) = watch::channel(None);
    dials.insert(to.id, dialling.clone());
    let transport = transport.clone();
    transport.0.tasks.for_peer(&to.id).spawn("transport.dial", async move {
        let peer = to.id;
        let result = dial(&transport, to).await;
        transport.0.dials.lock().remove(&peer);
        outcome.send_replace(Some(result));
    });
    (dialling, true)
}

async fn dial(transport: &Transport, mut to: EndpointAddr) -> Result<Link, DialError> {
    let limit = transport.0.config.dial_timeout;
    let peer = to.id;
    // Subscribed before the dial, so that a link that goes up meanwhile is not missed.
    let mut events = transport.0.events.subscribe();
    let attempt = async {
        if let Some(lookup) = transport.0.lookup.get()
            && let Some(known) = lookup(peer).await
        {
            to.addrs.extend(known.addrs);
        }
        // Wait at most half the timeout, so that queued dials do not all start just as their
        // time runs out. The semaphore is never closed.
        let permit = timeout(limit / 2, transport.0.dial_permits.acquire()).await;
        let Ok(_permit) = permit else { return Err(DialError::TimedOut) };
        dial_once(transport, to).await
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

async fn dial_once(transport: &Transport, to: EndpointAddr) -> Result<Link, DialError> {
    let begun = Instant::now();
    let connection = transport.dial_lane(to.clone(), LaneKind::Control).await?;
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
