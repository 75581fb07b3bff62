use mosaik::{collections::Topic, groups::Outbox};

#[mosaik::group_state("shop", quorum = 1)]
#[derive(Clone)]
struct Shop {
    #[outbox]
    sold: Outbox<u8>,
}

#[mosaik::group_state]
impl Shop {}

#[mosaik::replicated("feed", quorum = 3)]
struct Feed {
    #[topic()]
    events: Topic<u8>,
}

fn main() {}
