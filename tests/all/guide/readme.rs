//! The examples of the README, except the whole program, which is `examples/hello.rs`.

mod scores {
    use mosaik::Network;

    use mosaik::collections::Map;

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network =
            Network::builder(crate::guide::own("readme-scores")).offline().build().await?;
        let other = Network::builder(crate::guide::own("readme-scores")).offline().build().await?;

        let scores = Map::<String, u64>::new(&network, "game.scores");
        let version = scores.insert("alice".into(), 100).await?;

        let network = other;
        // On another machine:
        let scores = Map::<String, u64>::reader(&network, "game.scores");
        scores.when().reaches(version).await;
        assert_eq!(scores.get(&"alice".into()), Some(100));
        Ok(())
    }
}

mod counter {
    use mosaik::{Network, groups::GroupKey};

    #[mosaik::group_state("shop.counter", quorum = 3)] // replicated with Raft
    #[derive(Default, Clone)]
    pub struct Counter {
        count: u64,
    }

    #[mosaik::group_state]
    impl Counter {
        pub fn increment(&mut self) -> u64 {
            self.count += 1;
            self.count
        }
    }

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let build = || Network::builder(crate::guide::own("readme-counter")).offline().build();
        let (network, second, third) = (build().await?, build().await?, build().await?);
        let _others =
            [&second, &third].map(|node| Counter::join(node, GroupKey::from_secret("open sesame")));

        // On three machines or more:
        let counter = Counter::join(&network, GroupKey::from_secret("open sesame"));
        let count = counter.increment().await?; // applied once, even if the leader crashes

        assert_eq!(count, 1);
        Ok(())
    }
}
