//! Parts of declarations that a condition switches on or off. `true` and `false` stand for features.

use mosaik::{
    Network,
    groups::{CommandError, Outbox},
    tickets::SharedKey,
};

#[mosaik::group_state("conditions.till", quorum = 1)]
#[derive(Clone, Default)]
struct Till {
    #[cfg_attr(true, outbox(keep = 10))]
    sales: Outbox<u64>,
    sweeps: u32,
}

#[mosaik::group_state]
impl Till {
    #[cfg_attr(
        true,
        cfg_attr(true, require_ticket(SharedKey::new("9f86d081884c7d659a2feaa0c55ad015")))
    )]
    pub fn reset(&mut self) {}

    #[cfg_attr(false, require_ticket(Missing))]
    pub fn sell(&mut self) {
        self.sales.push(7);
    }

    #[cfg_attr(true, timer(every = "1h"))]
    fn sweep(&mut self) {
        self.sweeps += 1;
    }
}

#[mosaik::function("conditions.price")]
async fn price(item: u32, #[cfg(false)] coupon: Missing, #[cfg(true)] count: u32) -> u32 {
    item * count
}

#[mosaik::group_state("conditions.wallet", quorum = 3, shards = 4, key = u32)]
#[derive(Clone, Debug, Default)]
pub struct Wallet {
    opened: u32,
    #[cfg(false)]
    mail: Mail<Self>,
}

#[mosaik::group_state]
impl Wallet {
    #[cfg_attr(true, key(player))]
    pub fn open(&mut self, player: u32) {
        self.opened = player;
    }
}

#[mosaik::network_test(sim)]
async fn each_part_follows_its_condition(nodes: [Network; 2]) {
    let till = nodes[0].join::<Till>();
    till.when().online().await;
    till.sell().await.unwrap();
    std::assert_matches!(till.reset().await, Err(CommandError::Refused(..)));
    let _sales = till.sales();

    let _serving = price::serve(&nodes[0]).unwrap();
    assert_eq!(price::caller(&nodes[1]).call((3, 2)).await.unwrap(), 6);
}
