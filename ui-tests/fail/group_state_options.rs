#[mosaik::group_state(
    "a",
    quorum = 3,
    storage = "file",
    max_voters = 0,
    snapshot_every = "often",
    require_ticket = "staff",
    consensus = "fast",
    version = "1.2",
    color = "red"
)]
#[derive(Clone, Default)]
pub struct Disk;

#[mosaik::group_state]
impl Disk {}

#[mosaik::group_state("b", quorum = 3, storage = "tape", version = 4_294_967_296)]
#[derive(Clone, Default)]
pub struct Tape;

#[mosaik::group_state]
impl Tape {}

#[mosaik::group_state("migrated.a", quorum = 1, migrate = from_v1)]
#[derive(Clone)]
struct WithoutVersion;

#[mosaik::group_state]
impl WithoutVersion {}

#[mosaik::group_state("migrated.b", quorum = 1, version = 2, migrate = "from_v1")]
#[derive(Clone)]
struct Quoted;

#[mosaik::group_state]
impl Quoted {}

fn from_v1(_: mosaik::groups::NoOp) -> WithoutVersion {
    WithoutVersion
}

fn main() {}
