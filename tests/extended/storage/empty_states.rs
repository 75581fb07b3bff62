//! An empty state does not pass for a stored one.

use mosaik::{
    Network,
    collections::Map,
    futures::future::join_all,
    groups::{CommandError, Connect, GroupFailure, GroupKey, Observe, RequestRefusal, Storage},
    testing::reconfigure,
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::sleep;

use super::key;

#[mosaik::group_state("storage.till", quorum = 1)]
#[derive(Clone, Default)]
struct Till(u64);

#[mosaik::group_state]
impl Till {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

async fn add(till: TillHandle) -> u64 {
    within(secs(60), "the till", till.when().online().or_ended()).await.unwrap();
    till.add().await.unwrap()
}

async fn failure(online: impl Future<Output = Result<(), GroupFailure>>) -> String {
    within(secs(60), "the failure", online).await.unwrap_err().to_string()
}

async fn unready_for(node: &Network, words: &str) {
    eventually(secs(60), words, || node.readiness().reasons().concat().contains(words)).await;
}

#[mosaik::network_test(sim, disk)]
async fn stored_group_is_not_founded_in_memory(mut nodes: [Network; 1]) {
    assert_eq!(add(nodes[0].join::<Till>()).await, 1);

    reconfigure(&mut nodes, 0, |node| node.with_storage(Storage::Memory)).await;
    let till = nodes[0].join::<Till>();
    unready_for(&nodes[0], "without --storage memory").await;
    assert!(failure(till.when().online().or_ended()).await.contains("`mosaik storage forget`"));

    reconfigure(&mut nodes, 0, |node| node.with_storage(Storage::Disk)).await;
    assert_eq!(add(nodes[0].join::<Till>()).await, 2);
}

#[mosaik::network_test(sim, disk)]
async fn node_with_a_stored_log_joins_the_group_in_memory(mut nodes: [Network; 2]) {
    assert_eq!(add(nodes[0].join::<Till>()).await, 1);
    for node in 0..2 {
        reconfigure(&mut nodes, node, |node| node.with_storage(Storage::Memory)).await;
    }

    let tills = nodes.each_ref().map(Network::join::<Till>);
    assert_eq!([add(tills[0].clone()).await, add(tills[1].clone()).await], [1, 2]);
}

#[mosaik::network_test(sim, disk)]
async fn changed_key_of_the_node_founds_no_namesake(mut nodes: [Network; 1]) {
    let original = nodes[0].group_key();
    assert_eq!(add(nodes[0].join::<Till>()).await, 1);

    reconfigure(&mut nodes, 0, |node| node.with_group_key(GroupKey::from_secret("later"))).await;
    let till = nodes[0].join::<Till>();
    assert!(failure(till.when().online().or_ended()).await.contains("--group-key-file"));

    // A key that the program passes is meant.
    let passed = Till::join(&nodes[0], key());
    assert_eq!(add(passed.clone()).await, 1);
    passed.leave().await.unwrap();

    reconfigure(&mut nodes, 0, |node| node.with_group_key(original)).await;
    assert_eq!(add(nodes[0].join::<Till>()).await, 2);
}

#[mosaik::network_test(sim, disk)]
async fn namesake_that_the_program_opens_too_bars_no_founding(mut nodes: [Network; 1]) {
    assert_eq!(add(Till::join(&nodes[0], key())).await, 1);
    nodes.crash(0);
    nodes.restart(0).await;

    let till = nodes[0].join::<Till>();
    unready_for(&nodes[0], "under another key").await;
    let _stored = Till::join(&nodes[0], key());
    assert_eq!(add(till).await, 1);
}

#[mosaik::group_state(quorum = 1)]
#[derive(Clone, Default)]
struct Unnamed(u64);

#[mosaik::group_state]
impl Unnamed {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[mosaik::group_state("mosaik-extended-tests::Unnamed", quorum = 1)]
#[derive(Clone, Default)]
struct Pasted(u64);

#[mosaik::group_state]
impl Pasted {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[mosaik::replicated]
struct UnnamedScores {
    scores: Map<u8, u8>,
}

#[mosaik::network_test(sim, disk)]
async fn default_name_founds_nothing_on_disk_but_joins_and_resumes(mut nodes: [Network; 2]) {
    let (group, scores) = (nodes[0].join::<Unnamed>(), UnnamedScores::writer(&nodes[0]));
    let of_group = failure(group.when().online().or_ended()).await;
    assert!(of_group.contains("write \"mosaik-extended-tests::Unnamed\""), "{of_group}");
    let of_struct = failure(scores.when().online().or_ended()).await;
    assert!(of_struct.contains("write \"mosaik-extended-tests::UnnamedScores\""), "{of_struct}");

    let (founder, joiner) = (nodes[1].join::<Pasted>(), nodes[0].join::<Unnamed>());
    within(secs(30), "the joiner", joiner.when().online().or_ended()).await.unwrap();
    assert_eq!(joiner.add().await.unwrap(), 1);
    eventually(secs(60), "its vote", || joiner.members().voters.len() == 2).await;
    founder.leave().await.unwrap();

    nodes.crash(0);
    nodes.restart(0).await;
    let resumed = nodes[0].join::<Unnamed>();
    within(secs(60), "the stored member", resumed.when().online().or_ended()).await.unwrap();
    assert_eq!(resumed.add().await.unwrap(), 2);
}

#[mosaik::network_test(sim)]
async fn no_group_is_founded_under_an_empty_secret(node: Network) {
    let till = Till::join(&node, GroupKey::from_secret(""));
    assert!(failure(till.when().online().or_ended()).await.contains("its secret is empty"));
}

#[mosaik::group_state("storage.invoices", quorum = 3)]
#[derive(Clone, Default)]
struct Invoices(u64);

#[mosaik::group_state]
impl Invoices {
    pub fn issue(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    pub fn last(&self) -> u64 {
        self.0
    }
}

async fn invoices(nodes: &[Network]) -> Vec<InvoicesHandle> {
    let members = Vec::from_iter(nodes.iter().map(|node| Invoices::join(node, key())));
    let online = members.iter().map(|member| member.when().online());
    within(secs(120), "the members", join_all(online)).await;
    members
}

async fn ready(node: &Network) {
    eventually(secs(60), "readiness", || node.readiness().is_ready()).await;
}

#[mosaik::network_test(sim, disk, seed = 1, seeds = 2, timeout = "1h")]
async fn client_refuses_an_empty_copy_until_the_members_return(mut nodes: [Network; 7]) {
    let _old = invoices(&nodes[..3]).await;
    let client = Invoices::client(&nodes[6], key());
    assert_eq!([client.issue().await.unwrap(), client.last().await.unwrap()], [1, 1]);
    ready(&nodes[6]).await;

    (0..3).for_each(|node| nodes.crash(node));
    sleep(secs(600)).await;
    let _new = invoices(&nodes[3..6]).await;
    client.issue().await.unwrap_err();
    unready_for(&nodes[6], "was founded anew").await;
    let refusal = client.issue().await.unwrap_err();
    std::assert_matches!(refusal, CommandError::Refused(_, RequestRefusal::FoundedAnew));
    assert!(client.last().await.unwrap_err().to_string().contains("was founded anew"));

    for node in 0..3 {
        nodes.restart(node).await;
    }
    let _old = invoices(&nodes[..3]).await;
    ready(&nodes[6]).await;
    assert_eq!(client.issue().await.unwrap(), 2);
}

#[mosaik::network_test(sim, disk, seed = 1, seeds = 2, timeout = "1h")]
async fn reader_keeps_its_copy_beside_an_empty_one_and_all_follow_a_restore(nodes: [Network; 7]) {
    let old = invoices(&nodes[..3]).await;
    let (reader, client) = (Invoices::reader(&nodes[6], key()), Invoices::client(&nodes[6], key()));
    old[0].issue().await.unwrap();
    ready(&nodes[6]).await;
    assert_eq!([reader.last().await.unwrap(), client.last().await.unwrap()], [1, 1]);
    let mut backup = Vec::new();
    old[0].backup(&mut backup).await.unwrap();

    (0..3).for_each(|node| nodes.crash(node));
    sleep(secs(600)).await;
    // A reader that they reach would keep them from founding.
    nodes.partition(&[&[3, 4, 5], &[6]]);
    let new = invoices(&nodes[3..6]).await;
    nodes.heal();
    unready_for(&nodes[6], "was founded anew").await;
    sleep(secs(60)).await;
    assert_eq!(reader.read(|invoices| invoices.0).unwrap(), 1);

    new[0].restore(&backup[..]).await.unwrap();
    ready(&nodes[6]).await;
    assert_eq!([client.issue().await.unwrap(), reader.last().await.unwrap()], [2, 2]);
}

#[mosaik::network_test(sim, disk, seed = 1, seeds = 2, timeout = "1h")]
#[ignore = "long"]
async fn reader_that_tails_keeps_its_copy_beside_an_empty_one(nodes: [Network; 19]) {
    let writer = Map::<u8, u8>::new(&nodes[0], "rates");
    within(secs(30), "the writer", writer.when().online()).await;
    writer.insert(1, 1).await.unwrap();
    let _observers =
        Vec::from_iter(nodes[1..17].iter().map(|node| Map::<u8, u8>::reader(node, "rates")));
    sleep(secs(30)).await;
    let reader = Map::<u8, u8>::reader(&nodes[17], "rates");
    within(secs(60), "the reader", reader.when().online()).await;
    assert_eq!(reader.get(&1), Some(1));

    (0..17).for_each(|node| nodes.crash(node));
    let _empty = Map::<u8, u8>::new(&nodes[18], "rates");
    sleep(secs(600)).await;
    unready_for(&nodes[17], "was founded anew").await;
    assert_eq!(reader.get(&1), Some(1));
}

#[mosaik::network_test(sim, disk, seed = 1, seeds = 3, timeout = "1h")]
async fn clients_and_readers_of_both_sides_follow_a_merge(nodes: [Network; 6]) {
    nodes.partition(&[&[0, 1, 2], &[3, 4, 5]]);
    sleep(secs(600)).await;
    let mut sides = Vec::new();
    for (side, number) in nodes.chunks(3).zip(0..) {
        let writer = Map::<u8, u8>::new(&side[0], "rates");
        let reader = Map::<u8, u8>::reader(&side[1], "rates");
        let client = Map::<u8, u8>::client(&side[2], "rates");
        within(secs(60), "the reader", reader.when().online()).await;
        within(secs(60), "the client", client.online()).await;
        client.insert(number, number).await.unwrap();
        sides.push((writer, reader, client));
    }

    nodes.heal();
    for node in &nodes[1..] {
        node.discovery().dial(nodes[0].local().addr()).await;
    }
    for (_, reader, _) in &sides {
        eventually(secs(120), "the merge", || reader.len() == 2).await;
    }
    for (_, _, client) in &sides {
        client.insert(2, 2).await.unwrap();
    }
}

#[mosaik::network_test(sim, disk, seed = 1, timeout = "1h")]
async fn reads_of_a_collection_client_name_the_new_founding(nodes: [Network; 3]) {
    let _writer = Map::<u8, u8>::new(&nodes[0], "rates");
    let client = Map::<u8, u8>::client(&nodes[2], "rates");
    within(secs(60), "the client", client.online()).await;
    client.insert(1, 1).await.unwrap();

    nodes.crash(0);
    sleep(secs(600)).await;
    let empty = Map::<u8, u8>::new(&nodes[1], "rates");
    within(secs(120), "the empty map", empty.when().online()).await;
    client.get(&1).await.unwrap_err();
    sleep(secs(20)).await;
    let refusal = client.get(&1).await.unwrap_err().to_string();
    assert!(refusal.contains("was founded anew"), "{refusal}");
}

#[mosaik::network_test(sim, disk, seed = 1, seeds = 2, timeout = "1h")]
async fn idle_client_finds_the_new_founding_before_its_first_call(nodes: [Network; 3]) {
    let _writer = Map::<u8, u8>::new(&nodes[0], "rates");
    let client = Map::<u8, u8>::client(&nodes[2], "rates");
    within(secs(60), "the client", client.online()).await;

    nodes.crash(0);
    sleep(secs(600)).await;
    let empty = Map::<u8, u8>::new(&nodes[1], "rates");
    within(secs(120), "the empty map", empty.when().online()).await;
    sleep(secs(15)).await;
    assert!(nodes[2].readiness().reasons().concat().contains("was founded anew"));
    let refusal = client.insert(1, 1).await.unwrap_err().to_string();
    assert!(refusal.contains("was founded anew"), "{refusal}");
}

#[mosaik::network_test(sim, disk, seed = 1, timeout = "1h")]
async fn writer_that_a_reader_keeps_from_founding_says_so(mut nodes: [Network; 3]) {
    let _writer = Map::<u8, u8>::new(&nodes[0], "rates");
    let reader = Map::<u8, u8>::reader(&nodes[2], "rates");
    within(secs(60), "the reader", reader.when().online()).await;

    nodes.crash(0);
    sleep(secs(600)).await;
    nodes.restart(1).await;
    let _empty = Map::<u8, u8>::new(&nodes[1], "rates");
    unready_for(&nodes[1], "while a reader has its state").await;
}
