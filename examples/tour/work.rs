//! What the nodes of the tour do for each other: a function that all of them serve, and one for those who have a
//! ticket.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context;
use mosaik::{
    Network, PeerId,
    functions::{CallError, Handler, Preference},
    tickets::{ChronoDuration, Hs256, Jwt, JwtTicketBuilder},
};
use tokio::sync::mpsc;

use crate::report::{Order, Report};

/// How many squares a node has worked out by others.
pub const CALLS: u64 = 1_000;
/// How long a node asks for what it may not have.
const INSISTS: Duration = Duration::from_secs(1);

/// A number's square, and who has worked it out.
///
/// Without `Spread`, calls go to the nearest handler: on a busy machine, either may seem nearer.
#[mosaik::function("tour.square", prefer = Preference::Spread)]
pub async fn square(number: u64) -> (PeerId, u64);

/// What is in the safe. Who has no ticket does not get to know.
#[mosaik::function("tour.safe", require_ticket = Jwt::with_key(key()))]
async fn open_safe() -> String;

/// With this tickets are signed and judged. A program reads it from a file.
const fn key() -> Hs256 {
    Hs256::new([7; 32])
}

/// Does as the parent orders.
pub async fn run(network: &Network, mut orders: mpsc::Receiver<Order>) -> anyhow::Result<()> {
    let me = network.local().id();
    let (mut square, mut safe) = (None, None);
    loop {
        match orders.recv().await.context("nobody gives orders")? {
            Order::Serve => {
                // Served until the handle is dropped.
                square = Some(serve(network, me)?);
                Report::Serves.say();
            }
            Order::Call => Report::Called(call(network).await?).say(),
            Order::Guard => {
                let serve = |(), _| std::future::ready(Ok("a map of the island".to_owned()));
                safe = Some(open_safe::serve_with(network, serve)?);
                Report::Serves.say();
            }
            Order::Knock => Report::Knocked(knock(network).await?).say(),
            Order::Admit => {
                let office = JwtTicketBuilder::new(key()).expires_in(ChronoDuration::minutes(5));
                network.discovery().replace_ticket(office.build(&me))?;
            }
            Order::Dismiss => network.discovery().remove_tickets_of(Jwt::CLASS),
            _ => drop((square.take(), safe.take())),
        }
    }
}

fn serve(network: &Network, me: PeerId) -> anyhow::Result<Handler<u64, (PeerId, u64)>> {
    let serve = move |number: u64, _| std::future::ready(Ok((me, number * number)));
    Ok(square::serve_with(network, serve)?)
}

/// Has all squares worked out, and counts who did how many.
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

/// Asks until the safe responds. Returns true if it opens.
async fn knock(network: &Network) -> anyhow::Result<bool> {
    let safe = open_safe::caller(network);
    loop {
        match safe.call_with_timeout((), INSISTS).await {
            Ok(_) => return Ok(true),
            Err(CallError::Rejected(_)) => return Ok(false),
            Err(CallError::Timeout | CallError::Unavailable) => {}
            Err(error) => return Err(error).context("the safe cannot be asked"),
        }
    }
}
