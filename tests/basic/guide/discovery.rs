//! The examples of the chapter on discovery.

mod bootstrap {
    use mosaik::{
        Network,
        discovery::{Config, NodeTicket},
    };

    async fn example(ticket: &str, secret: &str) -> anyhow::Result<()> {
        let entry: NodeTicket = ticket.parse()?;
        let network = Network::builder("my-app")
            .secret(secret)
            .with_discovery(Config::builder().with_bootstrap(entry).with_tags("indoor"))
            .build()
            .await?;

        for peer in network.discovery().catalog().peers() {
            println!("{} produces {} streams", peer.id(), peer.streams().len());
        }
        Ok(())
    }
}

mod tags {
    use mosaik::{Network, tag};

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-tags")).offline().build().await?;
        let discovery = network.discovery();
        discovery.add_tags(tag!("indoor"));
        discovery.add_labels([("zone", "eu"), ("rack", "7")])?;

        let me = discovery.me();
        assert!(me.tags().contains(&tag!("indoor")) && me.tags().contains(&tag!("zone=eu")));

        for peer in discovery.catalog().peers() {
            println!("{} is in zone {}", peer.id(), peer.label("zone").unwrap_or("?"));
        }
        Ok(())
    }
}
