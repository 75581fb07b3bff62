const ID: mosaik::UniqueId = mosaik::unique_id!("id");

#[mosaik::stream(id = ID, only = "producer")]
pub struct WithoutDatum(u8);

#[mosaik::stream("both", datum = u8, id = ID, only = "reader")]
pub struct TwoIds;

#[mosaik::stream(datum = u8, only = "producer", include_local = true, producer(require = |_| true))]
pub struct Sent;

#[mosaik::stream(datum = u8, only = "consumer", buffer = 8, producer(online_when = |c| c))]
pub struct Received;

#[mosaik::function(only = "handler")]
async fn served() {}

fn open(network: &mosaik::Network) {
    Sent::consumer(network);
    served::caller(network);
}

fn main() {}
