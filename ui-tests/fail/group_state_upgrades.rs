#[mosaik::group_state("above", quorum = 1, version = 2, compatible_with = 3)]
#[derive(Clone)]
struct Above;

#[mosaik::group_state]
impl Above {}

#[mosaik::group_state("equal", quorum = 1, version = 2, compatible_with = 2)]
#[derive(Clone)]
struct Equal;

#[mosaik::group_state]
impl Equal {}

#[mosaik::group_state("alone", quorum = 1, compatible_with = 0)]
#[derive(Clone)]
struct WithoutVersion;

#[mosaik::group_state]
impl WithoutVersion {}

#[mosaik::group_state("quoted", quorum = 1, version = 2, compatible_with = "1", on_upgrade = "fill")]
#[derive(Clone)]
struct Quoted;

#[mosaik::group_state]
impl Quoted {}

#[mosaik::group_state("negative", quorum = 1, version = 2, compatible_with = -1, upgrade = "manual")]
#[derive(Clone)]
struct Negative;

#[mosaik::group_state]
impl Negative {}

#[mosaik::group_state("flag", quorum = 1, upgrade = false)]
#[derive(Clone)]
struct Flag;

#[mosaik::group_state(on_upgrade = fill)]
impl Flag {}

fn main() {}

#[mosaik::group_state("renamed", quorum = 1)]
#[derive(Clone)]
struct Renamed;

#[mosaik::group_state]
impl Renamed {
    #[serde(rename = "add")]
    pub fn deposit(&mut self, #[serde(skip)] _amount: u64) {}
}
