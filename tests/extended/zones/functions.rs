//! Functions in a zone.

use mosaik::{
    functions::CallError,
    futures::{Stream, StreamExt, stream},
};

use super::*;

#[mosaik::function("zones.check", zone = "billing", timeout = "10s")]
async fn check(card: Secret, passes: bool) -> Result<Secret, Secret> {
    if passes { Ok(card) } else { Err(card) }
}

#[mosaik::function("zones.repeat", zone = "billing")]
async fn repeat(card: Secret) -> impl Stream<Item = Secret> + use<> {
    stream::repeat(card).take(2)
}

#[mosaik::function("zones.leak")]
async fn leak() -> Secret {
    secret("card")
}

#[mosaik::network_test(sim)]
async fn requests_responses_errors_and_items_stay_sealed(members: [Network; 2]) {
    attest(&members, &[]).await;
    let _handlers = (check::serve(&members[0]).unwrap(), repeat::serve(&members[0]).unwrap());
    let (check, card) = (check::caller(&members[1]), secret("card"));
    assert_eq!(check.call((card.clone(), true)).await.unwrap(), card);
    std::assert_matches!(check.call((card.clone(), false)).await, Err(CallError::Application(it)) if it == card);
    std::assert_matches!(check.call((foreign_secret(), true)).await, Err(CallError::Encode(_)));
    let items = repeat::caller(&members[1]).stream(card.clone()).await.unwrap();
    assert_eq!(items.map(Result::unwrap).collect::<Vec<_>>().await, [card.clone(), card]);
}

#[mosaik::network_test(sim)]
async fn outsider_neither_calls_nor_serves(members: [Network; 1], outsider: Network) {
    attest(&members, &[&outsider]).await;
    let call = async |node: &Network| check::caller(node).call((secret("card"), true)).await;
    let handler = check::serve(&members[0]).unwrap();
    std::assert_matches!(call(&outsider).await, Err(CallError::Rejected(_)));
    drop(handler);
    let _handler = check::serve(&outsider).unwrap();
    assert!(call(&members[0]).await.is_err());
    Domain::default().host(&outsider).install_own_ticket().await.unwrap();
    assert!(call(&members[0]).await.is_ok());
}

#[mosaik::network_test(sim)]
async fn function_outside_the_zone_cannot_return_a_sealed_value(here: Network, there: Network) {
    let log = mosaik_tests::node_log::NodeLog::listen();
    let _handler = leak::serve(&here).unwrap();
    assert!(leak::caller(&there).call(()).await.is_err());
    assert_eq!(log.count("is sealed"), 1);
}

#[mosaik::function("zones.ticks", zone = "billing")]
async fn ticks() -> impl Stream<Item = ()> + use<> {
    stream::repeat(secs(1)).then(sleep)
}

#[mosaik::function("zones.slow", zone = "billing", timeout = "60s")]
async fn slow() {
    sleep(secs(30)).await;
}

#[mosaik::network_test(sim)]
async fn running_calls_end_when_the_ticket_of_their_handler_expires(members: [Network; 2]) {
    attest(&members, &[]).await;
    expire_after(&members[0], 10).await;
    let _handlers = (ticks::serve(&members[0]).unwrap(), slow::serve(&members[0]).unwrap());
    let (ticks, slow) =
        (ticks::caller(&members[1]).stream(()).await.unwrap(), slow::caller(&members[1]));
    let (items, response) = tokio::join!(ticks.take(30).collect::<Vec<_>>(), slow.call(()));
    assert!((9..=11).contains(&items.len()) && items.last().unwrap().is_err(), "{items:?}");
    assert!(response.is_err());
}
