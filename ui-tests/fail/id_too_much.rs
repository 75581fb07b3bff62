const A: mosaik::UniqueId = mosaik::unique_id!("a", "b");

fn main() {}
