//! What the nodes and files of other releases can read. Other code names no release.

mod directory;
mod level;
mod refusals;
mod snapshot;

pub(crate) use self::{
    directory::StoredSigns,
    level::FeatureLevel,
    snapshot::{LayoutError, SnapshotLayout},
};
