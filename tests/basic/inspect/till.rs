//! Two builds of one group, which give different results.

/// A program that adds a fee.
pub(crate) mod old {
    #[mosaik::group_state("results.till", quorum = 3)]
    #[derive(Clone, Default)]
    pub struct Till(pub u64);

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self, amount: u64) {
            self.0 += amount + 1;
        }
    }
}

/// Its fix, with the same types and version.
pub(crate) mod new {
    #[mosaik::group_state("results.till", quorum = 3)]
    #[derive(Clone, Default)]
    pub struct Till(pub u64);

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self, amount: u64) {
            self.0 += amount;
        }
    }
}
