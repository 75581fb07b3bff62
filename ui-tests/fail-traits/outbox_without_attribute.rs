#[mosaik::group_state("shop", quorum = 3)]
#[derive(Clone, Default)]
struct Shop {
    sold: mosaik::groups::Outbox<u64>,
}

#[mosaik::group_state]
impl Shop {
    pub fn buy(&mut self) {}
}

#[mosaik::group_state("log", quorum = 3)]
#[derive(Clone, Default)]
struct Log<T: Clone> {
    lines: mosaik::groups::Outbox<T>,
}

#[mosaik::group_state]
impl<T: Clone + Sync> Log<T> {
    pub fn clear(&mut self) {}
}

fn subscribe(shop: &ShopHandle) {
    let _ = shop.sold().subscribe("mailer");
}

fn main() {}
