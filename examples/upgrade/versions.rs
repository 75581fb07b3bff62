//! Two versions of one service. A real program has only one: `v2` is `v1` after an edit.

pub mod v1 {
    #[mosaik::data]
    #[derive(Clone)]
    pub struct Order {
        pub number: u64,
    }

    #[mosaik::group_state("examples.shop", quorum = 3)]
    #[derive(Clone, Default)]
    pub struct Shop {
        pub orders: std::collections::BTreeMap<u64, Order>,
    }

    #[mosaik::group_state]
    impl Shop {
        pub fn place(&mut self, order: Order) {
            self.orders.insert(order.number, order);
        }
    }
}

pub mod v2 {
    #[mosaik::data]
    #[derive(Clone)]
    pub struct Order {
        pub number: u64,
        /// New. An `Option` or `#[serde(default)]` is all that a new field needs.
        pub note: Option<String>,
    }

    #[mosaik::group_state("examples.shop", quorum = 3)]
    #[derive(Clone, Default)]
    pub struct Shop {
        pub orders: std::collections::BTreeMap<u64, Order>,
    }

    #[mosaik::group_state]
    impl Shop {
        pub fn place(&mut self, order: Order) {
            self.orders.insert(order.number, order);
        }

        /// New. A new method needs no attribute.
        pub fn all(&self) -> Vec<Order> {
            self.orders.values().cloned().collect()
        }
    }
}
