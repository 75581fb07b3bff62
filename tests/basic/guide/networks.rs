//! The examples of the chapter on networks.

mod node {
    use mosaik::Network;

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder("my-app")
            .secret("q8R0ZtJ3b1uE5yXw2KfNcA") // a random one: the name alone lets nobody in
            .offline() // no relays, no address services, no DHT
            .build()
            .await?;
        println!("{}", network.local().ticket()); // for another node's --bootstrap
        network.shutdown().await; // tells the others and waits
        Ok(())
    }
}

mod servers {
    use mosaik::{Network, iroh::RelayMode};

    fn example() -> anyhow::Result<()> {
        let builder = Network::builder("my-app")
            .secret("q8R0ZtJ3b1uE5yXw2KfNcA")
            .with_relay_mode(RelayMode::custom(["https://relay.example.org".parse()?]))
            .with_address_server("https://addresses.example.org/pkarr".parse()?);
        drop(builder);
        Ok(())
    }
}

mod relays {
    use mosaik::{Network, iroh::RelayMode, network::AddressServices};

    fn example() -> anyhow::Result<()> {
        let builder = Network::builder("my-app")
            .secret("q8R0ZtJ3b1uE5yXw2KfNcA")
            .with_relay_mode(RelayMode::custom(["https://relay.example.org".parse()?]))
            .with_address_services(AddressServices::Disabled); // iroh's servers hear nothing of this node
        drop(builder);
        Ok(())
    }
}
