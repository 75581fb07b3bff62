//! The metrics of a member that differs.

use mosaik::{
    groups::{GroupKey, Quorum},
    primitives::ShortFmtExt,
};
use mosaik_tests::{Counter, discover_all, eventually, lone, secs, unique_name, within};

use super::{address, exporting, scrape_until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cured_member_is_counted() {
    let name = unique_name();
    let mut nodes = vec![exporting(lone(&name)).build().await.unwrap()];
    for _ in 0..2 {
        nodes.push(lone(&name).build().await.unwrap());
    }
    discover_all(&nodes).await;
    let key = GroupKey::random();
    let groups = [0, 1, 2].map(|at| {
        let machine = Counter { error: u64::from(at == 2), ..Counter::default() };
        let builder = nodes[at].groups().with_key(key).with_state_machine(machine);
        builder.with_quorum(Quorum::Strict(3)).join()
    });
    for group in &groups {
        within(secs(30), "the group", group.when().online()).await;
    }
    groups[0].execute(1).await.unwrap();
    eventually(secs(30), "the cure", || groups[2].results_report().loads == 1).await;
    // There are some if the odd member has led.
    let ranges = groups.iter().filter_map(|it| it.results_report().recomputed);
    let recomputed = ranges.map(|(first, last)| last - first + 1).sum();
    // The exporter shows the sum of all three nodes.
    let expected = [
        ("loads_total", 1),
        ("confirmed", 3),
        ("differs", 0),
        ("recomputed", recomputed),
        ("closed", 0),
        ("problem", 0),
    ];
    let group = groups[0].id().short().to_string();
    scrape_until(address(&nodes[0]), "cured", |scrape| {
        expected.iter().all(|(name, value)| {
            let name = format!("mosaik_groups_results_{name}");
            scrape.value(&nodes[0], &name, &[("group", &group), ("intent", "tests.counter")])
                == Some(*value)
        })
    })
    .await;
}
