//! Entries that end by themselves, when writers are killed: each is a process of its own.

use mosaik::{
    Bytes,
    collections::{Map, Version},
    groups::{Index, Quorum},
};
use mosaik_extended_tests::map_node::{Entries, ID, config};
use mosaik_tests::{NodeProcess, eventually, lone, secs, unique_name, within};
use tokio::time::Instant;

/// Has a writer do something; the version at which it is done.
fn run_command(writer: &mut NodeProcess, what: &str) -> Version {
    writer.send_line(what);
    Version(Index(writer.line().parse().expect("a version")))
}

fn has(map: &Map<String, Bytes, false>, key: &str) -> bool {
    map.contains_key(&key.to_owned())
}

/// Three writers, which found the map together, and a reader here. One that leads is killed, or one
/// that does not.
async fn entries_end_though_a_writer_is_killed(that_leads: bool) {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let mut writers: Vec<NodeProcess> = Vec::new();
    for _ in 0..3 {
        let program = env!("CARGO_BIN_EXE_test-node");
        let mut writer = NodeProcess::start(program, &[&name, "map", "strict"]);
        for known in writers.iter().map(NodeProcess::ticket).chain([&node.local().ticket()]) {
            writer.send_line(&format!("know {known}"));
        }
        writers.push(writer);
    }
    let reader = Entries::reader_with_config(&node, ID, config(Quorum::Strict(3)));
    writers.iter_mut().for_each(|writer| writer.send_line("write"));
    for writer in &writers {
        assert_eq!(writer.line(), "online");
    }
    within(secs(20), "the reader's start", reader.when().online()).await;
    let leader = node.topology().leaders[reader.group_id()];
    let leads = |writer: &NodeProcess| writer.ticket().address().id == leader;
    writers.sort_by_key(|writer| leads(writer) != that_leads);

    for (number, writer) in writers.iter_mut().enumerate() {
        run_command(writer, &format!("insert-while-member {number}"));
    }
    let doomed = &mut writers[0];
    run_command(doomed, "insert kept");
    run_command(doomed, "insert-for long 3600000");
    let version = run_command(doomed, "insert-for short 3000");
    let begun = Instant::now();
    within(secs(10), "the entries", reader.when().reaches(version)).await;
    assert_eq!(reader.len(), 6);
    doomed.kill();
    let killed = Instant::now();

    let short = eventually(secs(20), "the end of the short life", || !has(&reader, "short"));
    short.await;
    // The lifetime began shortly before the write was acknowledged.
    assert!(begun.elapsed() >= secs(2), "{:?}", begun.elapsed());
    assert!(has(&reader, "0"), "who is silent is waited for, {:?} by now", killed.elapsed());
    eventually(secs(40), "the end of what the dead one had", || !has(&reader, "0")).await;
    let waited = killed.elapsed();
    println!(
        "the entries of the dead one went {waited:?} after it was killed (leader: {that_leads})"
    );
    // Its last heartbeat was at most one interval before the kill.
    assert!(waited >= secs(9), "{waited:?}");
    let mut left: Vec<String> = reader.keys().collect();
    left.sort();
    assert_eq!(left, ["1", "2", "kept", "long"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn entries_expire_after_the_leader_is_killed() {
    entries_end_though_a_writer_is_killed(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn entries_expire_after_a_follower_is_killed() {
    entries_end_though_a_writer_is_killed(false).await;
}
