use mosaik::collections::{Locks, Topic};

#[mosaik::replicated("elastic")]
struct Elastic {
    events: Topic<u8>,
    locks: Locks<u8>,
}

#[mosaik::replicated("limits", quorum = 3)]
struct Limits {
    #[topic(keep = "64 MB")]
    events: Topic<u8>,
}

#[mosaik::replicated("other", quorum = 3)]
struct Other {
    #[topic(keep = 5)]
    total: u64,
}

fn main() {}
