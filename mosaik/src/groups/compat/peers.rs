//! Decides which features a group may use, from the levels of a member's peers.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{Feature, FeatureLevel};
use crate::{id::PeerId, util::sync::Mutex};

/// The time for which a reader counts after a request: more than a response takes on the slowest link.
const READER_TIMEOUT: Duration = Duration::from_secs(40);

/// The peers of one member whose level is below its own, and the level that its log needs.
#[derive(Debug, Default)]
pub(crate) struct PeerLevels(Mutex<PeerLevelsState>);

#[derive(Debug, Default)]
struct PeerLevelsState {
    members: Vec<(FeatureLevel, PeerId)>,
    /// The last request at each level.
    readers: BTreeMap<FeatureLevel, (PeerId, Instant)>,
    required: FeatureLevel,
}

impl PeerLevelsState {
    /// Returns the lowest level first.
    fn readers(&self) -> impl Iterator<Item = (FeatureLevel, PeerId)> {
        let recent = self.readers.iter().filter(|(_, (_, at))| at.elapsed() < READER_TIMEOUT);
        recent.map(|(level, (peer, _))| (*level, *peer))
    }

    fn lacking(&self, feature: Feature) -> impl Iterator<Item = PeerId> {
        let readers = self.readers().filter(move |_| feature.concerns_readers());
        let peers = self.members.iter().copied().chain(readers);
        peers
            .filter(move |(level, _)| *level >= self.required && !level.has(feature))
            .map(|(_, peer)| peer)
    }

    fn check(&self, feature: Feature) -> Result<(), PeerId> {
        self.lacking(feature).next().map_or(Ok(()), Err)
    }
}

impl PeerLevels {
    /// Checks that the group may use a feature. The error is a peer that lacks it, and is not refused.
    pub(crate) fn check(&self, feature: Feature) -> Result<(), PeerId> {
        self.0.lock().check(feature)
    }

    /// Returns the peers for which [`Self::check`] fails.
    pub(crate) fn lacking(&self, feature: Feature) -> Vec<PeerId> {
        self.0.lock().lacking(feature).collect()
    }

    /// Like [`Self::require`], if [`Self::check`] passes.
    pub(crate) fn try_require(&self, feature: Feature) -> Result<(), PeerId> {
        let mut state = self.0.lock();
        state.check(feature)?;
        state.required = state.required.max(feature.level());
        Ok(())
    }

    /// Records that the log uses a feature, so that peers without it are refused.
    pub(crate) fn require(&self, feature: Feature) {
        let mut state = self.0.lock();
        state.required = state.required.max(feature.level());
    }

    /// Returns the lowest level that can follow the log.
    pub(crate) fn required(&self) -> FeatureLevel {
        self.0.lock().required
    }

    pub(crate) fn set_members(&self, members: impl Iterator<Item = (FeatureLevel, PeerId)>) {
        self.0.lock().members =
            members.filter(|(level, _)| *level < FeatureLevel::CURRENT).collect();
    }

    pub(crate) fn on_reader(&self, level: FeatureLevel, reader: PeerId) {
        if level < FeatureLevel::CURRENT {
            self.0.lock().readers.insert(level, (reader, Instant::now()));
        }
    }

    pub(crate) fn lowest_reader(&self) -> FeatureLevel {
        self.0.lock().readers().next().map_or(FeatureLevel::CURRENT, |(level, _)| level)
    }

    /// Returns the members below this one's level, and one reader of each such level.
    pub(crate) fn holders(&self) -> Vec<PeerId> {
        let state = self.0.lock();
        let peers = state.members.iter().copied().chain(state.readers());
        peers.filter(|(level, _)| *level >= state.required).map(|(_, peer)| peer).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(seed: u8) -> PeerId {
        iroh::SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[test]
    fn member_holds_back_what_it_lacks_unless_the_log_has_that() {
        let levels = PeerLevels::default();
        let without_clock = FeatureLevel::of_member(None, true, false);
        let unannounced = FeatureLevel::of_member(None, true, true);
        let members = [FeatureLevel::CURRENT, without_clock, unannounced];
        levels.set_members(members.into_iter().zip((0..).map(peer)));

        assert_eq!(levels.try_require(Feature::Services), Ok(()));
        assert_eq!(levels.try_require(Feature::HashedKeys), Err(peer(1)));
        assert_eq!((levels.required(), levels.holders()), (without_clock, vec![peer(1), peer(2)]));

        levels.require(Feature::TimeReset);
        assert_eq!((levels.check(Feature::HashedKeys), levels.holders()), (Ok(()), vec![peer(2)]));
    }

    #[tokio::test(start_paused = true)]
    async fn reader_holds_back_the_log_until_it_is_gone() {
        let levels = PeerLevels::default();
        levels.on_reader(FeatureLevel::of_reader(None, false), peer(1));
        assert_eq!(levels.check(Feature::TimeReset), Err(peer(1)));
        assert_eq!(levels.check(Feature::Refusals), Ok(()));

        tokio::time::advance(READER_TIMEOUT).await;
        assert_eq!(levels.check(Feature::TimeReset), Ok(()));
    }
}
