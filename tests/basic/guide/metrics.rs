//! The examples of the chapter on metrics.

mod exporter {
    use mosaik::Network;

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder("my-app")
            .offline()
            .with_prometheus_addr("127.0.0.1:0".parse()?) // 0: a free port
            .build()
            .await?;
        println!("http://{}/metrics", network.prometheus_addr().expect("it was asked for"));
        Ok(())
    }
}
