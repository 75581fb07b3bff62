//! The examples of the README, except the whole programs, which are in `examples/`.

mod scores {
    use mosaik::Network;

    use mosaik::collections::Map;

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("readme-scores")).offline().build().await?;
        let other = Network::builder(crate::own("readme-scores")).offline().build().await?;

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
