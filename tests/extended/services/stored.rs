//! Backups with a key, a timer's period, an outbox, a topic and locks must open in every later release.

use std::{fs, path::PathBuf, time::Duration};

use futures::StreamExt;
use mosaik::{
    Network,
    collections::{Locks, Topic},
    groups::{Connect, OnceKey, Outbox},
};

use super::{key, pass, within};

/// Never change it: the file has its types.
#[mosaik::group_state("tests.stored.services", quorum = 1)]
#[derive(Clone, Default)]
struct Desk {
    #[outbox(keep = "64 MiB")]
    tickets: Outbox<String>,
    inspections: u32,
}

#[mosaik::group_state]
impl Desk {
    pub fn issue(&mut self, ticket: String) -> usize {
        self.tickets.push(ticket);
        self.tickets.len()
    }

    #[timer(every = "365000d")]
    fn inspect(&mut self) {
        self.inspections += 1;
    }
}

/// Never change it either.
#[mosaik::replicated("tests.stored.counter", quorum = 1)]
struct Counter {
    calls: Topic<String>,
    windows: Locks<u8>,
}

fn file(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("../stored/5/{name}.backup"))
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "has written the file, and refuses to replace it"]
async fn write_the_backup(nodes: [Network; 2]) {
    let (desk, client) = (Desk::join(&nodes[0], key()), Desk::client(&nodes[1], key()));
    within(client.online()).await;
    for ticket in ["first", "second"] {
        client
            .once(OnceKey::from(ticket).keep_for(Duration::MAX))
            .issue(ticket.into())
            .await
            .unwrap();
    }
    client.tickets().subscribe("clerk").next().await.unwrap().unwrap().done().await.unwrap();
    pass(1).await;
    let mut backup = Vec::new();
    desk.backup(&mut backup).await.unwrap();
    assert!(!file("services").exists());
    fs::write(file("services"), backup).unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn backup_of_format_5_keeps_keys_periods_and_cursors(nodes: [Network; 1]) {
    let desk = Desk::join(&nodes[0], key());
    within(desk.when().online()).await;
    within(desk.restore(&fs::read(file("services")).unwrap()[..])).await.unwrap();
    assert_eq!(within(desk.once("first").issue("first".into())).await.unwrap(), 1);
    assert_eq!(*within(desk.tickets().subscribe("clerk").next()).await.unwrap().unwrap(), "second");
    pass(1).await;
    assert_eq!(desk.read(|desk| (desk.tickets.len(), desk.inspections)), (2, 1));
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "has written the file, and refuses to replace it"]
async fn write_the_backup_of_a_struct(nodes: [Network; 1]) {
    let counter = Counter::writer(&nodes[0]);
    let _held = within(counter.windows().lock(7)).await.unwrap();
    counter.calls().extend(["first".into(), "second".into()]).await.unwrap();
    counter.calls().subscribe("clerk").next().await.unwrap().unwrap().done().await.unwrap();
    let mut waiting = Box::pin(counter.windows().lock(7));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut waiting).await.is_err());
    let mut backup = Vec::new();
    counter.calls().backup(&mut backup).await.unwrap();
    assert!(!file("topic-and-locks").exists());
    fs::write(file("topic-and-locks"), backup).unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn backup_of_format_5_keeps_topics_and_locks(nodes: [Network; 1]) {
    let counter = Counter::writer(&nodes[0]);
    within(counter.when().online()).await;
    let mut changes = counter.windows().changes();
    within(counter.calls().restore(&fs::read(file("topic-and-locks")).unwrap()[..])).await.unwrap();
    assert_eq!(
        *within(counter.calls().subscribe("clerk").next()).await.unwrap().unwrap(),
        "second"
    );
    // The holder is gone, so its lease ends.
    while within(changes.next()).await.unwrap().is_err() {}
    assert_eq!(counter.windows().token(&7), None);
}
