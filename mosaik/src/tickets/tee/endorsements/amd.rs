//! AMD's part of the endorsements: certificates and revocation lists.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::{Addition, EndorsementRequest, Endorsements};
use crate::{
    id::UniqueId,
    tickets::tee::{
        files,
        snp::{Certificate, RevocationList},
    },
};

#[derive(Default)]
pub(super) struct AmdEndorsements {
    certificates: BTreeMap<UniqueId, Certificate>,
    /// The certificates that have failed a verification. They stay, since a peer can cause that too.
    failed: BTreeSet<UniqueId>,
    /// Older lists stay: the signature of a newer one is not verified before its use.
    lists: BTreeMap<UniqueId, RevocationList>,
}

impl AmdEndorsements {
    /// Adds all objects of a file, or none.
    pub(super) fn insert(&mut self, content: &[u8]) -> Option<Addition> {
        let mut file = Self::default();
        for der in files::objects(content) {
            let digest = UniqueId::hash(&der);
            if let Ok(certificate) = Certificate::parse(&der) {
                file.certificates.insert(digest, certificate);
            } else {
                file.lists.insert(digest, RevocationList::parse(&der)?);
            }
        }
        if file.count() == 0 {
            return None;
        }

        let before = self.count();
        self.certificates.extend(file.certificates);
        self.lists.extend(file.lists);
        let name = format!("snp-{}", UniqueId::hash(content));
        Some(if self.count() > before { Addition::New(name) } else { Addition::Redundant })
    }

    fn count(&self) -> usize {
        self.certificates.len() + self.lists.len()
    }

    pub(super) fn expiries(&self) -> impl Iterator<Item = (EndorsementRequest, Timestamp)> {
        let mut latest = BTreeMap::<String, Timestamp>::new();
        for list in self.lists.values() {
            let expiry = latest.entry(list.product()).or_default();
            let own = if list.is_damaged() { list.issued_at() } else { list.expires_at() };
            *expiry = own.max(*expiry);
        }
        latest
            .into_iter()
            .map(|(product, expiry)| (EndorsementRequest::SnpRevocationList { product }, expiry))
    }
}

impl Endorsements {
    /// Returns the matching certificate that is valid longest, and one that has failed only if there is no other.
    pub(in crate::tickets::tee) fn snp_certificate(
        &self,
        matches: impl Fn(&Certificate) -> bool,
    ) -> Option<Certificate> {
        let table = self.table.read();
        let AmdEndorsements { certificates, failed, .. } = &table.amd;
        let matching = certificates.iter().filter(|(_, certificate)| matches(certificate));
        let best = matching
            .max_by_key(|(id, certificate)| (!failed.contains(id), certificate.expires_at()));
        best.map(|(_, certificate)| certificate.clone())
    }

    /// Notes that a certificate has failed a verification. Returns true if it is one of this store.
    pub(in crate::tickets::tee) fn on_failed_certificate(&self, der: &[u8]) -> bool {
        let id = UniqueId::hash(der);
        let mut table = self.table.write();
        let is_held = table.amd.certificates.contains_key(&id);
        if is_held && table.amd.failed.insert(id) {
            table.changes += 1;
        }
        is_held
    }

    /// Returns the newest revocation list that this authority has signed. A newer, damaged one is requested again.
    pub(in crate::tickets::tee) fn snp_revocation_list(
        &self,
        issuer: &Certificate,
    ) -> Option<RevocationList> {
        let mut lists = Vec::from_iter(self.table.read().amd.lists.values().cloned());
        lists.sort_by_key(RevocationList::issued_at);
        lists.into_iter().rfind(|list| {
            let (was_damaged, is_signed) = (list.is_damaged(), list.is_signed_by(issuer));
            if list.is_damaged() && !was_damaged {
                self.request(EndorsementRequest::SnpRevocationList { product: list.product() });
            }
            is_signed
        })
    }
}
