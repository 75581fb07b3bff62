//! Groups under the node's key, and nodes that only serve them.

use futures::FutureExt;
use mosaik::{
    Network,
    groups::{Configure, GroupFailure, GroupKey, Quorum},
    testing::simulate,
};
use mosaik_tests::secs;

#[mosaik::group_state("keys.counter", quorum = 1)]
#[derive(Clone, Default)]
struct Counter(u64);

#[mosaik::group_state]
impl Counter {
    pub fn add(&mut self) {
        self.0 += 1;
    }
}

#[mosaik::group_state("keys.stored", quorum = 1, storage = "disk")]
#[derive(Clone, Default)]
struct Stored;

#[mosaik::group_state]
impl Stored {
    pub fn touch(&mut self) {}
}

#[test]
fn key_is_the_given_one_or_the_secret_or_public() {
    simulate(1, async |simulation| {
        let key = GroupKey::from_secret;
        let secret = || simulation.builder().secret("hush");

        let given = secret().with_group_key(key("own")).build().await.unwrap();
        let of_secret = secret().build().await.unwrap();
        assert_eq!([given.group_key(), of_secret.group_key()], [key("own"), key("hush")]);
        assert_eq!(given.join::<Counter>().id(), Counter::join(&given, key("own")).id());

        let open = simulation.builder().build().await.unwrap();
        let (member, client) = (open.join::<Counter>(), open.clone().client::<Counter>());
        assert_eq!((open.group_key(), member.id()), (key("public"), client.id()));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn task_serves_with_its_own_clone_until_the_shutdown(nodes: [Network; 2]) {
    let [server, caller] = nodes;
    let own = server.clone();
    let serving = tokio::spawn(async move { own.run(own.join::<Counter>()).await });

    let counter = caller.client::<Counter>();
    counter.online().await;
    drop(server.clone());
    counter.add().await.unwrap();
    assert!(!serving.is_finished());

    server.shutdown().await;
    serving.await.unwrap().unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn run_fails_with_a_group_that_fails(nodes: [Network; 1]) {
    let node = &nodes[0];
    let running =
        tokio::time::timeout(secs(5), node.run((node.join::<Counter>(), node.join::<Stored>())));
    let error = running.await.unwrap().unwrap_err();
    assert!(error.downcast_ref::<GroupFailure>().unwrap().to_string().contains("keys.stored"));
    assert!(node.closed().now_or_never().is_none());
}

#[mosaik::network_test(sim, seed = 1)]
async fn run_fails_with_a_second_handle_whose_options_differ(nodes: [Network; 1]) {
    let node = &nodes[0];
    let _first = node.join::<Counter>();
    let second =
        Counter::join_as(node, node.group_key(), |group| group.with_quorum(Quorum::Strict(3)));
    assert!(tokio::time::timeout(secs(5), node.run(second)).await.unwrap().is_err());
}
