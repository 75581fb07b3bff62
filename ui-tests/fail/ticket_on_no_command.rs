#[mosaik::group_state("a", quorum = 3)]
#[derive(Default, Clone)]
pub struct Counter {
    total: u64,
}

#[mosaik::group_state]
impl Counter {
    #[require_ticket(staff())]
    pub fn total(&self) -> u64 {
        self.total
    }

    #[require_ticket]
    pub fn reset(&mut self) {
        self.total = 0;
    }
}

fn main() {}
