//! Splitting and migrating by a restore.

use std::cell::Cell;

use futures::TryStreamExt;
use mosaik::{
    groups::MemberRefusal,
    shards::{Manifest, Split},
    testing::simulate,
};

use super::{backup::Backup, *};

const ACCOUNTS: u32 = 100;

/// Declares a bank that counts its coins, with these options and further fields and methods.
macro_rules! bank {
    ($name:ident [$($options:tt)*] {$($fields:tt)*} $(#[$key:meta])? fn deposit($account:ident); $($methods:tt)*) => {
        #[mosaik::group_state("bank", $($options)*)]
        #[derive(Clone, Debug, Default)]
        pub struct $name {
            accounts: OrdMap<u32, u64>,
            issued: u64,
            #[outbox(keep = 1000)]
            deposits: Outbox<u32>,
            $($fields)*
        }

        #[mosaik::group_state]
        impl $name {
            $(#[$key])?
            pub fn deposit(&mut self, $account: u32, coins: u64) -> u64 {
                self.deposits.push($account);
                self.issued += coins;
                let balance = self.accounts.entry($account).or_default();
                *balance += coins;
                *balance
            }

            /// Returns the coins that were issued, those in accounts, and the number of events.
            pub fn audit(&self) -> [u64; 3] {
                [self.issued, self.accounts.values().sum(), self.deposits.len() as u64]
            }

            $($methods)*
        }
    };
}

bank!(Plain [quorum = 1, storage = "disk"] {} fn deposit(account););
bank!(Two [quorum = 3, shards = 2, key = u32] {} #[key(account)] fn deposit(account););
bank!(Three [quorum = 3, shards = 3, key = u32] {} #[key(account)] fn deposit(account););
bank!(Four [quorum = 3, shards = 4, key = u32] {} #[key(account)] fn deposit(account););
bank!(Six [quorum = 3, shards = 6, key = u32, retain = Self::retain] {}
    #[key(account)] fn deposit(account);

    fn retain(&mut self, split: &Split<Self>) {
        self.accounts = self.accounts.clone().into_iter().filter(|(key, _)| split.keeps(key)).collect();
        self.issued *= u64::from(split.is_first());
    }
);
bank!(Mailing [quorum = 3, shards = 32, key = u32, retain = Self::retain, version = 1, compatible_with = 0] {
        #[serde(default)]
        mail: Mail<Self>,
        #[serde(default)]
        ticks: u64,
    }
    #[key(account)] fn deposit(account);

    #[key(from)]
    pub fn give(&mut self, from: u32, to: u32) {
        self.accounts[&from] -= 1;
        self.mail.credit(to);
    }

    /// If it ran before the restore, its shard would refuse that.
    #[timer(every = "2s")]
    fn tick(&mut self) {
        self.ticks += 1;
    }

    pub fn ticks(&self) -> u64 {
        self.ticks
    }

    #[mail(to)]
    fn credit(&mut self, to: u32) {
        self.accounts[&to] += 1;
    }

    fn retain(&mut self, split: &Split<Self>) {
        self.accounts = self.accounts.clone().into_iter().filter(|(key, _)| split.keeps(key)).collect();
        self.issued *= u64::from(split.is_first());
    }
);
bank!(Cents [quorum = 3, shards = 2, key = u32, version = 1, migrate = to_cents] {}
    #[key(account)] fn deposit(account);
);

fn to_cents(old: Two) -> Cents {
    let accounts = old.accounts.into_iter().map(|(key, coins)| (key, coins * 100)).collect();
    Cents { accounts, issued: old.issued * 100, deposits: old.deposits }
}

fn sum(audits: Vec<[u64; 3]>) -> [u64; 3] {
    [0, 1, 2].map(|at| audits.iter().map(|audit| audit[at]).sum())
}

/// Founds two shards, in which each account has one coin.
async fn two_shards(simulation: Simulation) -> Cluster {
    let cluster = Cluster::founded::<Two>(simulation, 3).await;
    let bank = cluster.nodes[0].shards().client::<Two>(key());
    try_join_all((0..ACCOUNTS).map(|account| bank.deposit(account, 1))).await.unwrap();
    cluster
}

#[test]
fn group_that_is_split_into_32_applies_no_once_call_twice() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::empty::<Mailing>(simulation).await;
        let node = cluster.simulation.builder_with_disk().build().await.unwrap();
        let plain = Plain::join(&node, key());
        plain.when().online().await;
        let deposits =
            (0..ACCOUNTS).map(|account| plain.once(account.to_string()).deposit(account, 1));
        try_join_all(deposits).await.unwrap();

        let mut file = Vec::new();
        plain.backup(&mut file).await.unwrap();
        let manifest = Manifest::of_group("bank", &file[..]).await.unwrap();
        cluster.add(3).await;
        Backup { manifest, files: vec![file] }.restore(&cluster).await.unwrap();

        let bank = cluster.nodes[0].shards().client::<Mailing>(key());
        let repeated =
            (0..ACCOUNTS).map(|account| bank.once(account.to_string()).deposit(account, 1));
        assert_eq!(try_join_all(repeated).await.unwrap(), [1; ACCOUNTS as usize]);
        assert_eq!(sum(bank.audit().await.unwrap()), [u64::from(ACCOUNTS); 3]);

        let first = bank.deposits().subscribe("reader").try_next().await.unwrap().unwrap();
        assert_eq!((first.shard(), *first), (0, 0));
        bank.give(1, 2).await.unwrap();
        within(async { while bank.deposit(2, 0).await.unwrap() != 2 {} }).await;
    });
}

#[test]
fn timer_runs_in_each_shard_once_that_is_restored() {
    simulate(1, async |simulation| {
        let mut cluster = two_shards(simulation).await;
        let Backup { manifest, files } = Backup::of(&cluster.nodes[0], true).await.unwrap();
        cluster.replace_hosts::<Mailing>().await;

        // The first reading of each file only checks it. At the next, shards wait for theirs.
        let opened = Cell::new(0);
        let open = async |file| {
            if opened.replace(opened.get() + 1) == files.len() {
                sleep(secs(5)).await;
            }
            Ok(&files[file as usize][..])
        };
        let inspector = cluster.nodes[0].inspector();
        inspector.restore_service(&manifest, key(), 3, secs(30), open).await.unwrap();

        let bank = cluster.nodes[0].shards().client::<Mailing>(key());
        sleep(secs(2)).await;
        let before = bank.ticks().await.unwrap();
        sleep(secs(6)).await;
        for (before, after) in before.into_iter().zip(bank.ticks().await.unwrap()) {
            // The queries take time too.
            assert!((3..=4).contains(&(after - before)), "from {before} to {after}");
        }
    });
}

#[test]
fn only_a_final_backup_is_split_into_a_multiple_with_retain() {
    simulate(1, async |simulation| {
        let mut cluster = two_shards(simulation).await;
        let running = Backup::of(&cluster.nodes[0], false).await.unwrap();
        let last = Backup::of(&cluster.nodes[0], true).await.unwrap();
        assert!(cluster.nodes[0].shards().client::<Two>(key()).deposit(0, 1).await.is_err());

        cluster.replace_hosts::<Three>().await;
        assert_fails(last.restore(&cluster).await, "or a multiple");
        cluster.replace_hosts::<Four>().await;
        assert_fails(last.restore(&cluster).await, "add `retain`");
        cluster.replace_hosts::<Six>().await;
        assert_fails(running.restore(&cluster).await, "--final");
        last.restore(&cluster).await.unwrap();

        let bank = cluster.nodes[0].shards().client::<Six>(key());
        assert_eq!(sum(bank.audit().await.unwrap()), [u64::from(ACCOUNTS); 3]);
        let balances = try_join_all((0..ACCOUNTS).map(|account| bank.deposit(account, 0))).await;
        assert_eq!(balances.unwrap(), [1; ACCOUNTS as usize]);
    });
}

#[test]
fn shards_migrate_by_a_final_backup_and_not_in_place() {
    simulate(1, async |simulation| {
        let mut cluster = two_shards(simulation).await;
        let running = Backup::of(&cluster.nodes[0], false).await.unwrap();
        let last = Backup::of(&cluster.nodes[0], true).await.unwrap();

        cluster.open = |node| node.shards().host::<Cents>(key());
        cluster.restart(1).await;
        let refusal = cluster.report(1).founding.unwrap_err();
        assert!(refusal.contains("do not migrate in place"), "{refusal}");

        cluster.replace_hosts::<Cents>().await;
        assert_fails(running.restore(&cluster).await, "--final can be migrated");
        cluster.replace_hosts::<Cents>().await;
        last.restore(&cluster).await.unwrap();

        for node in cluster.hosts.len() - 3..cluster.hosts.len() {
            cluster.restart(node).await;
        }
        let bank = cluster.nodes[0].shards().client::<Cents>(key()).with_timeout(secs(60));
        assert_eq!(sum(bank.audit().await.unwrap()), [10_000, 10_000, 100]);
    });
}

#[test]
fn final_backup_waits_for_the_mail() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let [from, to, ..] = fund(&bank).await[..] else { panic!() };

        PANICS.set(true);
        bank.transfer(from, to, POISON).await.unwrap().unwrap();
        assert_fails(Backup::of(&cluster.nodes[0], true).await, "bank/0 still has mail under way");
        assert_eq!(bank.deposit(to, 0).await.unwrap(), 1000, "nothing is frozen");

        PANICS.set(false);
        assert!(Backup::of(&cluster.nodes[0], true).await.unwrap().manifest.is_final);
        assert_eq!(bank.balance(to).await.unwrap(), 1000 + POISON);
    });
}

