//! Versions of types, as an operator sees and switches them.

use mosaik::{
    Network, PeerId,
    groups::{GroupKey, HoldReason},
    inspect::{DeclaredTypes, InspectRefusal, UpgradeOverview},
};
use mosaik_tests::{node_log::NodeLog, secs, within};
use tokio::time::sleep;
use tracing::Level;

use super::{Total, only_group, refused};

#[mosaik::group_state("inspect.total", quorum = 3, upgrade = "by-hand")]
#[derive(Clone, Default)]
struct Counted {
    total: u64,
    #[serde(default)]
    calls: u64,
}

#[mosaik::group_state]
impl Counted {
    pub fn add(&mut self, amount: u64) {
        self.total += amount;
    }
}

#[mosaik::group_state("inspect.total", quorum = 3)]
#[derive(Clone, Default)]
struct Uncounted {
    total: u64,
}

#[mosaik::group_state]
impl Uncounted {
    pub fn add(&mut self, amount: u64) {
        self.total += amount;
    }
}

/// Returns the group's upgrade once its members have had time to meet.
async fn upgrade_of(nodes: &[Network]) -> UpgradeOverview {
    sleep(secs(15)).await;
    let group = only_group(nodes).await;
    assert!(group.reasons.is_empty(), "{group:?}");
    group.upgrade.unwrap()
}

fn holders(upgrade: &UpgradeOverview, reason: HoldReason) -> Vec<PeerId> {
    upgrade.holds.iter().filter(|it| it.reason == reason).map(|it| it.peer).collect()
}

#[mosaik::network_test(sim, seed = 1)]
async fn operator_sees_who_holds_the_switch_and_requests_it(mut nodes: [Network; 4]) {
    let (log, key) = (NodeLog::listen_at(Level::INFO), GroupKey::random());
    let old: Vec<_> = nodes[1..].iter().map(|node| Uncounted::join(node, key)).collect();
    let before = upgrade_of(&nodes).await;
    assert!(before.others.is_empty() && before.holds.is_empty(), "{before:?}");
    let (inspector, group) = (nodes[0].inspector().clone(), *old[0].id());

    let mut new = Vec::new();
    for at in [1, 2] {
        nodes.restart(at).await;
        new.push(Counted::join(&nodes[at], key));
        assert_eq!(upgrade_of(&nodes).await.others.len(), at);
    }
    let (mixed, member) = (upgrade_of(&nodes).await, nodes[1].local().id());
    assert_eq!(mixed.agreed, before.agreed);
    assert_eq!(holders(&mixed, HoldReason::OtherTypes), [nodes[3].local().id()]);
    let refusal = refused(inspector.upgrade(member, group, &key).await).to_string();
    assert!(refusal.contains("it runs other types"), "{refusal}");

    nodes.restart(3).await;
    new.push(Counted::join(&nodes[3], key));
    let due = upgrade_of(&nodes).await;
    assert_eq!((holders(&due, HoldReason::ByHand).len(), due.holds.len()), (3, 3));
    let wrong = inspector.upgrade(member, group, &GroupKey::random()).await;
    assert_eq!(refused(wrong), InspectRefusal::WrongKey);
    assert_eq!(upgrade_of(&nodes).await, due);
    inspector.upgrade(member, group, &key).await.unwrap();
    let after = upgrade_of(&nodes).await;
    assert!(after.agreed == due.others[&member] && after.others.is_empty(), "{after:?}");
    assert_eq!(after.holds, []);

    let steps = [
        "until it switches to this node's",
        "upgrades by hand; run `mosaik groups upgrade`",
        "requests the switch",
        "has switched to",
    ];
    assert_eq!(steps.map(|words| log.count(words)), [3, 1, 2, 3], "{}", log.lines());
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn member_that_opens_its_log_in_an_older_format_says_so(mut nodes: [Network; 3]) {
    let key = GroupKey::random();
    let old = nodes.each_ref().map(|node| Uncounted::join(node, key));
    within(secs(30), "the group", old[0].when().online()).await;
    old[0].add(1).await.unwrap();
    for at in 0..3 {
        nodes.restart(at).await;
    }
    let log = NodeLog::listen_at(Level::INFO);
    let _new = nodes.each_ref().map(|node| Counted::join(node, key));
    assert_eq!(upgrade_of(&nodes).await.others.len(), 3);
    let steps = ["until it switches to this node's", "; run `mosaik groups upgrade`"];
    assert_eq!(steps.map(|words| log.count(words)), [3, 1], "{}", log.lines());
}

#[mosaik::network_test(sim)]
async fn refused_member_is_no_part_of_an_upgrade(nodes: [Network; 4]) {
    let key = GroupKey::random();
    let _old: Vec<_> = nodes[1..].iter().map(|node| Uncounted::join(node, key)).collect();
    let before = upgrade_of(&nodes).await;
    let _misfit = Total::join(&nodes[0], key);
    sleep(secs(15)).await;
    let group = only_group(&nodes).await;
    assert!(group.reasons[&nodes[0].local().id()].contains("is refused by"), "{group:?}");
    assert_eq!(group.upgrade, Some(before));
}

#[mosaik::network_test(sim)]
async fn each_end_of_a_function_is_checked_for_what_it_reads(nodes: [Network; 5]) {
    let handler = nodes[0].functions().handler().with_function_id("scale");
    let _handler = handler.serve(async |value: u32, _| Ok::<_, String>(value)).unwrap();
    let at = |at: usize| nodes[at].functions();
    let _callers = (
        at(1).caller::<(u32, Option<u8>), u64, String>().with_function_id("scale").build(),
        at(2).caller::<String, u32, String>().with_function_id("scale").build(),
        at(3).caller::<u32, u32, bool>().with_function_id("scale").build(),
    );
    let types = async |at: usize| -> DeclaredTypes {
        nodes[4].inspector().declared_types(nodes[at].local().id(), "scale".into()).await.unwrap()
    };
    let (handler, wider) = (types(0).await, types(1).await);
    assert_eq!(handler.can_read(&wider).unwrap().len(), 1, "it ignores the new parameter");
    assert_eq!(wider.can_read(&handler), Ok(Vec::new()));
    let request = handler.can_read(&types(2).await).unwrap_err();
    assert_eq!([request.role, request.reader, request.writer], ["request", "u32", "a string"]);
    assert_eq!(types(2).await.can_read(&handler), Ok(Vec::new()));
    assert_eq!(types(3).await.can_read(&handler).unwrap_err().role, "error");
}
