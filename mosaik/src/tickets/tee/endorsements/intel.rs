//! Intel's part of the endorsements: the newest collateral for each kind of processor.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::{Addition, EndorsementError, EndorsementRequest, Endorsements};
use crate::{
    id::UniqueId,
    tickets::tee::{
        hex,
        tdx::{Collateral, CollateralVersion},
    },
};

#[derive(Default)]
pub(super) struct IntelEndorsements(BTreeMap<[u8; 6], (Collateral, CollateralVersion)>);

impl IntelEndorsements {
    pub(super) fn insert(&mut self, content: &[u8]) -> Option<Addition> {
        let (collateral, issuers) = Collateral::from_json(content)?;
        let version = collateral.version()?;
        // Damaged collateral would displace that which works, since it seems newer.
        if !collateral.is_intact(&issuers) {
            return Some(Addition::Damaged);
        }

        let newest = match self.0.get(&version.fmspc) {
            Some((known, of_known)) => {
                let newest = Collateral::newest([(known, of_known), (&collateral, &version)]);
                if newest == *known {
                    return Some(Addition::Redundant);
                }
                newest
            }
            None => collateral.clone(),
        };

        // A file that has only some of the newest parts must not replace the one with the others.
        let part =
            (newest != collateral).then(|| format!("-{}", UniqueId::hash(content).fmt_short()));
        let merged = newest.version()?;
        self.0.insert(version.fmspc, (newest, merged));
        Some(Addition::New(format!("tdx-{}{}.json", hex(&version.fmspc), part.unwrap_or_default())))
    }

    /// Fails if `content` is collateral that is more recent than the stored one, and yet cannot replace it.
    pub(super) fn check_edition(&self, content: &[u8]) -> Result<(), EndorsementError> {
        let Some((collateral, _)) = Collateral::from_json(content) else { return Ok(()) };
        let Some(offered) = collateral.version() else { return Ok(()) };

        match self.0.get(&offered.fmspc) {
            Some((_, stored))
                if offered.issued_at > stored.issued_at
                    && offered.evaluation < stored.evaluation =>
            {
                Err(EndorsementError::OlderEvaluation {
                    stored: stored.evaluation,
                    offered: offered.evaluation,
                })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn expiries(&self) -> impl Iterator<Item = (EndorsementRequest, Timestamp)> {
        self.0.iter().map(|(fmspc, (_, version))| {
            (EndorsementRequest::TdxCollateral { fmspc: *fmspc }, version.expires_at)
        })
    }
}

impl Endorsements {
    /// Returns the collateral for a kind of processor, and requests it if it is missing.
    pub(in crate::tickets::tee) fn collateral(
        &self,
        fmspc: [u8; 6],
    ) -> Option<(Collateral, CollateralVersion)> {
        let found = self.table.read().intel.0.get(&fmspc).cloned();
        if found.is_none() {
            self.request(EndorsementRequest::TdxCollateral { fmspc });
        }
        found
    }
}
