#[mosaik::group_state("shop", quorum = 3)]
#[derive(Clone, Default)]
struct Shop {
    opened: Option<std::time::Instant>,
}

#[mosaik::group_state]
impl Shop {
    pub fn buy(&mut self) {}
}

fn main() {}
