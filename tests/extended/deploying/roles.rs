//! The readiness of nodes with roles.

use std::any::Any;

use mosaik::{
    Network,
    groups::{Connect, Observe},
    network::Roles,
    testing::Simulation,
};
use mosaik_extended_tests::chain::{Chain, check, key};
use mosaik_tests::{secs, within};
use tokio::time::sleep;

use super::{reasons, simulated, start};

const ROLES: [(&str, u16); 4] =
    [("ingress", 1), ("validator", 1), ("sequencer", 3), ("replica", 1)];

/// Starts the wanted nodes of a role, and returns the handles that they hold.
async fn start_role(
    simulation: &Simulation,
    nodes: &mut Vec<Network>,
    (role, wanted): (&str, u16),
) -> Vec<Box<dyn Any>> {
    let mut handles = Vec::<Box<dyn Any>>::new();
    for _ in 0..wanted {
        let roles = Roles::new(ROLES).unwrap().run(role).unwrap();
        let node = start(simulation.builder().with_roles(roles), nodes.first()).await;

        handles.push(match role {
            "ingress" => Box::new(Chain::client(&node, key())),
            "validator" => Box::new(check::serve(&node).unwrap()),
            "sequencer" => Box::new(Chain::join(&node, key())),
            _ => Box::new(Chain::reader(&node, key())),
        });
        nodes.push(node);
    }
    handles
}

/// Returns one of the 24 orders of the roles.
fn start_order(mut number: usize) -> Vec<(&'static str, u16)> {
    let mut rest = ROLES.to_vec();
    let mut order = Vec::new();
    while !rest.is_empty() {
        let count = rest.len();
        order.push(rest.remove(number % count));
        number /= count;
    }
    order
}

#[test]
#[ignore = "long"]
fn roles_become_ready_in_each_start_order() {
    for number in 0..24 {
        simulated(async |simulation| {
            let order = start_order(number);
            let mut nodes = Vec::new();
            let mut handles = Vec::new();

            for role in &order {
                handles.push(start_role(&simulation, &mut nodes, *role).await);
                sleep(secs(2)).await;
                for node in &nodes {
                    assert!(
                        !reasons(node).contains("has not opened"),
                        "{order:?}: {}",
                        reasons(node)
                    );
                }
            }

            // Founding the group takes a few seconds.
            sleep(secs(4)).await;
            for node in &nodes {
                assert_eq!(reasons(node), "", "{order:?}: {:?}", node.roles());
            }
        });
    }
}

#[test]
fn node_waits_only_for_the_groups_of_its_own_role() {
    simulated(async |simulation| {
        let mut nodes = Vec::new();
        let _members = start_role(&simulation, &mut nodes, ("sequencer", 3)).await;
        within(secs(30), "the group", nodes[0].readiness().wait()).await.unwrap();

        let idle = |role| {
            let roles = Roles::new(ROLES).unwrap().run(role).unwrap();
            start(simulation.builder().with_roles(roles), &nodes)
        };
        let (validator, sequencer) = tokio::join!(idle("validator"), idle("sequencer"));
        sleep(secs(2)).await;

        assert_eq!(reasons(&validator), "");
        assert!(reasons(&sequencer).contains("has not opened yet"), "{}", reasons(&sequencer));
    });
}
