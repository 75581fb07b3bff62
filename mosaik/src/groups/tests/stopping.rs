//! Nodes that stop in an ordinary way, and what is logged then.

use super::{logged::LogLines, *};

fn join_strict(node: &Network) -> Group<Sum> {
    let builder = node.groups().with_key(GroupKey::from_secret("strict"));
    let builder = builder.with_state_machine(Sum::default()).with_quorum(Quorum::Strict(3));
    builder.with_consensus_config(ConsensusConfig::fast()).join()
}

/// Returns true for the warning of a strict group that has missed two of its three members for 2 s.
fn is_due(line: &str) -> bool {
    line.contains("nothing can be written until they return")
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn members_that_stop_in_any_order_warn_only_of_the_lost_state() {
    let (lines, _keeping) = LogLines::keep();
    let mut logged = Vec::new();
    let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    for (order, pause_ms) in orders.into_iter().flat_map(|it| [(it, 0), (it, 30), (it, 3000)]) {
        let mut nodes: Vec<_> = nodes(3).await.into_iter().map(Some).collect();
        let joined = |node: &Network| [join(node), join_strict(node)];
        let groups: Vec<_> = nodes.iter().flatten().flat_map(joined).collect();
        for group in &groups {
            within(20, group.when().online()).await;
            within(5, group.execute(1)).await.unwrap();
        }
        logged.extend(lines.take().into_iter().map(|line| format!("before: {line}")));
        for place in order {
            within(5, nodes[place].take().unwrap().shutdown()).await;
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        drop((groups, nodes));
        tokio::time::sleep(Duration::from_secs(3)).await;
        logged.extend(
            lines.take().into_iter().map(|line| format!("{order:?}, {pause_ms} ms apart: {line}")),
        );
    }
    let losses = logged.extract_if(.., |line| line.contains("leaves with the only copy")).count();
    assert_eq!(losses, 2 * 18, "the last member of each group reports the loss");
    logged.retain(|line| !is_due(line));
    assert!(logged.is_empty(), "{logged:#?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn members_that_are_dropped_at_once_log_nothing_above_info() {
    let (lines, _keeping) = LogLines::keep();
    let mut logged = Vec::new();
    // In all states of a group's beginning, dials and votes among them.
    for after_ms in (0..1500).step_by(50) {
        let nodes = nodes(3).await;
        let groups: Vec<_> =
            nodes.iter().flat_map(|node| [join(node), join_strict(node)]).collect();
        tokio::time::sleep(Duration::from_millis(after_ms)).await;
        drop(groups);
        drop(nodes);
        tokio::time::sleep(Duration::from_secs(3)).await;
        logged.extend(lines.take().into_iter().map(|line| format!("after {after_ms} ms: {line}")));
    }
    logged.retain(|line| !is_due(line));
    assert!(logged.is_empty(), "{logged:#?}");
}
