//! A zone over time: new tickets, new collateral, a clock that is 30 s ahead, and a revocation.

use std::{error::Error, time::Duration};

use mosaik::jiff::SignedDuration;
use mosaik::{
    collections::{CollectionConfig, Map},
    futures::future::select_all,
    groups::Quorum,
    tee::{EndorsementRequest, EndorsementSource, Endorsements},
    testing::{Faults, simulate},
    tickets::Tdx,
};
use simulated_tee::{Validity, tdx::TcbEvaluation};
use tokio::time::Instant;

use super::{refusals::now, *};

/// Issues collateral, which from a time on revokes the processor 3.
#[derive(Clone, Copy)]
struct Manufacturer {
    lasts: SignedDuration,
    revokes_at: Instant,
}

impl EndorsementSource for Manufacturer {
    async fn fetch(&self, _: &EndorsementRequest) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
        let validity =
            Validity { from: now() - SignedDuration::from_hours(1), until: now() + self.lasts };
        let revoked = Vec::from_iter((Instant::now() >= self.revokes_at).then_some(3));
        Ok(TcbEvaluation { validity, revoked, ..TcbEvaluation::default() }.collateral())
    }
}

/// Attests a node, keeps its collateral fresh, and returns the validator of its zone.
async fn boot(node: &Network, processor: u8, lifetime: Duration, source: Manufacturer) -> Tdx {
    let store = Endorsements::new();
    let tdx = Domain::validator().with_endorsements(store.clone());
    node.zones().define(TrustZone::new("bids").require(tdx.clone()));
    Domain { processor, ..Domain::default() }.host(node).set_endorsements(store.clone());

    // The first ticket finds the collateral missing, and the first refresh fetches it.
    node.tee().ticket().await.unwrap();
    store.refresh(&source).await.unwrap();
    node.tee().with_lifetime(lifetime).install_own_ticket().await.unwrap();
    tokio::spawn(async move {
        loop {
            sleep(secs(300)).await;
            store.refresh(&source).await.unwrap();
        }
    });
    tdx
}

/// Runs a stream and a map for some days, of which each ticket lasts one. The revocation comes after two
/// thirds of them.
fn run(
    days: u32,
    day: Duration,
    collateral_lasts: SignedDuration,
    config: fn(Tdx) -> CollectionConfig,
) {
    simulate(1, async |simulation| {
        let nodes = simulation.nodes(4).await;
        let revokes_at = Instant::now() + day * days * 2 / 3;
        let manufacturer = Manufacturer { lasts: collateral_lasts, revokes_at };
        let mut validators = Vec::new();
        for (processor, node) in (0..).zip(&nodes) {
            validators.push(boot(node, processor, day, manufacturer).await);
        }

        let producer = nodes[0].streams().producer::<u64>().zone("bids").build().unwrap();
        let consumers = [1, 3].map(|at| nodes[at].streams().consumer::<u64>().zone("bids").build());
        let maps = [0, 1, 2].map(|at| {
            let config = config(validators[at].clone()).with_quorum(Quorum::Strict(3));
            Map::<u64, u64>::new_with_config(&nodes[at], "map", config)
        });
        sleep(secs(30)).await;
        nodes.set_clock_ahead(1, secs(30));

        let revoked = async {
            consumers[1].when().unsubscribed().await;
            Instant::now().checked_duration_since(revokes_at).expect("it was cut off before")
        };
        let end =
            async { tokio::join!(timeout(day * days, revoked), sleep(day * days)).0.unwrap() };
        let offline = select_all(maps.iter().map(|map| Box::pin(map.when().offline())));
        let delay = tokio::select! {
            () = consumers[0].when().unsubscribed() => panic!("the stream has paused at {:?}", simulation.elapsed()),
            _ = offline => panic!("the map has paused at {:?}", simulation.elapsed()),
            delay = end => delay,
        };

        println!("the revoked node was out after {delay:.0?}");
        assert!(delay < day + secs(180));
        assert_eq!(producer.consumers().count(), 1);
        maps[1].insert(1, 1).await.unwrap();
    });
}

#[test]
#[ignore = "long"]
fn zone_runs_through_quick_renewals_without_a_pause() {
    // Collateral in its last three days is fetched at each refresh.
    run(5, secs(360), SignedDuration::from_hours(2 * 24), |_| {
        CollectionConfig::default().zone("bids")
    });
}

#[test]
#[ignore = "takes half an hour with --release"]
fn zone_runs_for_90_days_without_a_pause() {
    // In the zone the map would check its tickets several times a second, and this would take five hours.
    let config = |tdx| CollectionConfig::default().require_ticket(tdx);
    run(90, secs(24 * 3600), SignedDuration::from_hours(30 * 24), config);
}
