//! The examples of the chapter on groups.

mod ledger {
    use mosaik::Network;
    use std::collections::BTreeMap;

    use std::time::Duration;

    #[mosaik::group_state("bank.ledger", quorum = 3)]
    #[derive(Default, Clone)]
    pub struct Ledger {
        accounts: BTreeMap<String, u64>,
    }

    #[mosaik::data]
    #[derive(Clone, Debug, PartialEq)]
    pub struct Insufficient {
        pub balance: u64,
    }

    #[mosaik::group_state]
    impl Ledger {
        /// Adds to an account and returns its balance.
        pub fn deposit(&mut self, account: String, amount: u64) -> u64 {
            let balance = self.accounts.entry(account).or_default();
            *balance = balance.saturating_add(amount);
            *balance
        }

        pub fn withdraw(&mut self, account: String, amount: u64) -> Result<u64, Insufficient> {
            let balance = self.accounts.entry(account).or_default();
            *balance = balance.checked_sub(amount).ok_or(Insufficient { balance: *balance })?;
            Ok(*balance)
        }

        pub fn balance(&self, account: String) -> Option<u64> {
            self.accounts.get(&account).copied()
        }
    }

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-groups")).offline().build().await?;
        let second = Network::builder(crate::own("guide-groups")).offline().build().await?;
        let third = Network::builder(crate::own("guide-groups")).offline().build().await?;
        let others = [&second, &third].map(Network::join::<Ledger>);
        // On three nodes:
        let ledger = network.join::<Ledger>();
        ledger.when().online().await;

        let balance = ledger.deposit("ann".into(), 5).await?; // the method's result
        assert_eq!(balance, 5);
        let refused = ledger.withdraw("ann".into(), 9).await?; // the group's error, then the method's
        assert_eq!(refused, Err(Insufficient { balance: 5 }));
        assert_eq!(ledger.balance("ann".into()).await?, Some(5)); // linearizable
        assert_eq!(ledger.read(|state| state.accounts.len()), 1); // local

        use mosaik::groups::WithTimeout;

        let ledger = network.join::<Ledger>().with_timeout(Duration::from_secs(30));
        ledger.deposit("bob".into(), 5).await?;

        let network = Network::builder(crate::own("guide-groups")).offline().build().await?;
        let replica = network.reader::<Ledger>();
        replica.when().online().await;
        assert_eq!(replica.balance("ann".into()).await?, Some(5)); // linearizable
        assert_eq!(replica.read(|state| state.accounts.len())?, 2); // local
        let is_current = replica.staleness() < Duration::from_secs(5);
        assert!(is_current);
        drop(others);
        Ok(())
    }
}

mod leader {
    use mosaik::{Network, groups::Quorum};
    #[mosaik::network_test(sim, seed = 1)]
    async fn runs(nodes: [Network; 3]) {
        let elections = nodes.iter().map(async |network| {
            let group = network.groups().with_key(network.group_key());
            let group = group.with_quorum(Quorum::Strict(3)).join();
            let leader = group.when().leader_elected().await;
            (group, leader)
        });
        let members = futures::future::join_all(elections).await;
        assert!(members.iter().all(|(_, leader)| *leader == members[0].1));
    }
}

mod fencing {
    use mosaik::{Group, groups::NoOp};
    async fn charge(_: u64) -> &'static str {
        "charged"
    }
    async fn example(group: Group<NoOp>) {
        let charged = group
            .while_leader(|token| async move {
                // An outside system refuses a token that is smaller than one that it has seen.
                charge(token.get()).await
            })
            .await;
        let _ = charged;
    }
}

mod raffle {
    use mosaik::{UniqueId, groups::ApplyContext};

    #[mosaik::group_state("guide.raffle", quorum = 3)]
    #[derive(Default, Clone)]
    pub struct Raffle {
        prizes: std::collections::BTreeMap<UniqueId, u64>,
    }

    #[mosaik::group_state]
    impl Raffle {
        /// Issues a ticket with a prize from 1 to 100.
        pub fn draw(&mut self, ctx: &ApplyContext) -> UniqueId {
            let ticket = ctx.unique_id();
            self.prizes.insert(ticket, ctx.rng().range(1..=100));
            ticket
        }
    }

    #[test]
    fn runs() {
        let mut raffle = Raffle::default();
        let ctx = ApplyContext::for_tests();
        assert_ne!(raffle.draw(&ctx), raffle.draw(&ctx));
    }
}
