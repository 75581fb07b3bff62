//! Whole markets, on a simulated network and in virtual time.

use futures::future::{join_all, try_join_all};

use super::*;
use crate::{crowd, matcher};

const MATCHERS: usize = 3;
const TRADERS: usize = 2;

/// Runs a market, calls `fault` with the index of the leading matcher's node, and audits the
/// result. The last node is the auditor.
async fn survives(nodes: &[Network], fault: impl AsyncFnOnce(usize, &mut Auditor)) {
    let (matchers, others) = nodes.split_at(MATCHERS);
    let mut auditor = Auditor::watch(&others[TRADERS]);
    let matching = join_all(matchers.iter().map(matcher::run));
    let trading = try_join_all(others[..TRADERS].iter().map(|node| crowd::trade(node, 100)));
    let audit = async {
        auditor.until(|auditor| auditor.matching().is_some()).await.unwrap();
        trades(&mut auditor, 30).await;
        let member = matchers[0].join::<Engine>();
        let leader = member.when().leader_elected().await;
        let leading = nodes.iter().position(|node| node.local().id() == leader).unwrap();
        fault(leading, &mut auditor).await;
        trades(&mut auditor, 30).await;
        auditor.close_market().await.unwrap();
        auditor.until(|auditor| auditor.is_settled(TRADERS)).await.unwrap();
        assert_eq!(auditor.evidence().errors(), [""; 0]);
    };
    tokio::select! {
        _ = matching => panic!("the matchers have ended"),
        ended = trading => panic!("a trader has ended: {ended:?}"),
        () = audit => {}
    }
}

/// Waits for `more` further trades.
async fn trades(auditor: &mut Auditor, more: usize) {
    let before = auditor.filled();
    auditor.until(|auditor| auditor.filled() >= before + more).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1, seeds = 2)]
async fn every_order_is_accounted_for_when_the_leader_crashes(nodes: [Network; 6]) {
    survives(&nodes, async |leading, _| nodes.crash(leading)).await;
}

#[mosaik::network_test(sim, seed = 1, seeds = 2)]
async fn every_order_is_accounted_for_when_the_leader_is_partitioned(nodes: [Network; 6]) {
    // The traders can reach both the old and the new leader.
    let others = |leading| (0..MATCHERS).filter(move |matcher| *matcher != leading);
    survives(&nodes, async |leading, auditor| {
        for other in others(leading) {
            nodes.cut(leading, other);
            nodes.cut(other, leading);
        }
        trades(auditor, 60).await;
        nodes.heal();
    })
    .await;
}
