//! Runs a node's governed policies: takes documents from its settings, its disk and its peers, and stores and
//! shows the one that it adopts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::sleep;

use super::tee::Tee;
use crate::{
    discovery,
    groups::DiskStore,
    id::UniqueId,
    inspect::PolicyReport,
    tickets::{
        PolicyDocument, PolicyEpochs, PolicyError, VerifyingKey, is_symmetric,
        tee::{Governed, Policy},
    },
    util::sync::Mutex,
};

/// The shortest pause between two searches of the catalog for documents.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);

/// The pause before a node tries again to show a document, which may not have fitted beside its tickets.
const SHOW_PAUSE: Duration = Duration::from_secs(10);

/// The policies of one node, and the places of their documents.
pub(super) struct Policies {
    pub(super) given: Vec<PolicyDocument>,
    pub(super) store: Option<DiskStore>,
    pub(super) epochs: PolicyEpochs,
    pub(super) running: Mutex<BTreeMap<String, Arc<Policy>>>,
}

impl Tee {
    /// Returns the validator of a [governed policy](crate::guide::confidential#the-policy), which follows
    /// the documents that one of these release keys has signed. Shared secrets among the keys are ignored.
    ///
    /// The node looks for documents from now on. A second call with the name keeps the keys of the first.
    ///
    /// ```no_run
    /// # fn example(network: mosaik::Network, release_key: mosaik::tickets::VerifyingKey) {
    /// use mosaik::tickets::TrustZone;
    ///
    /// let images = network.tee().governed("auction.images", [release_key]);
    /// network.zones().define(TrustZone::new("bids").require(images));
    /// # }
    /// ```
    pub fn governed(
        &self,
        name: &str,
        keys: impl IntoIterator<Item: Into<VerifyingKey>>,
    ) -> Governed {
        let keys = keys.into_iter().map(Into::into);
        let keys = Vec::from_iter(keys.filter(|key| !is_symmetric(key.algorithm())));

        let mut running = self.policies.running.lock();
        let policy =
            running.entry(name.to_owned()).or_insert_with(|| self.start_policy(name, keys));
        Governed::new(policy.clone(), self.endorsements.clone())
    }

    fn start_policy(&self, name: &str, keys: Vec<VerifyingKey>) -> Arc<Policy> {
        let Policies { given, store, epochs, .. } = &*self.policies;
        let policy = Arc::new(Policy::new(name, keys, epochs.clone()));

        if !given.is_empty() && given.iter().all(|document| document.policy() != name) {
            let names = Vec::from_iter(given.iter().map(PolicyDocument::policy));
            tracing::warn!(
                "no given document of the policy {name:?} exists, only those of {names:?}; check the \
                 name in --policy-file"
            );
        }
        let given = given.iter().filter(|document| document.policy() == name);
        let given = given.map(|document| ("given", document.ticket().data.to_vec()));
        let stored = store.iter().filter_map(|store| {
            let token = store.policy_of(&policy.class).inspect_err(|error| {
                tracing::warn!(
                    "the stored document of the policy {name} is ignored: {error}; check the disk"
                );
            });
            Some(("stored", token.ok()??))
        });
        let valid = given.chain(stored).filter_map(|(source, token)| {
            let warn = |error: &PolicyError| {
                tracing::warn!(
                    "the {source} document of the policy {name} is ignored: {error}; supply one that a \
                     release key has signed"
                );
            };
            policy.verify(&token).inspect_err(warn).ok()
        });

        // Only the latest is adopted, so that no earlier one gets a grace.
        let latest = valid.max_by_key(PolicyDocument::epoch);
        if latest.is_none_or(|document| policy.adopt(document).is_err()) {
            tracing::info!(
                "the policy {name} admits nobody until a peer or --policy-file gives this node a document of \
                 epoch {} or later",
                policy.epoch().max(1)
            );
        }

        // The task repeats it, and logs a failure.
        let _ = self.show_policy(&policy);
        self.tasks.spawn("tee.policy", self.clone().keep_policy(policy.clone()));
        self.tasks.spawn("tee.policy", self.clone().search_documents(policy.clone()));
        policy
    }

    fn show_policy(&self, policy: &Policy) -> Result<(), discovery::Error> {
        let ticket = policy.document().map(|document| document.ticket());
        let report = PolicyReport {
            epoch: policy.epoch(),
            document: ticket.as_ref().map(|ticket| ticket.id()),
        };
        self.report.lock().policies.insert(policy.name.clone(), report);

        ticket.map_or(Ok(()), |ticket| self.discovery.replace_ticket(ticket))
    }

    /// Shows and stores each document that the node adopts. A slow disk must not delay the first, or peers
    /// would shut the node out. That is safe with a storage key: each later batch of the log has the epoch, so
    /// a crash brings back no document that is older than the data.
    async fn keep_policy(self, policy: Arc<Policy>) {
        let mut adopted = policy.adopted.subscribe();
        let mut unstored = adopted.clone();
        let name = &policy.name;

        let show = async {
            loop {
                if let Some(document) = policy.document() {
                    tracing::info!("the policy {name} is at epoch {}", document.epoch());
                }
                while let Err(error) = self.show_policy(&policy) {
                    tracing::error!(
                        %error,
                        "the document of the policy {name} cannot be shown; if the node's tickets are \
                         too large, remove some"
                    );
                    sleep(SHOW_PAUSE).await;
                }
                let Ok(()) = adopted.changed().await else { return };
            }
        };
        let store = async {
            loop {
                if let Some((store, document)) = self.policies.store.as_ref().zip(policy.document())
                    && let Err(error) =
                        store.store_policy(&policy.class, document.ticket().data).await
                {
                    tracing::warn!(
                        %error,
                        "the document of the policy {name} is not stored; after a restart the node needs \
                         it from a peer; free space, or repair the disk"
                    );
                }
                let Ok(()) = unstored.changed().await else { return };
            }
        };
        tokio::join!(show, store);
    }

    /// Reads the documents that the catalog's records name, and fetches those that are new to this node.
    async fn search_documents(self, policy: Arc<Policy>) {
        let mut changes = self.discovery.catalog_watch();
        let mut known = BTreeSet::<UniqueId>::new();
        loop {
            let catalog = changes.borrow_and_update().clone();
            let mut named = BTreeSet::new();
            for record in catalog.iter() {
                let Some(id) = record.ticket_ids_of(policy.class).next() else { continue };
                named.insert(id);
                if known.contains(&id) {
                    continue;
                }

                let Some(ticket) = record.tickets().get(&id) else {
                    self.discovery.want_tickets(*record.id());
                    continue;
                };
                known.insert(id);
                if let Err(error) = policy.verify(&ticket.data) {
                    let peer = record.id().fmt_short();
                    tracing::warn!(
                        "the document of the policy {} from {peer} is ignored: {error}; check that both \
                         nodes have the same release keys",
                        policy.name
                    );
                }
                policy.read(record);
            }

            known.retain(|id| named.contains(id));
            sleep(SEARCH_PAUSE).await;
            let Ok(()) = changes.changed().await else { return };
        }
    }
}
