//! The context of a command travels in the log.

use mosaik::{futures::future::join_all, groups::GroupKey};
use mosaik_tests::{eventually, secs};
use tracing::info_span;

use super::*;

#[mosaik::group_state("traces.witness", quorum = 3)]
#[derive(Clone, Default)]
struct Witness {
    commands: u64,
}

#[mosaik::group_state]
impl Witness {
    /// Returns true if the state machine sees a trace context.
    pub fn sees_context(&mut self) -> bool {
        self.commands += 1;
        TraceContext::current().is_some()
    }

    pub fn fail(&mut self) {
        std::panic::resume_unwind(Box::new("on purpose"));
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn every_member_applies_a_command_in_a_child_of_its_context(nodes: [Network; 3]) {
    let recording = Recording::of(&["mosaik::trace"]);
    let key = GroupKey::from_secret("traces");
    let groups: Vec<_> = nodes.iter().map(|node| Witness::join(node, key)).collect();
    join_all(groups.iter().map(|group| group.when().online())).await;
    let at = groups.iter().position(|group| !group.is_leader()).unwrap();
    // The four calls are queued together, so they are forwarded as one run.
    let calls = [
        groups[at].sees_context(),
        info_span!(target: "test", "first").in_scope(|| groups[at].sees_context()),
        groups[at].sees_context(),
        info_span!(target: "test", "second").in_scope(|| groups[at].sees_context()),
    ];
    for sees_context in join_all(calls).await {
        assert!(!sees_context.unwrap());
    }
    // The members apply those calls again when they rebuild their state.
    groups[at].fail().await.unwrap_err();
    for group in &groups {
        group.sees_context().await.unwrap();
    }
    eventually(secs(10), "all spans", || recording.named("groups.apply").len() >= 6).await;
    let applied = recording.named("groups.apply");
    assert_eq!(applied.len(), 6);
    for (parent, index) in [("first", "2"), ("second", "4")] {
        let parent = recording.only(parent);
        for node in &nodes {
            let mut spans = applied.iter().filter(|span| field(span, "node") == id_of(node));
            let span = spans.find(|span| is_child(span, &parent)).unwrap();
            assert_eq!(field(span, "index").unwrap(), index);
            assert_eq!(field(span, "peer"), id_of(&nodes[at]));
            assert_eq!(field(span, "group").unwrap(), groups[0].id().short().to_string());
        }
    }
}
