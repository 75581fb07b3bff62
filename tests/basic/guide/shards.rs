//! The examples of the chapter on shards.

use mosaik::{
    Network,
    imbl::OrdMap,
    shards::{LocalShards, Mail, MailFull, Split},
};

type Player = String;

#[mosaik::group_state("wallet", quorum = 3, shards = 32, key = Player)]
#[derive(Clone, Debug, Default)]
pub struct Wallet {
    // Only the accounts of this shard.
    accounts: OrdMap<Player, u64>,
    mail: Mail<Self>,
}

#[mosaik::group_state]
impl Wallet {
    #[key(player)]
    pub fn deposit(&mut self, player: Player, coins: u64) {
        *self.accounts.entry(player).or_default() += coins;
    }

    #[key(from)]
    pub fn transfer(&mut self, from: Player, to: Player, coins: u64) -> Result<bool, MailFull> {
        self.mail.check_capacity(&to)?;
        let Some(balance) = self.accounts.get_mut(&from).filter(|left| **left >= coins) else {
            return Ok(false);
        };
        *balance -= coins;
        self.mail.credit(to, coins);
        Ok(true)
    }

    // Runs on the shard of `player`.
    #[mail(player)]
    fn credit(&mut self, player: Player, coins: u64) {
        self.deposit(player, coins);
    }

    #[key(player)]
    pub fn balance(&self, player: Player) -> u64 {
        self.accounts.get(&player).copied().unwrap_or(0)
    }

    pub fn total(&self) -> u64 {
        self.accounts.values().sum()
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn hosts_and_a_client(nodes: [Network; 3]) -> anyhow::Result<()> {
    let _others = [nodes[1].host::<Wallet>(), nodes[2].host::<Wallet>()];
    let network = &nodes[0];

    // On three or more nodes, each with a data directory:
    let _host = network.host::<Wallet>();

    // On any node:
    let wallet = network.sharded_client::<Wallet>();
    wallet.online().await;
    wallet.once("request 17").deposit("ann".into(), 100).await?;
    wallet.transfer("ann".into(), "bob".into(), 5).await??;

    // A query without a key returns the result of each shard.
    let totals: Vec<u64> = wallet.total().await?;

    assert_eq!(totals.len(), 32);
    assert_eq!(wallet.balance("ann".into()).await?, 95);
    Ok(())
}

#[test]
fn unit_test() {
    let (ann, bob) = (Player::from("ann"), Player::from("bob"));
    let mut wallet = LocalShards::<Wallet>::default();
    wallet.of(&ann).deposit(ann.clone(), 100);
    assert_eq!(wallet.of(&ann).transfer(ann, bob.clone(), 5), Ok(true));

    wallet.deliver_mail();
    assert_eq!(wallet.of(&bob).balance(bob), 5);
}

#[mosaik::group_state("scores", quorum = 3, shards = 32, key = Player, retain = keep_own)]
#[derive(Clone, Debug, Default)]
pub struct Scores {
    points: OrdMap<Player, u64>,
    games: u64,
}

fn keep_own(scores: &mut Scores, split: &Split<Scores>) {
    let all = std::mem::take(&mut scores.points);
    scores.points = all.into_iter().filter(|(player, _)| split.keeps(player)).collect();

    // What has no key would otherwise be counted several times.
    if !split.is_first() {
        scores.games = 0;
    }
}

#[mosaik::group_state]
impl Scores {
    #[key(player)]
    pub fn win(&mut self, player: Player) {
        *self.points.entry(player).or_default() += 1;
        self.games += 1;
    }
}
