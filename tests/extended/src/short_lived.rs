//! Handles that live for a moment, thousands of them, and what they leave behind.

use std::time::Duration;

use mosaik::{
    Network,
    collections::Map,
    futures::{StreamExt, future::try_join_all},
    groups::{GroupKey, Quorum},
};
use mosaik_tests::{Counter, execute_with_retry, lone, resident_bytes};

/// The number of handles open at once, except for consumers of one stream.
const TOGETHER: u64 = 20;

/// Opens and closes `count` handles of a kind on two nodes. After each fifth, prints the number of
/// handles so far, the running tasks and the resident bytes.
///
/// # Errors
/// When there is no such kind, or a handle does not work.
pub async fn run(name: &str, kind: &str, count: u64) -> anyhow::Result<()> {
    let [here, there] = [lone(name).build().await?, lone(name).build().await?];
    println!("{}", here.local().ticket());
    there.discovery().sync_with(here.local().addr()).await?;
    // One stream, which has many consumers one after the other.
    let shared = here.streams().produce::<u64>();
    for round in 1..=count / TOGETHER {
        let handles = (round - 1) * TOGETHER..round * TOGETHER;
        match kind {
            "consumers" => {
                for handle in handles {
                    let mut consumer = there.streams().consume::<u64>();
                    shared.send(handle).await?;
                    anyhow::ensure!(consumer.next().await == Some(handle), "{handle} was lost");
                    drop(consumer);
                    shared.when().unsubscribed().await;
                }
            }
            "streams" => {
                try_join_all(handles.map(|handle| stream(&here, &there, handle))).await?;
            }
            "collections" => {
                try_join_all(handles.map(|handle| collection(&here, &there, handle))).await?;
            }
            "groups" => {
                try_join_all(handles.map(|handle| group(&here, handle))).await?;
            }
            _ => anyhow::bail!("no such kind of handle: {kind}"),
        }
        let done = round * TOGETHER;
        if done.is_multiple_of(count / 5) {
            let tasks = lasting_tasks(&[&here, &there]).await;
            println!("{done} {tasks} {}", resident_bytes());
        }
    }
    Ok(())
}

/// A stream of its own name, with a producer and a consumer.
async fn stream(here: &Network, there: &Network, handle: u64) -> anyhow::Result<()> {
    let name = format!("stream {handle}");
    let producer = here.streams().producer::<u64>().with_stream_id(&*name).build()?;
    let mut consumer = there.streams().consumer::<u64>().with_stream_id(&*name).build();
    producer.send(handle).await?;
    anyhow::ensure!(consumer.next().await == Some(handle), "{name} lost its datum");
    Ok(())
}

/// A map of its own name, with a writer and a reader.
async fn collection(here: &Network, there: &Network, handle: u64) -> anyhow::Result<()> {
    let name = format!("map {handle}");
    let writer = Map::<u64, u64>::writer(here, &*name);
    writer.when().online().await;
    let reader = Map::<u64, u64>::reader(there, &*name);
    let version = writer.insert(handle, handle).await?;
    reader.when().reaches(version).await;
    anyhow::ensure!(reader.get(&handle) == Some(handle), "{name} lost its entry");
    Ok(())
}

/// A group of one member.
async fn group(here: &Network, handle: u64) -> anyhow::Result<()> {
    let builder = here.groups().with_key(GroupKey::from_secret(&*format!("group {handle}")));
    let group = builder.with_state_machine(Counter::default()).with_quorum(Quorum::Majority).join();
    group.when().online().await;
    execute_with_retry(&group, 1).await?;
    Ok(())
}

/// Returns the number of long-lived tasks, as the minimum over two seconds. Other tasks come and
/// go: those of dropped handles end asynchronously, and peers get periodic requests.
async fn lasting_tasks(nodes: &[&Network]) -> usize {
    let mut fewest = usize::MAX;
    for _ in 0..200 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        fewest = fewest.min(nodes.iter().map(|node| node.running_tasks()).sum());
    }
    fewest
}
