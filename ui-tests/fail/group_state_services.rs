use mosaik::groups::Outbox;

#[mosaik::group_state("elastic", quorum = elastic)]
#[derive(Clone)]
struct Elastic {
    #[outbox(keep = 5)]
    sold: Outbox<u8>,
}

#[mosaik::group_state]
impl Elastic {}

#[mosaik::group_state("limits", quorum = 1, clients = "anyone")]
#[derive(Clone)]
struct Limits {
    #[outbox(keep = "64 MB", keep = 0)]
    sold: Outbox<u8>,
    #[outbox(retain = 5)]
    bought: Outbox<u8>,
}

#[mosaik::group_state]
impl Limits {}

#[mosaik::group_state("unnamed", quorum = 1)]
#[derive(Clone)]
struct Unnamed(#[outbox] Outbox<u8>);

#[mosaik::group_state]
impl Unnamed {
    #[timer(every = "1 hour")]
    fn without_unit(&mut self) {}

    #[timer(at = "noon")]
    fn literal(&mut self) {}

    #[timer(at = None, every = "1h")]
    fn both(&mut self) {}

    #[timer(every = "1h")]
    pub fn public(&mut self) {}

    #[timer(every = "1h")]
    fn with_argument(&mut self, _lot: u64) {}

    #[timer(every = "1h")]
    fn with_result(&mut self) -> u64 {
        0
    }
}

fn main() {}
