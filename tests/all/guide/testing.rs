//! The examples of the chapter on testing.

mod loopback {
    use mosaik::{Network, futures::StreamExt};

    #[mosaik::network_test]
    async fn a_reading_arrives(nodes: [Network; 2]) {
        let producer = nodes[0].streams().produce::<f64>();
        let mut consumer = nodes[1].streams().consume::<f64>();
        producer.send(21.5).await.unwrap();
        assert_eq!(consumer.next().await, Some(21.5));
    }
}

mod simulated {
    use mosaik::{Network, futures::StreamExt};
    #[mosaik::network_test(sim, seed = 7, seeds = 20)]
    async fn readings_survive_a_partition(nodes: [Network; 3]) {
        let producer = nodes[0].streams().produce::<u64>();
        let mut consumer = nodes[1].streams().consume::<u64>();
        producer.when().subscribed().await;
        nodes.partition(&[&[0], &[1, 2]]);
        producer.send(1).await.unwrap();
        nodes.heal();
        assert_eq!(consumer.next().await, Some(1));
    }
}

mod faults {
    use mosaik::testing::{Faults, LinkQuality};
    use mosaik::{Network, futures::StreamExt};
    use std::time::Duration;

    fn go_by_satellite(nodes: &[Network]) {
        let satellite = LinkQuality::default()
            .with_latency(Duration::from_millis(300))
            .with_jitter(Duration::from_millis(40))
            .with_loss(0.05)
            .with_bandwidth(250_000);
        nodes.set_links(satellite);
    }

    #[mosaik::network_test(sim, seed = 1)]
    async fn it_comes_back(mut nodes: [Network; 3]) {
        go_by_satellite(&nodes);
        nodes.crash(2);
        tokio::time::sleep(Duration::from_secs(10)).await;
        nodes.restart(2).await;
        let producer = nodes[2].streams().produce::<u64>();
        let mut consumer = nodes[0].streams().consume::<u64>();
        producer.send(1).await.unwrap();
        assert_eq!(consumer.next().await, Some(1));
    }
}

mod disks {
    use mosaik::{Network, collections::Map};

    #[mosaik::network_test(sim, disk, seeds = 5)]
    async fn a_write_survives_a_power_cut(mut nodes: [Network; 1]) {
        let scores = Map::<String, u64>::writer(&nodes[0], "game.scores");
        scores.when().online().await;
        scores.insert("ada".into(), 7).await.unwrap();
        nodes.cut_power(0);
        nodes.restart(0).await;
        let scores = Map::<String, u64>::writer(&nodes[0], "game.scores");
        scores.when().online().await;
        assert_eq!(scores.get(&"ada".into()), Some(7));
    }
}

mod simulations {
    use mosaik::testing::simulate;

    #[test]
    fn runs() {
        simulate(7, async |simulation| {
            let nodes = simulation.nodes(5).await;
            println!("{:?}", simulation.traffic(&nodes[0]));
        });
    }
}
