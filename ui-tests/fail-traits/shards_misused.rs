use mosaik::{Network, groups::ClientOf, pipelines::End, shards::Mail};

#[mosaik::group_state("wallet", quorum = 3, shards = 4, key = String)]
#[derive(Clone, Default)]
struct Wallet {
    coins: u64,
    mail: Mail<Self>,
}

#[mosaik::group_state]
impl Wallet {
    #[key(coins)]
    pub fn key_of_another_type(&mut self, coins: u64) {
        self.coins += coins;
    }

    #[key(player)]
    pub fn calls_a_handler(&mut self, player: String) {
        self.credit(player);
    }

    #[mail(player)]
    fn credit(&mut self, player: String) {
        self.coins += player.len() as u64;
    }

    pub fn reset(&mut self) {
        self.coins = 0;
    }
}

fn command_without_a_key(network: &Network) {
    network.sharded_client::<Wallet>().reset();
}

fn as_one_group(network: &Network) {
    let _ = network.join::<Wallet>();
    let _ = network.client::<Wallet>();
    let _ = network.reader::<Wallet>();
}

fn as_the_end_of_a_pipeline(shard: &ClientOf<Wallet>) {
    let _ = End::method(&**shard, |wallet, player| wallet.calls_a_handler(player));
}

fn main() {}
