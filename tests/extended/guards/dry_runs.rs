//! `DryRun` on functions and in trust zones.

use mosaik::{
    Network, UniqueId,
    collections::{CollectionConfig, Map},
    functions::{CallError, Caller, Handler},
    tickets::{DryRun, TicketValidator, TrustZone},
};
use mosaik_tests::{eventually, secs};
use tokio::time::timeout;

use super::{customers, issue, staff, within};

#[mosaik::function("guards.stage")]
async fn open() -> u8 {
    0
}

#[mosaik::function("guards.stage", caller(require_ticket = DryRun(staff())))]
async fn dry() -> u8 {
    1
}

#[mosaik::function("guards.stage", caller(require_ticket = staff()))]
async fn required() -> u8 {
    2
}

#[mosaik::function(
    "guards.stage",
    caller(require_ticket = staff()),
    handler(require_ticket = DryRun(staff()))
)]
async fn handlers_dry() -> u8 {
    3
}

#[mosaik::function("guards.stage", require_ticket = staff())]
async fn both_required() -> u8 {
    4
}

fn serve(stage: u8, node: &Network) -> Handler<(), u8> {
    let stages =
        [open::serve, dry::serve, required::serve, handlers_dry::serve, both_required::serve];
    stages[usize::from(stage)](node).unwrap()
}

fn callers(node: &Network) -> [Caller<(), u8>; 5] {
    [
        open::caller(node),
        dry::caller(node),
        required::caller(node),
        handlers_dry::caller(node),
        both_required::caller(node),
    ]
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn neighbouring_stages_of_a_function_reach_each_other(server: Network, user: Network) {
    issue(&staff(), &server);
    issue(&staff(), &user);
    let callers = [callers(&user), callers(&server)];

    for served in [0, 1, 2, 3, 4, 3, 2, 1, 0] {
        let _handler = serve(served, &server);
        for (stage, caller) in callers.iter().flat_map(|of_node| (0_u8..).zip(of_node)) {
            // Both dry runs have the id of the stage between them.
            let is_reached =
                stage.abs_diff(served) <= 1 || matches!((stage, served), (1, 3) | (3, 1));
            let expected = is_reached.then_some(served);
            assert_eq!(caller.call(()).await.ok(), expected, "{stage} calls {served}");
        }
    }
    assert!(server.discovery().me().functions().is_empty());
}

#[mosaik::function("guards.stage", require_ticket = DryRun(staff()))]
async fn both_dry() -> u8 {
    5
}

#[mosaik::network_test(sim)]
async fn dry_run_of_both_sides_reaches_the_open_and_the_required_function(node: Network) {
    issue(&staff(), &node);
    for stage in [0, 4] {
        let handler = serve(stage, &node);
        assert_eq!(both_dry::caller(&node).call(()).await.unwrap(), stage);
        drop(handler);

        let _handler = both_dry::serve(&node).unwrap();
        assert_eq!(callers(&node)[usize::from(stage)].call(()).await.unwrap(), 5);
    }
}

#[mosaik::network_test(sim)]
async fn dry_run_reports_the_caller_that_the_next_stage_refuses(server: Network, user: Network) {
    let handler = serve(1, &server);
    // Nodes of 0.1.3 know a dry run by this id alone.
    assert_eq!(*handler.function_id(), UniqueId::from("guards.stage").derive(staff().signature()));
    assert_eq!(open::caller(&user).call(()).await.unwrap(), 1);
    let report = user.inspector().describe(server.local().id()).await.unwrap();
    assert_eq!(report.dry_runs[0].peer, user.local().id());

    drop(handler);
    let _handler = serve(2, &server);
    std::assert_matches!(dry::caller(&user).call(()).await, Err(CallError::Rejected(_)));
}

#[mosaik::network_test(sim)]
async fn one_node_serves_a_function_with_and_without_a_dry_run(node: Network) {
    let caller = open::caller(&node);
    let dry = serve(1, &node);
    drop(serve(0, &node));
    assert_eq!(caller.call(()).await.unwrap(), 1);

    let _open = serve(0, &node);
    assert_eq!(caller.call(()).await.unwrap(), 0);
    drop(dry);
    assert_eq!(caller.call(()).await.unwrap(), 0);
}

#[mosaik::network_test(sim)]
async fn zone_enforces_all_but_its_dry_runs(server: Network, user: Network) {
    let zone = || TrustZone::new("staff");
    for (zone, admits) in [
        (zone().require(DryRun(staff())), true),
        (zone().require(DryRun(staff())).require(customers()), false),
        (zone().require(customers()).or(DryRun(staff())), false),
    ] {
        let producer = server.streams().producer::<u8>().zone(&zone).build().unwrap();
        let _consumer = user.streams().consumer::<u8>().zone(&zone).build();
        assert_eq!(timeout(secs(20), producer.send(1)).await.is_ok(), admits, "{zone:?}");
    }

    let report = user.inspector().describe(server.local().id()).await.unwrap();
    assert_eq!(report.dry_runs[0].peer, user.local().id());
}

#[mosaik::network_test(sim)]
async fn zone_with_a_dry_run_shares_groups_with_the_enforced_one(dry: Network, strict: Network) {
    issue(&staff(), &dry);
    dry.zones().define(TrustZone::new("staff").require(DryRun(staff())));
    strict.zones().define(TrustZone::new("staff").require(staff()));
    let config = || CollectionConfig::default().zone("staff");

    let writer = Map::<u8, u8>::writer_with_config(&dry, "guards.map", config());
    within(writer.when().online()).await;
    writer.insert(1, 1).await.unwrap();

    let reader = Map::<u8, u8>::reader_with_config(&strict, "guards.map", config());
    eventually(secs(30), "the entry", || reader.get(&1).is_some()).await;
}
