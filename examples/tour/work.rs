//! The tour's functions: one that every node serves, and one that requires a ticket.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context;
use mosaik::jiff::SignedDuration;
use mosaik::{
    Network, PeerId,
    functions::{CallError, Handler, Preference},
    tickets::{Hs256, Jwt, JwtTicketBuilder},
};
use tokio::sync::mpsc;

use crate::report::{Order, Report};

/// The number of calls to `square`.
pub const CALLS: u64 = 1_000;
/// The timeout of one call to the safe.
const SAFE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the id of the handler and the square of a number.
///
/// Without `Spread`, calls go to the nearest handler: on a busy machine, either may seem nearer.
#[mosaik::function("tour.square", prefer = Preference::Spread)]
pub async fn square(number: u64) -> (PeerId, u64);

/// Returns the safe's contents. Calling it requires a ticket.
#[mosaik::function("tour.safe", caller(require_ticket = Jwt::with_key(key())))]
async fn open_safe() -> String;

/// The key that signs and validates tickets. A real program would load it from a file.
const fn key() -> Hs256 {
    Hs256::new([7; 32])
}

/// Serves and calls the functions as ordered.
pub async fn run(network: &Network, mut orders: mpsc::Receiver<Order>) -> anyhow::Result<()> {
    let me = network.local().id();
    let (mut square, mut safe) = (None, None);
    loop {
        match orders.recv().await.context("the order channel closed")? {
            Order::Serve => {
                // The function is served until the handle is dropped.
                square = Some(serve(network, me)?);
                Report::Serves.send();
            }
            Order::Call => Report::Called(call(network).await?).send(),
            Order::ServeSafe => {
                let serve = |(), _| std::future::ready(Ok("a map of the island".to_owned()));
                safe = Some(open_safe::serve_with(network, serve)?);
                Report::Serves.send();
            }
            Order::CallSafe => Report::CalledSafe(call_safe(network).await?).send(),
            Order::AddTicket => {
                let office = JwtTicketBuilder::new(key()).expires_in(SignedDuration::from_mins(5));
                network.discovery().replace_ticket(office.build(&me))?;
            }
            Order::RemoveTicket => network.discovery().remove_tickets_of(Jwt::CLASS),
            _ => drop((square.take(), safe.take())),
        }
    }
}

fn serve(network: &Network, me: PeerId) -> anyhow::Result<Handler<u64, (PeerId, u64)>> {
    let serve = move |number: u64, _| std::future::ready(Ok((me, number * number)));
    Ok(square::serve_with(network, serve)?)
}

/// Makes [`CALLS`] calls, and returns how many each handler served.
async fn call(network: &Network) -> anyhow::Result<BTreeMap<PeerId, u64>> {
    let square = square::caller(network);
    square.when().available().minimum_of(2).await;

    let mut served = BTreeMap::new();
    for number in 0..CALLS {
        let (by, squared) = square.call(number).await?;
        anyhow::ensure!(squared == number * number, "{number} squared is not {squared}");
        *served.entry(by).or_default() += 1;
    }
    Ok(served)
}

/// Calls the safe until it responds. Returns true if it opens.
async fn call_safe(network: &Network) -> anyhow::Result<bool> {
    let safe = open_safe::caller(network);
    loop {
        match safe.call_with_timeout((), SAFE_TIMEOUT).await {
            Ok(_) => return Ok(true),
            Err(CallError::Rejected(_)) => return Ok(false),
            Err(CallError::Timeout | CallError::Unavailable) => {}
            Err(error) => return Err(error).context("failed to call the safe"),
        }
    }
}
