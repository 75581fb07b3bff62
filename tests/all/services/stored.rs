//! A backup with a key, a timer's period and an outbox must open in every later release.

use std::{fs, path::PathBuf, time::Duration};

use futures::StreamExt;
use mosaik::{
    Network,
    groups::{Connect, OnceKey, Outbox},
};

use super::{key, pass, within};

/// Never change it: the file has its types.
#[mosaik::group_state("tests.stored.services", quorum = 1)]
#[derive(Clone, Default)]
struct Desk {
    #[outbox]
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

fn file() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("stored/5/services.backup")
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
    assert!(!file().exists());
    fs::write(file(), backup).unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn backup_of_format_5_keeps_keys_periods_and_cursors(nodes: [Network; 1]) {
    let desk = Desk::join(&nodes[0], key());
    within(desk.when().online()).await;
    within(desk.restore(&fs::read(file()).unwrap()[..])).await.unwrap();
    assert_eq!(within(desk.once("first").issue("first".into())).await.unwrap(), 1);
    assert_eq!(*within(desk.tickets().subscribe("clerk").next()).await.unwrap().unwrap(), "second");
    pass(1).await;
    assert_eq!(desk.read(|desk| (desk.tickets.len(), desk.inspections)), (2, 1));
}
