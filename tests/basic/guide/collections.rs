//! The examples of the chapter on collections.

mod two_handles {
    use mosaik::{Network, collections::Map};

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-collections")).offline().build().await?;
        let other = Network::builder(crate::own("guide-collections")).offline().build().await?;
        // On one machine:
        let scores = Map::<String, u64>::new(&network, "game.scores");
        scores.when().online().await;
        let version = scores.insert("alice".into(), 100).await?;

        let network = other;
        // On another:
        let reader = Map::<String, u64>::reader(&network, "game.scores");
        reader.when().reaches(version).await;
        assert_eq!(reader.get(&"alice".into()), Some(100));
        Ok(())
    }
}

mod events {
    use mosaik::collections::{CollectionEvent, Map};

    async fn watch(scores: Map<String, u64>) {
        let mut events = scores.events();
        while let Ok(event) = events.recv().await {
            if let CollectionEvent::QuorumLost { left, needed, .. } = event {
                eprintln!("{left} writers are left, {needed} are needed");
            }
        }
    }
}

mod replicated {
    use mosaik::Network;

    #[mosaik::replicated("game.world")]
    pub struct World {
        pub players: Map<u64, String>,
        pub events: Vec<String>,
        pub banned: Set<u64>,
        /// Any other type that is serde's is a cell.
        pub motd: String,
    }

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-replicated")).offline().build().await?;
        let world = World::writer(&network); // World::reader(&network) has no write methods
        world.when().online().await;
        world.players().insert(7, "alice".into()).await?;

        let left = world
            .transaction(|tx| {
                let player = tx.players().take(&7);
                tx.events().push_back("somebody has left".into());
                tx.require(!tx.banned().contains(&7), "banned")?;
                Ok(player)
            })
            .await?;
        assert_eq!(left.as_deref(), Some("alice"));
        assert_eq!(world.read(|world| (world.players.len(), world.events.len())), (0, 1));
        Ok(())
    }
}

mod jobs {
    use mosaik::{Network, collections::WorkQueue};

    fn make_thumbnail(_: &str) {}

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-jobs")).offline().build().await?;

        let jobs = WorkQueue::<String>::new(&network, "thumbnails");
        jobs.push("cat.jpg".into()).await?;

        // On any node:
        let job = jobs.take().await?; // waits for one
        make_thumbnail(&job);
        job.done().await?; // it is gone

        assert!(jobs.is_empty());
        Ok(())
    }

    #[mosaik::replicated("guide.results")]
    struct Office {
        jobs: WorkQueue<u64>,
        results: Vec<u64>,
    }

    #[tokio::test]
    async fn results() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-results")).offline().build().await?;
        let office = Office::writer(&network);
        office.jobs().push(7).await?;
        let job = office.jobs().take().await?;
        let finish = |tx: &OfficeTx<'_>| {
            tx.require(tx.jobs().done(&job), "somebody else has it")?;
            tx.results().push_back(*job);
            Ok(())
        };
        office.transaction(finish).await?;
        assert_eq!(office.results().iter().collect::<std::vec::Vec<_>>(), [7]);
        Ok(())
    }
}
