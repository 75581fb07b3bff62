//! What the nodes and files of other releases can read. Other code names a [`Feature`], and no release.

pub(crate) mod advice;
mod directory;
mod level;
mod peers;
mod refusals;
mod snapshot;

pub(crate) use self::{
    directory::StoredSigns,
    level::{Feature, FeatureLevel, ReaderLevel},
    peers::PeerLevels,
    snapshot::{LayoutError, SnapshotLayout},
};
