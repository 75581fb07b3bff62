//! The flow from role to role, and its rates.

use std::time::Duration;

use mosaik::{
    Network,
    futures::StreamExt,
    groups::{Connect, GroupKey, Observe, Offset, Outbox},
    inspect::Survey,
    network::Roles,
    testing::{Simulation, simulate},
};
use mosaik_tests::{discover_all, secs, within};
use tokio::time::{interval, sleep};

#[mosaik::stream("flows.reading")]
#[derive(Clone, Debug)]
struct Reading(u64);

#[mosaik::function("flows.enrich")]
async fn enrich(value: u64) -> Result<Result<u64, ()>, ()> {
    Ok(if value.is_multiple_of(2) { Ok(value) } else { Err(()) })
}

#[mosaik::group_state("flows.bill", quorum = 1)]
#[derive(Clone, Default)]
struct Bill {
    #[outbox(keep = "64 MiB")]
    lines: Outbox<u64>,
}

#[mosaik::group_state]
impl Bill {
    pub fn add(&mut self, value: u64) {
        self.lines.push(value);
    }
}

#[mosaik::pipeline("flows.charge", through(enrich), into = Bill::add)]
async fn charge(value: u64) -> Result<(), ()>;

async fn start(simulation: &Simulation, roles: &[&str]) -> Vec<Network> {
    let declared = ["sensor", "gateway", "pool", "billing", "board", "mailer"];
    let declared = Roles::new(declared.map(|name| (name, 1))).unwrap();

    let mut nodes = Vec::new();
    for role in roles {
        let builder = simulation.builder().with_roles(declared.clone().run(role).unwrap());
        nodes.push(builder.build().await.unwrap());
    }
    discover_all(&nodes).await;
    nodes
}

/// Returns each flow of the next ten seconds as a line, with its rate rounded.
async fn measure(nodes: &[Network]) -> Vec<String> {
    let inspector = nodes[0].inspector();
    let peers = Vec::from_iter(nodes.iter().map(|node| node.local().id()));
    let mut survey = Survey::default();
    for _ in 0..2 {
        sleep(secs(10)).await;
        survey.refresh(inspector, peers.clone(), secs(1)).await;
    }

    let flows = inspector.overview(&survey).flows.into_iter();
    flows
        .map(|flow| {
            format!(
                "{} > {}: {} {} {:.0}",
                flow.from,
                flow.to,
                flow.kind,
                flow.name,
                flow.rate.unwrap()
            )
        })
        .collect()
}

#[test]
fn each_flow_has_the_rate_of_its_own_step() {
    simulate(1, |simulation| async move {
        let roles = ["sensor", "gateway", "pool", "billing", "board", "board", "mailer"];
        let nodes = start(&simulation, &roles).await;
        let key = GroupKey::from_secret("flows");
        let handler = enrich::serve(&nodes[2]).unwrap();
        let bill = Bill::join(&nodes[3], key);
        let _boards = [4, 5].map(|at| Bill::reader(&nodes[at], key));
        within(secs(30), "the group", bill.when().online()).await;

        let sensor = Reading::producer(&nodes[0]);
        tokio::spawn(async move {
            let mut ticks = interval(Duration::from_millis(100));
            for value in 0..1_000_000 {
                ticks.tick().await;
                sensor.send(Reading(value)).await.unwrap();
            }
        });

        let mut readings = Reading::consumer(&nodes[1]);
        let charges = charge::open(&nodes[1], &Bill::client(&nodes[1], key));
        tokio::spawn(async move {
            while let Some(Reading(value)) = readings.next().await {
                charges.submit(value).await.unwrap();
            }
        });
        tokio::spawn(Bill::client(&nodes[6], key).lines().after(Offset::START).count());

        let expected = [
            "billing > board: reader flows.bill 5",
            "billing > mailer: outbox flows.bill 5",
            "gateway > billing: pipeline flows.charge 5",
            "gateway > pool: pipeline flows.charge 10",
            "mailer > billing: client flows.bill 0",
            "sensor > gateway: stream flows.reading 10",
        ];
        assert_eq!(measure(&nodes).await, expected);

        // The source still takes items, and none gets further.
        drop(handler);
        let flows = measure(&nodes).await;
        let moving = Vec::from_iter(flows.iter().filter(|flow| !flow.ends_with(" 0")));
        assert_eq!(moving, ["sensor > gateway: stream flows.reading 10"]);
    });
}