#[test]
fn final_backup_finds_a_moment_between_two_mails() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let accounts = fund(&bank).await;

        let backup = async {
            sleep(secs(5)).await;
            Backup::of(&cluster.nodes[0], true).await
        };
        tokio::select! {
            () = transfer_for_ever(&bank, &accounts, 1) => unreachable!(),
            backup = backup => assert!(backup.unwrap().manifest.is_final),
        }
        assert_funds_are_whole(&bank).await;
    });
}

#[test]
fn final_backup_outlasts_a_host_that_dies_between_two_freezes() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let accounts = fund(&bank).await;

        // A host's shards are frozen one after the other.
        let host = &cluster.nodes[1];
        let (_, first) = cluster.leader(cluster.report(1).led[0]).await;
        let is_frozen = async || {
            let members = host.inspector().status(host.local().id()).await.unwrap().members;
            let member = members.iter().find(|member| member.declaration.id == first).unwrap();
            member.operation.refusal == Some(MemberRefusal::Frozen)
        };
        let crash = async {
            while !is_frozen().await {
                sleep(Duration::from_millis(1)).await;
            }
            cluster.nodes.crash(1);
        };
        let (backup, ()) = tokio::join!(Backup::of(&cluster.nodes[0], true), within(crash));

        assert!(backup.unwrap().manifest.is_final);
        for account in accounts {
            let error = bank.deposit(account, 1).await.unwrap_err().to_string();
            assert!(error.contains("frozen"), "{error}");
        }
    });
}

#[test]
fn final_backup_fails_if_the_service_is_resumed_meanwhile() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let [from, to, ..] = fund(&bank).await[..] else { panic!() };

        let resume = async |shard| {
            if shard == 0 {
                let (host, group) = (cluster.nodes[1].local().id(), cluster.report(1).groups[0]);
                cluster.nodes[0].inspector().set_frozen(host, group, &key(), false).await.unwrap();
                bank.transfer(from, to, 1).await.unwrap().unwrap();
            }
        };
        assert_fails(Backup::with(&cluster.nodes[0], true, resume).await, "bank/0 has sent mail");
    });
}
