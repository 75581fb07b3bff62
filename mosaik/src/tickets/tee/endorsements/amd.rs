//! AMD's part of the endorsements: certificates and revocation lists.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};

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

    pub(super) fn expiries(&self) -> impl Iterator<Item = (EndorsementRequest, DateTime<Utc>)> {
        let mut latest = BTreeMap::<String, DateTime<Utc>>::new();
        for list in self.lists.values() {
            let expiry = latest.entry(list.product()).or_default();
            *expiry = list.expires_at().max(*expiry);
        }
        latest
            .into_iter()
            .map(|(product, expiry)| (EndorsementRequest::SnpRevocationList { product }, expiry))
    }
}

impl Endorsements {
    /// Returns the matching certificate that is valid longest.
    pub(in crate::tickets::tee) fn snp_certificate(
        &self,
        matches: impl Fn(&Certificate) -> bool,
    ) -> Option<Certificate> {
        let table = self.table.read();
        let matching = table.amd.certificates.values().filter(|certificate| matches(certificate));
        matching.max_by_key(|certificate| certificate.expires_at()).cloned()
    }

    /// Returns the newest revocation list that this authority has signed.
    pub(in crate::tickets::tee) fn snp_revocation_list(
        &self,
        issuer: &Certificate,
    ) -> Option<RevocationList> {
        let table = self.table.read();
        let mut lists: Vec<&RevocationList> = table.amd.lists.values().collect();
        lists.sort_by_key(|list| list.issued_at());
        lists.into_iter().rfind(|list| list.is_signed_by(issuer)).cloned()
    }
}
