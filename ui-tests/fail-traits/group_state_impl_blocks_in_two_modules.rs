#[mosaik::group_state("shop", quorum = 3)]
#[derive(Clone, Default)]
struct Shop {
    orders: u64,
}

#[mosaik::group_state]
impl Shop {
    pub fn buy(&mut self) {}
}

mod refunds {
    #[mosaik::group_state]
    impl super::Shop {
        pub fn refund(&mut self) {}
    }
}

fn main() {}
