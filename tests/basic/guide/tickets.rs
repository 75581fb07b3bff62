//! The examples of the chapter on tickets.

mod shared_key {
    use mosaik::Network;

    use mosaik::tickets::{Expiration, SharedKey};

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let here = Network::builder(crate::own("guide-shared-key")).offline().build().await?;
        let there = Network::builder(crate::own("guide-shared-key")).offline().build().await?;

        let key = SharedKey::new("9f86d081884c7d659a2feaa0c55ad015"); // 16 random bytes or more
        let producer = here.streams().producer::<String>().require_ticket(key.clone()).build()?;

        // On the node that wants to consume, or by anybody who knows the key for it:
        let ticket = key.issue(&there.local().id(), Expiration::in_24h());
        there.discovery().add_ticket(ticket)?;

        let mut consumer = there.streams().consume::<String>();
        producer.send("come in".into()).await?;
        assert_eq!(consumer.recv().await.as_deref(), Some("come in"));
        Ok(())
    }
}

mod jwt {
    use mosaik::Network;

    use mosaik::jiff::SignedDuration;
    use mosaik::tickets::{EdDsaSigningKey, Jwt, JwtTicketBuilder};

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let here = Network::builder(crate::own("guide-jwt")).offline().build().await?;
        let there = Network::builder(crate::own("guide-jwt")).offline().build().await?;

        let key = EdDsaSigningKey::random(); // stays in the office
        let members = Jwt::with_key(key.verifying_key()).allow_issuer("office");
        let producer = here.streams().producer::<String>().require_ticket(members).build()?;

        let office =
            JwtTicketBuilder::new(key).issuer("office").expires_in(SignedDuration::from_hours(8));
        there.discovery().add_ticket(office.build(&there.local().id()))?;

        let mut consumer = there.streams().consume::<String>();
        producer.send("come in".into()).await?;
        assert_eq!(consumer.recv().await.as_deref(), Some("come in"));
        Ok(())
    }
}

mod validator {
    use mosaik::{
        Bytes, Network, UniqueId,
        discovery::PeerEntry,
        tickets::{Expiration, InvalidTicket, Ticket, TicketClass, TicketValidator},
        unique_id,
    };

    /// Passes whoever shows its own id, sealed with a key that only the office and the doors know.
    struct DoorKey {
        key: [u8; 32],
    }

    impl DoorKey {
        fn seal(&self, peer: &mosaik::PeerId) -> Bytes {
            let key = UniqueId::from_bytes(self.key);
            Bytes::copy_from_slice(key.derive(peer.as_bytes()).as_bytes())
        }
    }

    impl TicketValidator for DoorKey {
        fn class(&self) -> TicketClass {
            unique_id!("guide.sealed")
        }

        fn signature(&self) -> UniqueId {
            self.class().derive(self.key)
        }

        fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
            if self.seal(peer.id()) == ticket { Ok(Expiration::Never) } else { Err(InvalidTicket) }
        }
    }

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let here = Network::builder(crate::own("guide-tickets")).offline().build().await?;
        let there = Network::builder(crate::own("guide-tickets")).offline().build().await?;
        let office = DoorKey { key: [7; 32] };
        let producer =
            here.streams().producer::<String>().require_ticket(DoorKey { key: [7; 32] }).build()?;

        // On the node that wants to consume; the ticket was made for it by somebody who may.
        let ticket = Ticket::new(office.class(), office.seal(&there.local().id()));
        there.discovery().add_ticket(ticket)?;
        let consumer = there.streams().consume::<String>();
        producer.send("come in".to_string()).await?;
        drop(consumer);
        Ok(())
    }
}

mod members_only {
    use mosaik::{
        Network,
        discovery::Config,
        tickets::{Ticket, TicketValidator},
    };
    async fn example(validator: impl TicketValidator, ticket: Ticket) -> anyhow::Result<()> {
        let network = Network::builder("members-only")
            .require_ticket(validator)
            .with_discovery(Config::builder().with_tickets(ticket))
            .build()
            .await?;
        drop(network);
        Ok(())
    }
}
