//! Node reports and the network overview.

use std::time::Duration;

use mosaik::{
    Network, StreamId,
    groups::GroupKey,
    inspect::{InspectError, MemberRole, NodeReport, Survey},
    primitives::encoding::{decode, encode},
    testing::LinkQuality,
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::sleep;

use super::{Reading, Total, only_group, overview, reading};

#[mosaik::function("inspect.divide", concurrency = 4)]
async fn divide(one: u32, other: u32) -> Result<u32, String> {
    one.checked_div(other).ok_or_else(|| "by zero".to_owned())
}

#[mosaik::network_test(sim)]
async fn node_describes_intents_schemas_and_options(nodes: [Network; 2]) {
    let producer = nodes[1].streams().producer::<Reading>().with_buffer_size(77).build().unwrap();
    let nameless = StreamId::random();
    let consumer = nodes[1].streams().consumer::<u8>().with_stream_id(nameless).build();
    let (handler, caller) = (divide::serve(&nodes[1]).unwrap(), divide::caller(&nodes[1]));
    let total = Total::join(&nodes[1], GroupKey::random());
    let (inspector, peer) = (nodes[0].inspector(), nodes[1].local().id());

    let report = inspector.describe(peer).await.unwrap();
    let stream = &report.producers[0].declaration;
    assert_eq!(
        (stream.name().as_str(), &*stream.options["buffer_size"]),
        ("inspect.readings", "77")
    );
    let schema = format!("{:#}", stream.schema("datum").unwrap());
    assert_eq!(schema, "Reading\nstruct Reading { sensor: String, celsius: f64 }");
    let consumed = &report.consumers[0].declaration;
    assert_eq!((consumed.id, &consumed.intent), (nameless, &None));
    let function = &report.handlers[0].declaration;
    let types = ["request", "response", "error"].map(|it| function.schema(it).unwrap().to_string());
    assert_eq!(types, ["(u32, u32)", "u32", "String"]);
    assert_eq!(
        (function.name().as_str(), &*function.options["max_concurrent"]),
        ("inspect.divide", "4")
    );
    assert_eq!(report.callers[0].fingerprint, report.handlers[0].fingerprint);
    let group = &report.members[0].declaration;
    assert_eq!((group.name().as_str(), &*group.options["quorum"]), ("inspect.total", "strict 3"));
    assert!(format!("{:#}", group.schema("state").unwrap()).ends_with("struct Total(u64)"));

    let status = inspector.status(peer).await.unwrap();
    assert_eq!(status.producers[0].declaration.schema("datum"), None);
    assert_eq!(status.producers[0].declaration.types[0].fingerprint, stream.types[0].fingerprint);
    let remote = divide::caller(&nodes[0]);
    assert!(remote.call((1, 0)).await.is_err() && remote.call((1, 1)).await.is_ok());
    let errors = overview(&nodes, &mut Survey::default()).await.functions[0].errors[0];
    assert_eq!((errors.peer, errors.returned, errors.failed), (peer, Some(1), 0));
    let own = nodes[1].inspector().describe(peer).await.unwrap();
    assert_eq!(own.producers, report.producers);

    drop((producer, consumer, handler, caller, total));
    sleep(secs(5)).await;
    let report = inspector.describe(peer).await.unwrap();
    assert_eq!(
        (report.streams().count(), report.functions().count(), report.members.len()),
        (0, 0, 0)
    );
}

#[mosaik::network_test(sim)]
async fn overview_has_the_rate_and_the_lag_of_each_flow(nodes: [Network; 4]) {
    let producer = Reading::producer(&nodes[1]);
    let (mut quick, _idle) = (Reading::consumer(&nodes[2]), Reading::consumer(&nodes[3]));
    within(secs(10), "both", producer.when().subscribed().minimum_of(2)).await;
    sleep(secs(1)).await;
    let mut survey = Survey::default();
    assert_eq!(overview(&nodes, &mut survey).await.streams[0].rate, None);
    for _ in 0..200 {
        producer.send(reading(1.0)).await.unwrap();
        quick.recv().await.unwrap();
    }
    let sent = tokio::time::Instant::now();
    let before = survey.response(&nodes[1].local().id()).unwrap().unwrap().uptime;
    tokio::time::sleep_until(sent + secs(2)).await;
    let stream = overview(&nodes, &mut survey).await.streams.remove(0);
    let span = survey.response(&nodes[1].local().id()).unwrap().unwrap().uptime - before;
    assert!((stream.rate.unwrap() - 200.0 / span.as_secs_f64()).abs() < 0.1, "{stream:?}");
    let flow =
        |at: usize| stream.flows.iter().find(|it| it.consumer == nodes[at].local().id()).unwrap();
    assert_eq!((flow(2).rate, flow(2).lag, flow(3).lag), (stream.rate, 0, 200));
}

#[mosaik::network_test(sim)]
async fn operator_sees_the_lag_and_changes_the_group(nodes: [Network; 4]) {
    let key = GroupKey::random();
    let totals: Vec<_> = nodes[1..].iter().map(|node| Total::join(node, key)).collect();
    within(secs(30), "the group", totals[0].when().online()).await;
    sleep(secs(5)).await;
    let (group, inspector) = (only_group(&nodes).await, nodes[0].inspector().clone());
    let first = group.leader.unwrap();
    assert_eq!(Some(first), totals[0].leader());
    let roles: Vec<_> = group.members.iter().map(|it| (it.role, it.lag)).collect();
    assert_eq!(
        roles,
        [MemberRole::Leader, MemberRole::Voter, MemberRole::Voter].map(|it| (it, Some(0)))
    );

    inspector.step_down(first, group.id, &key).await.unwrap();
    let is_replaced = || totals.iter().all(|it| it.leader().is_some_and(|it| it != first));
    eventually(secs(10), "another leader", is_replaced).await;
    let refusal = inspector.step_down(first, group.id, &key).await.unwrap_err();
    assert_eq!(refusal.to_string(), "this node does not lead the group");

    let leader = totals.iter().find(|it| it.is_leader()).unwrap();
    nodes.crash(nodes.iter().position(|node| node.local().id() == first).unwrap());
    for _ in 0..5 {
        leader.add(1).await.unwrap();
    }
    let behind = only_group(&nodes).await;
    assert!(behind.term > group.term && behind.committed == 5, "{behind:?}");
    assert!(behind.members.iter().any(|it| it.peer == first && it.lag >= Some(5)), "{behind:?}");
    inspector.evict(behind.leader.unwrap(), group.id, &key, first).await.unwrap();
}

#[mosaik::network_test(sim)]
async fn link_is_measured(nodes: [Network; 2]) {
    let (inspector, peer) = (nodes[0].inspector().clone(), nodes[1].local().id());
    let link = LinkQuality::default().with_latency(Duration::from_millis(20));
    nodes.set_link(0, 1, link.clone().with_bandwidth(4_000_000));
    nodes.set_link(1, 0, link.with_bandwidth(8_000_000));
    nodes.set_clock_behind(1, secs(7));
    let pong = inspector.ping(peer).await.unwrap();
    assert!((40..50).contains(&pong.rtt.as_millis()), "{pong:?}");
    assert!((pong.clock_offset_ms + 7000).abs() <= 5, "{pong:?}");
    let speed = inspector.measure_link(peer, secs(2)).await.unwrap();
    assert!((3e6..4.1e6).contains(&speed.up) && (6e6..8.2e6).contains(&speed.down), "{speed:?}");

    nodes.crash(1);
    let error = inspector.ping(peer).await.unwrap_err();
    std::assert_matches!(error, InspectError::Interrupted(_) | InspectError::Unreachable(_));
}

/// The command of the release before refuses a report with further bytes.
#[mosaik::network_test(sim)]
async fn binary_form_of_a_report_leaves_later_fields_out(nodes: [Network; 2]) {
    let _parts = (divide::serve(&nodes[1]).unwrap(), Total::join(&nodes[1], GroupKey::random()));
    let report = nodes[0].inspector().describe(nodes[1].local().id()).await.unwrap();
    let later = |it: &NodeReport| {
        [it.health.is_some(), it.members[0].health.is_some(), it.handlers[0].errors.is_some()]
    };
    assert_eq!(later(&report), [true; 3]);
    let bytes = encode(&report).unwrap();
    assert_eq!(later(&decode(&bytes).unwrap()), [false; 3]);
    let member = &report.members[0];
    let released = (
        &member.declaration,
        &member.kind,
        &member.fields,
        member.is_observer,
        member.is_online,
        member.leader,
        member.term,
        member.committed,
        &member.voters,
        &member.learners,
        &member.lags,
        member.has_storage_failed,
    );
    assert!(bytes.ends_with(&encode(&released).unwrap()));
    assert_eq!(serde_json::to_value(&report).unwrap()["handlers"][0]["errors"], 0);
}
