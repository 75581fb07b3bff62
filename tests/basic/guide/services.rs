//! The blocks of `services.md` that are not the shop's.

use futures::StreamExt;
use mosaik::{
    Network,
    collections::{CollectionConfig, Locks, Topic},
    groups::Storage,
};

#[mosaik::network_test(sim, disk, seed = 1)]
async fn topic_and_locks(nodes: [Network; 4]) -> anyhow::Result<()> {
    let open = |network| {
        let config = CollectionConfig::default().with_storage(Storage::Disk);
        let exports = Locks::<String>::new_with_config(network, "exports", config);
        (Topic::<String>::new(network, "orders"), exports)
    };
    let writers = Vec::from_iter(nodes[..3].iter().map(open));
    writers[0].0.when().online().await;
    let [_, _, _, network] = nodes;

    let orders = Topic::<String>::client(&network, "orders");
    orders.push("tea".into()).await?;

    let mut billing = orders.subscribe_or_wait("billing");
    assert_eq!(billing.next().await.unwrap()?.done().await?, "tea");

    let upload = async |token: u64| assert!(token > 0);
    let exports = Locks::<String>::client(&network, "exports");
    exports.while_holding("may".into(), async |token| upload(token).await).await?;
    Ok(())
}

mod nightly {
    use mosaik::groups::ApplyContext;
    use mosaik::jiff::Timestamp;

    #[mosaik::group_state("guide.nightly", quorum = 1)]
    #[derive(Clone, Default)]
    struct Shop {
        carts: Vec<u64>,
        swept_at: Timestamp,
    }

    #[mosaik::group_state]
    impl Shop {
        pub fn add(&mut self, cart: u64) {
            self.carts.push(cart);
        }

        #[timer(at = Some(next_night(self.swept_at).expect("the zone exists")))]
        fn sweep(&mut self, ctx: &ApplyContext) {
            self.swept_at = ctx.timestamp();
            self.carts.clear();
        }
    }

    fn next_night(after: Timestamp) -> Result<Timestamp, jiff::Error> {
        // Each member evaluates this, so the zone comes from the program, and not from the machine.
        let berlin = jiff::tz::TimeZoneDatabase::bundled().get("Europe/Berlin")?;
        let today = berlin.to_datetime(after).date();
        match berlin.to_timestamp(today.at(2, 0, 0, 0))? {
            night if night > after => Ok(night),
            _ => berlin.to_timestamp(today.tomorrow()?.at(2, 0, 0, 0)),
        }
    }

    #[test]
    fn each_night_has_one_run_when_the_clocks_change() {
        for (after, next) in [
            ("03-27T01", "03-28T01"),
            ("03-28T01", "03-29T00"),
            ("10-30T00", "10-31T00"),
            ("10-31T00", "11-01T01"),
        ] {
            let date = |text| format!("2027-{text}:00:00Z").parse::<Timestamp>().unwrap();
            assert_eq!(next_night(date(after)).unwrap(), date(next));
        }
    }
}

#[path = "../../../examples/shop/state.rs"]
mod shop;

#[mosaik::network_test(sim, disk, seed = 1)]
async fn client_buys_a_seat(nodes: [Network; 4]) -> anyhow::Result<()> {
    use mosaik::groups::ClientOf;
    use shop::{Choice, Shop};

    let servers = [0, 1, 2].map(|at| nodes[at].join::<Shop>());
    servers[0].when().online().await;
    servers[0].open(1, Default::default()).await?;
    let [_, _, _, network] = nodes;
    let (request_id, choice) = (1, Choice { seat: 1, buyer: "Ada".into() });

    let shop: ClientOf<Shop> = network.client::<Shop>();
    let order = shop.once(request_id).buy(choice).await?;
    assert_eq!(shop.orders(0).await?, [order.unwrap()]);
    Ok(())
}
