//! What the nodes and files of other releases can read. Other code names a [`Feature`], and no release.

mod level;
mod peers;
mod refusals;
mod snapshot;

pub(crate) use self::{
    level::{Feature, FeatureLevel},
    peers::PeerLevels,
    snapshot::{LayoutError, SnapshotLayout},
};
