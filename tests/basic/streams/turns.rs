//! Several producers of a consumer that is slower than one of them.

use mosaik::Network;
use mosaik_tests::secs;
use tokio::time::sleep;

#[mosaik::network_test(sim)]
async fn fast_producer_delays_another_by_one_turn_at_most(nodes: [Network; 3]) {
    let mut consumer = nodes[0].streams().consume::<u64>();
    let fast = nodes[1].streams().producer::<u64>().with_buffer_size(20_000).build().unwrap();
    let slow = nodes[2].streams().produce::<u64>();
    slow.when().online().await;
    for _ in 0..20_000 {
        fast.send(0).await.unwrap();
    }
    sleep(secs(1)).await;
    assert_eq!(consumer.recv().await, Some(0));

    slow.send(1).await.unwrap();
    sleep(secs(1)).await;
    let mut ahead = 0;
    while consumer.recv().await == Some(0) {
        ahead += 1;
    }
    assert!(ahead <= 512, "{ahead}");
}
