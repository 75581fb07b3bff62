//! Fault injection for the simulated network.

use std::{collections::BTreeSet, sync::Arc};

use tokio::time::{Instant, sleep};

use super::{
    connection::SimConnectionState,
    net::SimNet,
    path::{Path, PathChange},
    quality::LinkQuality,
    traffic::Event,
};
use crate::{id::PeerId, util::sync::Mutex};

impl SimNet {
    /// Cuts every link between nodes of different groups, both ways; a node in no group keeps all
    /// of its links.
    pub(crate) fn partition(&self, groups: &[Vec<PeerId>]) {
        for (i, group) in groups.iter().enumerate() {
            for a in group {
                for b in groups[i + 1..].iter().flatten() {
                    self.cut(*a, *b);
                    self.cut(*b, *a);
                }
            }
        }
    }

    /// Cuts the link from one node to the other. The reverse direction is unchanged.
    pub(crate) fn cut(&self, from: PeerId, to: PeerId) {
        self.change(from, to, |path, now| path.set_cut(true, now));
    }

    /// Undoes [`SimNet::cut`].
    pub(crate) fn mend(&self, from: PeerId, to: PeerId) {
        self.change(from, to, |path, now| path.set_cut(false, now));
    }

    /// Undoes every cut. Link qualities are unchanged.
    pub(crate) fn heal(&self) {
        for (from, to) in self.known_paths() {
            self.mend(from, to);
        }
    }

    /// Sets the quality of the link from one node to the other.
    pub(crate) fn set_link(&self, from: PeerId, to: PeerId, quality: &LinkQuality) {
        self.change(from, to, |path, now| path.set_quality(quality.clone(), now));
    }

    /// Sets the quality of all current and future links.
    pub(crate) fn set_links(&self, quality: &LinkQuality) {
        self.world.lock().quality = quality.clone();
        for (from, to) in self.known_paths() {
            self.set_link(from, to, quality);
        }
    }

    /// The quality of the link from one node to the other.
    pub(crate) fn link(&self, from: PeerId, to: PeerId) -> LinkQuality {
        with(&self.path(from, to), |path| path.quality().clone())
    }

    /// Crashes a node: it sends no close, and its connections time out at the peers.
    pub(crate) fn crash(&self, id: PeerId) {
        if self.remove(&id, |_| true) {
            self.record(&id, &id, Event::Crashed);
        }

        let connections = self.world.lock().connections();
        for connection in connections {
            if let Some(side) = connection.side_of(id) {
                connection.die(side);
                self.time_out_later(connection, 1 - side);
            }
        }
    }

    fn known_paths(&self) -> BTreeSet<(PeerId, PeerId)> {
        self.world.lock().paths.keys().copied().collect()
    }

    fn change(&self, from: PeerId, to: PeerId, set: impl FnOnce(&mut Path, Instant) -> PathChange) {
        let path = self.path(from, to);
        let change = with(&path, |path| set(path, Instant::now()));
        if change == PathChange::None {
            return;
        }

        let connections = self.world.lock().connections();
        for connection in connections {
            let Some(side) = connection.side_of(to) else { continue };
            if connection.side_of(from) != Some(1 - side) {
                continue;
            }
            match change {
                PathChange::Died(since) => {
                    self.time_out_unless_recovered(connection, side, path.clone(), since)
                }
                PathChange::Revived { since, again } => connection.delay(1 - side, since, again),
                PathChange::None => {}
            }
        }
    }

    /// Times out the receiving end of a dead path, unless the path recovers first.
    pub(super) fn time_out_unless_recovered(
        &self,
        connection: Arc<SimConnectionState>,
        side: usize,
        path: Arc<Mutex<Path>>,
        since: Instant,
    ) {
        let net = self.clone();
        self.tasks().spawn("sim.silence", async move {
            sleep(net.config().idle_timeout).await;
            if with(&path, |path| path.dead_since() == Some(since)) && connection.time_out(side) {
                // This end is now silent, so the far end times out too.
                net.time_out_later(connection, 1 - side);
            }
        });
    }

    /// Times out an end whose far end is silent from now on.
    fn time_out_later(&self, connection: Arc<SimConnectionState>, side: usize) {
        if connection.is_closed(side) {
            return;
        }
        let idle = self.config().idle_timeout;
        self.tasks().spawn("sim.lapse", async move {
            sleep(idle).await;
            connection.time_out(side);
        });
    }
}

pub(super) fn with<T>(path: &Mutex<Path>, f: impl FnOnce(&mut Path) -> T) -> T {
    f(&mut path.lock())
}
