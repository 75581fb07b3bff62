//! The examples of the chapter on streams.

mod first {
    use mosaik::{Network, futures::StreamExt};

    #[mosaik::stream("sensors.temperature")]
    #[derive(Debug, Clone, PartialEq)]
    pub struct Reading {
        pub sensor: u64,
        pub celsius: f64,
    }

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let (here, there) = (
            Network::builder(crate::own("guide-streams")).offline().build().await?,
            Network::builder(crate::own("guide-streams")).offline().build().await?,
        );
        // On one node, and on another:
        let readings = Reading::producer(&here);
        let mut received = Reading::consumer(&there);
        readings.send(Reading { sensor: 1, celsius: 21.5 }).await?;
        assert_eq!(received.next().await, Some(Reading { sensor: 1, celsius: 21.5 }));
        Ok(())
    }
}

mod named {
    use mosaik::Network;
    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-named")).offline().build().await?;
        let producer =
            network.streams().producer::<(u32, String)>().with_stream_id("log.lines").build()?;
        drop(producer);
        Ok(())
    }
}

mod lag {
    use mosaik::{Network, streams::producer::OnLag};

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-lag")).offline().build().await?;
        let ticks = network.streams().producer::<u64>().on_lag(OnLag::DropOldest).build()?;
        drop(ticks);
        Ok(())
    }
}

mod retain {
    use mosaik::{Network, futures::StreamExt};
    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let (here, there) = (
            Network::builder(crate::own("guide-retain")).offline().build().await?,
            Network::builder(crate::own("guide-retain")).offline().build().await?,
        );
        let streams = here.streams();
        let lines =
            streams.producer::<String>().retain(1).online_when(|c| c.minimum_of(0)).build()?;
        lines.send("first".into()).await?;
        lines.send("last".into()).await?;
        let mut late = there.streams().consume::<String>();
        assert_eq!(late.next().await.as_deref(), Some("last"));
        Ok(())
    }
}

mod preferences {
    use mosaik::{Network, functions::Preference};

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-preferences")).offline().build().await?;
        let prices = network.streams().consumer::<u64>().prefer(Preference::Nearest).build();
        assert!(prices.is_online());
        Ok(())
    }
}

mod share_groups {
    use mosaik::Network;
    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-shares")).offline().build().await?;
        let worker = network.streams().consumer::<String>().in_group("workers").build();
        drop(worker);
        Ok(())
    }
}

mod conditions {
    use mosaik::{Network, tag};

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-require")).offline().build().await?;
        let producer = network
            .streams()
            .producer::<String>()
            .require(|peer| peer.tags().contains(&tag!("indoor")))
            .with_max_consumers(8)
            .online_when(|consumers| consumers.minimum_of(2))
            .build()?;
        drop(producer);
        Ok(())
    }
}
