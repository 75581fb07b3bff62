//! A validator whose rules come from signed documents, so that they change while a node runs.

mod adoption;
mod platforms;

use std::{borrow::Cow, sync::Arc};

pub(crate) use self::adoption::Policy;
use self::platforms::PlatformValidator;
use super::{NodeEndorsements, refusal::TeeRefusal};
use crate::{
    discovery::{
        PeerEntry,
        credential::{Expiration, TicketClass},
    },
    id::UniqueId,
    tickets::{InvalidTicket, PolicyDocument, PolicyError, TicketValidator},
    util::sync::Mutex,
};

/// Passes attested peers whose image the node's latest [`PolicyDocument`] allows. Without a document it
/// admits no peer. Returned by [`Tee::governed`](crate::tee::Tee::governed).
///
/// Its signature depends only on the policy's name, so zones and groups keep their ids when the rules change.
/// It verifies evidence by the [node's endorsements](crate::tee::Tee::set_endorsements).
#[derive(Clone, derive_more::Debug)]
#[debug("Governed({})", policy.name)]
#[must_use]
pub struct Governed {
    policy: Arc<Policy>,
    endorsements: NodeEndorsements,
    platforms: Vec<Arc<dyn TicketValidator>>,
}

impl Governed {
    pub(crate) fn new(policy: Arc<Policy>, endorsements: NodeEndorsements) -> Self {
        let governed = Self { policy, endorsements, platforms: Vec::new() };
        #[cfg(feature = "tdx")]
        let governed = governed.with_tdx(crate::tickets::Tdx::new());
        #[cfg(feature = "snp")]
        let governed = governed.with_snp(crate::tickets::Snp::new());
        #[cfg(feature = "cca")]
        let governed = governed.with_cca(crate::tickets::Cca::new());
        governed
    }

    /// Keeps this validator's roots, limits and other options for TDX. The document's images and
    /// `min_evaluation` replace its own, and so do the node's endorsements.
    #[cfg(feature = "tdx")]
    pub fn with_tdx(self, options: crate::tickets::Tdx) -> Self {
        self.with(options)
    }

    /// Keeps this validator's roots, limits and other options for SEV-SNP. The document's images and
    /// `min_tcb` replace its own, and so do the node's endorsements.
    ///
    /// No peer of that platform passes until these options and the document settle all that
    /// [`Snp`](crate::tickets::Snp) asks for.
    #[cfg(feature = "snp")]
    pub fn with_snp(self, options: crate::tickets::Snp) -> Self {
        self.with(options)
    }

    /// Keeps this validator's accepted platforms and other options for CCA. The document's images replace
    /// its own.
    #[cfg(feature = "cca")]
    pub fn with_cca(self, options: crate::tickets::Cca) -> Self {
        self.with(options)
    }

    fn with(mut self, options: impl PlatformValidator) -> Self {
        self.platforms.retain(|platform| platform.class() != options.class());
        self.platforms.push(Arc::new(GovernedPlatform {
            policy: self.policy.clone(),
            endorsements: self.endorsements.clone(),
            options,
            current: Mutex::default(),
        }));
        self
    }

    /// Adopts a document on this node, from which its peers learn it.
    ///
    /// # Errors
    /// [`PolicyError::Untrusted`], or [`PolicyError::Outdated`] unless it is the node's present one.
    pub fn adopt(&self, document: &PolicyDocument) -> Result<(), PolicyError> {
        self.policy.adopt(self.policy.verify(&document.ticket().data)?)
    }

    /// Returns the document that the node follows.
    #[must_use]
    pub fn document(&self) -> Option<PolicyDocument> {
        self.policy.document()
    }
}

impl TicketValidator for Governed {
    fn class(&self) -> TicketClass {
        self.policy.class
    }

    fn signature(&self) -> UniqueId {
        self.policy.class.derive("governed")
    }

    /// A document alone proves nothing: the platforms are checked instead.
    fn validate(&self, _: &[u8], _: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        Err(InvalidTicket)
    }

    fn fault(&self) -> Option<&'static str> {
        let has_no_key = self.policy.keys.is_empty();
        has_no_key.then_some("it has no release key: name a public key, such as one of EdDSA")
    }

    fn alternatives(&self) -> Option<&[Arc<dyn TicketValidator>]> {
        Some(&self.platforms)
    }

    fn name(&self) -> Cow<'_, str> {
        self.policy.name.as_str().into()
    }
}

/// The part of a governed validator that checks the tickets of one platform.
struct GovernedPlatform<V> {
    policy: Arc<Policy>,
    endorsements: NodeEndorsements,
    options: V,
    /// It is kept for its cache of verified evidence.
    current: Mutex<Option<BuiltValidator<V>>>,
}

struct BuiltValidator<V> {
    /// The document's epoch, and the number of the node's store of endorsements.
    inputs: (u64, u64),
    validator: Option<Arc<V>>,
}

impl<V: PlatformValidator> GovernedPlatform<V> {
    /// Returns the validator for a peer, and the time until which the peer's own document will do.
    fn validator_for(&self, peer: &PeerEntry) -> Result<(Arc<V>, Expiration), TeeRefusal> {
        let (document, until) = self.policy.document_for(peer)?;
        let (store, endorsements) = self.endorsements.get();
        let inputs = (document.epoch(), store);

        let mut current = self.current.lock();
        current.take_if(|built| built.inputs != inputs);
        let built = current.get_or_insert_with(|| {
            let validator = self.options.clone().under(&document.rules, endorsements);
            BuiltValidator { inputs, validator: validator.map(Arc::new) }
        });
        Ok((built.validator.clone().ok_or(TeeRefusal::Measurement)?, until))
    }
}

impl<V: PlatformValidator> TicketValidator for GovernedPlatform<V> {
    fn class(&self) -> TicketClass {
        self.options.class()
    }

    fn signature(&self) -> UniqueId {
        self.policy.class.derive(self.class())
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        let (validator, until) = self.validator_for(peer).or(Err(InvalidTicket))?;
        Ok(validator.validate(ticket, peer)?.min(until))
    }

    fn reason(&self, ticket: &[u8], peer: &PeerEntry) -> &'static str {
        let validator = self.validator_for(peer);
        validator.map_or_else(TeeRefusal::name, |(validator, _)| validator.reason(ticket, peer))
    }

    fn __second_class(&self) -> Option<TicketClass> {
        Some(self.policy.class)
    }
}
