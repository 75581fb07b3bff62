//! The epochs of a node's governed policies, which its encrypted files carry.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// The epoch of each policy, by its name.
pub(crate) type EpochsByName = BTreeMap<String, u64>;

/// For each policy, the highest epoch that the node has adopted or has found in its data. The node adopts
/// no document below it, so putting back a document means putting back the data. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolicyEpochs(watch::Sender<BTreeMap<String, PolicyEpoch>>);

#[derive(Clone, Copy, Debug, Default)]
struct PolicyEpoch {
    highest: u64,
    /// That of the node's document, or 0 without one. `None` unless the node runs the policy.
    followed: Option<u64>,
}

impl PolicyEpochs {
    pub(crate) fn all(&self) -> EpochsByName {
        self.0.borrow().iter().map(|(name, epoch)| (name.clone(), epoch.highest)).collect()
    }

    #[cfg(feature = "tee")]
    pub(crate) fn highest(&self, name: &str) -> u64 {
        self.0.borrow().get(name).map_or(0, |epoch| epoch.highest)
    }

    /// Notes an epoch of the node's data.
    pub(crate) fn raise(&self, name: &str, of_data: u64) {
        self.0.send_modify(|epochs| {
            let epoch = epochs.entry(name.to_owned()).or_default();
            epoch.highest = epoch.highest.max(of_data);
        });
    }

    /// Notes that the node runs a policy, and follows the document of this epoch unless it has a higher one.
    /// Returns the highest.
    #[cfg(feature = "tee")]
    pub(crate) fn follow(&self, name: &str, of_document: u64) -> u64 {
        let mut highest = 0;
        self.0.send_modify(|epochs| {
            let epoch = epochs.entry(name.to_owned()).or_default();
            let followed = epoch.followed.get_or_insert(0);
            if of_document >= epoch.highest {
                (epoch.highest, *followed) = (of_document, of_document);
            }
            highest = epoch.highest;
        });
        highest
    }

    /// Waits until the node has a document for the data of each policy that it runs. Meanwhile it calls
    /// `on_wait` with a policy that lacks one, and the epoch.
    pub(crate) async fn until_followed(&self, mut on_wait: impl FnMut(&str, u64)) {
        let is_behind = |epoch: &PolicyEpoch| epoch.followed.is_some_and(|own| own < epoch.highest);
        let mut epochs = self.0.subscribe();
        let followed = epochs.wait_for(|epochs| {
            let behind = epochs.iter().find(|(_, epoch)| is_behind(epoch));
            behind.inspect(|(name, epoch)| on_wait(name, epoch.highest)).is_none()
        });

        // `self` keeps the channel open.
        let _ = followed.await;
    }

    /// Takes the epochs of data from elsewhere. Fails with a policy of which this node follows a lower one.
    pub(crate) fn admit(&self, of_data: EpochsByName) -> Result<(), (String, u64)> {
        let followed = |name: &String| self.0.borrow().get(name).and_then(|own| own.followed);
        let is_later =
            |(name, epoch): &(&String, &u64)| followed(name).is_some_and(|own| own < **epoch);
        if let Some((name, epoch)) = of_data.iter().find(is_later) {
            return Err((name.clone(), *epoch));
        }

        of_data.iter().for_each(|(name, epoch)| self.raise(name, *epoch));
        Ok(())
    }
}
