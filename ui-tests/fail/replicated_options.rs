#[mosaik::replicated("a", quorum = 2, storage = "file", size = 3)]
pub struct A {
    pub values: Vec<u64>,
}

#[mosaik::replicated("", max_voters = 0, version = "two", require_ticket = "staff")]
pub struct B {
    pub values: Vec<u64>,
}

#[mosaik::replicated(quorum = "three", consensus = 3)]
pub struct C {
    pub values: Vec<u64>,
}

fn main() {}
