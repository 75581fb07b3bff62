//! Decides which document of a policy a node follows, and whether a peer's is recent enough. It does no I/O.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};

use crate::{
    discovery::{
        PeerEntry,
        credential::{Expiration, TicketClass},
    },
    system::clock,
    tickets::{
        PolicyDocument, PolicyEpochs, PolicyError, VerifyingKey, cache::Cache,
        tee::refusal::TeeRefusal,
    },
};

/// The time after an adoption for which a peer may still show an earlier document.
const GRACE: Duration = Duration::from_secs(60);

/// One policy on one node.
#[derive(Debug)]
pub(crate) struct Policy {
    pub(crate) name: String,
    pub(crate) class: TicketClass,
    pub(crate) keys: Vec<VerifyingKey>,
    epochs: PolicyEpochs,
    pub(crate) adopted: watch::Sender<Option<Adoption>>,
    verified: Cache<Result<PolicyDocument, PolicyError>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Adoption {
    pub(crate) document: PolicyDocument,
    /// The epochs that this run has followed before, oldest first, each with the end of its grace. A start
    /// gives no grace, or the host could renew it by restarts.
    previous: Vec<(u64, Instant)>,
}

impl Policy {
    pub(crate) fn new(name: &str, keys: Vec<VerifyingKey>, epochs: PolicyEpochs) -> Self {
        // From now on a backup with a later epoch is refused.
        epochs.follow(name, 0);
        Self {
            name: name.to_owned(),
            class: PolicyDocument::class(name),
            keys,
            epochs,
            adopted: watch::Sender::default(),
            verified: Cache::default(),
        }
    }

    pub(crate) fn document(&self) -> Option<PolicyDocument> {
        self.adopted.borrow().as_ref().map(|adoption| adoption.document.clone())
    }

    /// Returns the lowest epoch that the node would adopt as its first.
    pub(crate) fn epoch(&self) -> u64 {
        self.epochs.highest(&self.name)
    }

    pub(crate) fn verify(&self, token: &[u8]) -> Result<PolicyDocument, PolicyError> {
        let verify = || PolicyDocument::verify(token, &self.name, &self.keys);
        Arc::unwrap_or_clone(self.verified.read(token, 0, |_| true, verify))
    }

    /// Adopts a verified document, unless the node or its data is ahead of it.
    pub(crate) fn adopt(&self, document: PolicyDocument) -> Result<(), PolicyError> {
        let mut result = Ok(());
        self.adopted.send_if_modified(|adopted| {
            // The epoch is raised first, so every batch that is written under the document carries it.
            let highest = self.epochs.follow(&self.name, document.epoch());
            let before = adopted.as_ref().map(|adoption| &adoption.document);
            if document.epoch() < highest || before.is_some_and(|own| own.epoch() == highest) {
                if before.is_none_or(|own| own.ticket() != document.ticket()) {
                    result = Err(PolicyError::Outdated(highest));
                }
                return false;
            }

            let (last, now) = (before.map(PolicyDocument::epoch), Instant::now());
            let mut previous = adopted.take().map(|adoption| adoption.previous).unwrap_or_default();
            previous.retain(|(_, end)| now < *end);
            previous.extend(last.map(|epoch| (epoch, now + GRACE)));
            *adopted = Some(Adoption { document, previous });
            true
        });
        result
    }

    /// Adopts the document that a peer shows, if it is later. Returns its epoch, or 0 unless it is valid.
    pub(crate) fn read(&self, peer: &PeerEntry) -> Option<u64> {
        let ticket = peer.tickets_of(self.class).next()?;
        let Ok(document) = self.verify(&ticket.data) else { return Some(0) };

        let epoch = document.epoch();
        if self.document().is_none_or(|own| own.epoch() < epoch) {
            // The node's data may be ahead of it.
            let _ = self.adopt(document);
        }
        Some(epoch)
    }

    /// Returns the document by which a peer is judged, and the time until which the peer's own will do.
    pub(super) fn document_for(
        &self,
        peer: &PeerEntry,
    ) -> Result<(PolicyDocument, Expiration), TeeRefusal> {
        // It has announced one, which may be older. The caller waits for it.
        if peer.lacks_tickets_of(self.class) {
            return Err(TeeRefusal::OlderPolicy);
        }

        let shown = self.read(peer);
        let adopted = self.adopted.borrow().clone();
        let Adoption { document, previous } = adopted.ok_or(TeeRefusal::NoPolicy)?;

        // A peer without a document admits nobody by this policy, and so passes nothing on.
        let Some(shown) = shown.filter(|epoch| *epoch < document.epoch()) else {
            return Ok((document, Expiration::Never));
        };

        let now = Instant::now();
        let grace = previous.iter().rfind(|(epoch, end)| *epoch <= shown && now < *end);
        let (_, end) = grace.ok_or(TeeRefusal::OlderPolicy)?;
        Ok((document, Expiration::At(clock::after(clock::now(), *end - now))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tickets::EdDsaSigningKey;

    fn key() -> EdDsaSigningKey {
        EdDsaSigningKey::from_bytes([1; 32])
    }

    fn document(epoch: u64, rest: &str) -> PolicyDocument {
        let rules = format!(r#"{{ "policy": "images", "epoch": {epoch} {rest} }}"#);
        PolicyDocument::sign(&rules, key()).unwrap()
    }

    fn policy(of_data: u64) -> Policy {
        let epochs = PolicyEpochs::default();
        epochs.raise("images", of_data);
        Policy::new("images", vec![key().verifying_key().into()], epochs)
    }

    /// Returns the epoch by which a peer with this one is judged.
    fn check(policy: &Policy, epoch: u64) -> Result<u64, TeeRefusal> {
        let peer = PeerEntry::new("net", iroh::SecretKey::from_bytes(&[1; 32]).public());
        let (own, _) = policy.document_for(&peer.add_ticket(document(epoch, "").ticket()))?;
        Ok(own.epoch())
    }

    #[tokio::test(start_paused = true)]
    async fn peer_with_the_previous_document_passes_for_a_minute() {
        let policy = policy(0);
        assert_eq!((check(&policy, 2), check(&policy, 1)), (Ok(2), Err(TeeRefusal::OlderPolicy)));
        assert_eq!((check(&policy, 3), check(&policy, 2)), (Ok(3), Ok(3)));
        assert_eq!(check(&policy, 1), Err(TeeRefusal::OlderPolicy));

        // A further document neither ends that minute nor renews it.
        tokio::time::advance(GRACE / 2).await;
        assert_eq!((check(&policy, 4), check(&policy, 2)), (Ok(4), Ok(4)));
        tokio::time::advance(GRACE / 2).await;
        assert_eq!((check(&policy, 3), check(&policy, 2)), (Ok(4), Err(TeeRefusal::OlderPolicy)));
    }

    #[test]
    fn no_document_is_adopted_below_the_data_or_beside_one_of_its_epoch() {
        let policy = policy(5);
        assert_eq!(check(&policy, 4), Err(TeeRefusal::NoPolicy));
        assert_eq!([0; 2].map(|_| policy.adopt(document(5, ""))), [Ok(()), Ok(())]);

        let other = document(5, r#", "snp": { "images": [] }"#);
        assert_eq!(policy.adopt(other), Err(PolicyError::Outdated(5)));
    }
}
