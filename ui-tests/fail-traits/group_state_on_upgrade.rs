#[mosaik::group_state("till", quorum = 1, on_upgrade = fill)]
#[derive(Clone)]
struct Till;

#[mosaik::group_state]
impl Till {}

fn fill(till: Till) -> Till {
    till
}

fn main() {}
