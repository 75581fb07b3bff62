//! The messages and proofs by which two members verify that they belong to the same group.
//!
//! 1. The opener names the group and proves that it holds the key.
//! 2. The accepter proves the same, and sends its identity and its configuration of the group.
//! 3. The opener sends its identity and configuration.
//! 4. The accepter confirms the bond.
//!
//! If their claims name more than one format, they exchange those before step 4, and then their verdicts
//! on them. If that does not explain why their schemas differ, they exchange their types to name the
//! difference. The accepter sends first.
//!
//! A peer that has not proved the key learns nothing but the group's id. A proof is bound to the
//! connection, so it cannot be replayed on another.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::protocol::{PROTOCOL, VERSION};
use crate::{
    groups::{
        compat::FeatureLevel,
        consensus::formation::{FormationStatus, Stage},
        replica::format::FormatClaim,
        storage::Testimony,
    },
    id::{GroupId, PeerId, UniqueId},
    schema::declaration::TypeReport,
    transport::{Binding, CloseReason, Link, decode_message, decode_opening},
    util::fmt::shown,
};

/// The context string for deriving the proof key from the group's key.
const PROOF: &str = "mosaik 2026-01 proof of a group's key";

/// The settings that must be equal on all members of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Agreement {
    /// The quorum mode, as text.
    pub(crate) quorum: String,
    /// The names of the validators, in order.
    pub(crate) validators: Vec<String>,
    /// The version of the state machine.
    pub(crate) machine_version: u32,
    /// The fingerprint of its commands and replies.
    pub(crate) schema: UniqueId,
    /// The kind of storage, as text.
    pub(crate) storage: String,
}

/// A setting in which two members differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mismatch {
    pub(crate) field: &'static str,
    pub(crate) ours: String,
    pub(crate) theirs: String,
    /// The first field or command that differs, if the peer has sent its types.
    pub(crate) detail: Option<String>,
}

impl Mismatch {
    /// The `field` of a mismatch between releases of mosaik.
    pub(crate) const PROTOCOL: &str = "protocol version";
    /// The `field` of a mismatch between versions of the state machine.
    pub(crate) const VERSION: &str = "machine version";
    pub(super) const SCHEMA: &str = "schema";

    pub(super) fn new(field: &'static str, ours: impl Display, theirs: impl Display) -> Self {
        Self { field, ours: ours.to_string(), theirs: theirs.to_string(), detail: None }
    }

    /// Returns true if both are the same difference, whether or not they have its detail.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (self.field, &self.theirs) == (other.field, &other.theirs)
    }

    /// Returns true for a difference in the version or the types, which formats may resolve.
    pub(crate) fn is_of_format(&self) -> bool {
        [Self::VERSION, Self::SCHEMA].contains(&self.field)
    }

    /// Names the first difference between the types of both sides.
    pub(super) fn explain(&mut self, ours: &[TypeReport], theirs: &[TypeReport]) {
        let difference = TypeReport::first_difference(ours, theirs, "there").map(shown);
        self.detail =
            difference.map(|difference| format!("{difference}; run the same version of its types"));
    }

    fn of(field: &'static str, ours: impl Display, theirs: impl Display) -> Option<Self> {
        let ours = ours.to_string();
        let theirs = theirs.to_string();
        (ours != theirs).then(|| Self::new(field, shown(ours), shown(theirs)))
    }
}

impl Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { field, ours, theirs, detail } = self;
        match (*field, detail) {
            (Self::VERSION, Some(advice)) => {
                return write!(f, "its {field} is {ours} here and {theirs} there: {advice}");
            }
            (_, Some(detail)) => return write!(f, "its types differ: {detail}"),
            (Self::SCHEMA, None) => write!(
                f,
                "its types differ, and it does not say how (`mosaik describe` shows them)"
            )?,
            _ => write!(f, "its {field} is {ours} here and {theirs} there")?,
        }

        f.write_str(match *field {
            Self::PROTOCOL => "; run neighbouring releases of mosaik on all members",
            "storage" => {
                "; a writer needs --data-dir for a group on disk, and with that, --storage memory \
                 for a group in memory"
            }
            "validators" => {
                "; require the same ones in the same order (the order of a JWK set's keys counts \
                 too, unless it is loaded with `JwkSet::from_json_unordered`)"
            }
            _ => "; configure it alike, and run the same version of its types",
        })
    }
}

impl Agreement {
    /// Returns the first setting that differs.
    pub(crate) fn differs_from(&self, theirs: &Self) -> Option<Mismatch> {
        let list = |names: &[String]| format!("{names:?}");
        Mismatch::of("quorum", &self.quorum, &theirs.quorum)
            .or_else(|| Mismatch::of("storage", &self.storage, &theirs.storage))
            .or_else(|| {
                Mismatch::of("validators", list(&self.validators), list(&theirs.validators))
            })
            .or_else(|| {
                Mismatch::of(Mismatch::VERSION, self.machine_version, theirs.machine_version)
            })
            .or_else(|| {
                (self.schema != theirs.schema).then(|| {
                    Mismatch::new(
                        Mismatch::SCHEMA,
                        self.schema.fmt_short(),
                        theirs.schema.fmt_short(),
                    )
                })
            })
    }
}

/// A node's role in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandshakeSide {
    Opener = 1,
    Accepter = 2,
}

/// Proofs of a group's key between two peers.
#[derive(Debug)]
pub(super) struct Proofs {
    key: [u8; 32],
    binding: [u8; 32],
    group: GroupId,
    opener: PeerId,
    accepter: PeerId,
}

impl Proofs {
    pub(super) fn new(
        secret: &UniqueId,
        group: GroupId,
        link: &Link,
        opener: PeerId,
        accepter: PeerId,
    ) -> Self {
        let key = blake3::derive_key(PROOF, secret.as_bytes());
        Self { key, binding: link.channel_binding(Binding::Group), group, opener, accepter }
    }

    fn hasher(&self, side: u8) -> blake3::Hasher {
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        hasher.update(&self.binding).update(&[side]).update(self.group.as_bytes());
        hasher.update(self.opener.as_bytes()).update(self.accepter.as_bytes());
        hasher
    }

    /// The proof that one side gives.
    pub(super) fn of(&self, side: HandshakeSide) -> [u8; 32] {
        *self.hasher(side as u8).finalize().as_bytes()
    }

    /// Verifies the proof of `side` in constant time.
    pub(super) fn verify(&self, side: HandshakeSide, proof: [u8; 32]) -> bool {
        self.hasher(side as u8).finalize() == blake3::Hash::from_bytes(proof)
    }

    /// Returns the opener's proof that it knows this key, and has replaced it. It admits nobody.
    pub(super) fn of_rotation(&self) -> blake3::Hash {
        self.hasher(3).finalize()
    }

    /// Derives the id of the bond from the bond numbers of both ends.
    pub(super) fn bond_id(&self, opener: u64, accepter: u64) -> UniqueId {
        let mut hasher = self.hasher(0);
        hasher.update(&opener.to_le_bytes()).update(&accepter.to_le_bytes());
        UniqueId::from_hasher(&hasher)
    }
}

/// The opener's first message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) version: u16,
    pub(super) group: GroupId,
    pub(super) proof: [u8; 32],
    /// The proof of a newer key, if the opener has two.
    pub(super) newer_proof: Option<[u8; 32]>,
    /// `None` from an observer, and without a rotated key.
    pub(super) rotation_proof: Option<RotationProof>,
}

/// Shows a peer without the opener's key that the opener belongs to the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RotationProof {
    /// [`Proofs::of_rotation`] for the original key.
    pub(super) original: [u8; 32],
    /// The fingerprint of the present key.
    pub(super) current: UniqueId,
}

/// A member's identity, configuration and status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) session: u64,
    pub(super) observer: bool,
    pub(super) agreement: Agreement,
    /// The number by which the receiver names this bond in requests and heartbeats.
    pub(super) number: u64,
    /// The slot on the log lane in which appends are expected.
    pub(super) log_slot: u64,
    /// The worker's encoded status.
    pub(super) status: Vec<u8>,
    /// The sender's knowledge of the receiver's disk.
    pub(super) testimony: Option<Testimony>,
    pub(super) formats: Option<FormatClaim>,
    /// The `sets_digest` of its own format.
    pub(super) sets: Option<UniqueId>,
    /// The sender's clock, in milliseconds since 1970.
    pub(super) clock_ms: Option<u64>,
    /// The validators that the receiver may require or lack.
    pub(super) dry_runs: Option<Vec<String>>,
    pub(super) level: Option<FeatureLevel>,
    /// The fingerprint of the sender's current key, if this bond uses its previous one.
    pub(super) newer_key: Option<UniqueId>,
}

impl Hello {
    /// Returns the first difference that a rollout may not have. Both sides come to the same result.
    pub(super) fn differs_from(&self, theirs: &Self) -> Option<Mismatch> {
        let mut agreements = [self.agreement.clone(), theirs.agreement.clone()];
        // With a quorum of 1, a node would found a group of its own whenever it is alone.
        let may_change = |agreement: &Agreement| {
            agreement.quorum.starts_with("strict") && agreement.quorum != "strict 1"
        };
        if agreements.iter().all(may_change) && (self.has_group() || theirs.has_group()) {
            agreements[1].quorum = agreements[0].quorum.clone();
        }

        // An observer's copy counts for no majority, wherever it is kept.
        if self.observer || theirs.observer {
            agreements[1].storage = agreements[0].storage.clone();
        }

        let dry_runs = || self.dry_runs.iter().chain(&theirs.dry_runs).flatten();
        for agreement in &mut agreements {
            agreement.validators.retain(|name| dry_runs().all(|dry_run| dry_run != name));
        }

        agreements[0].differs_from(&agreements[1])
    }

    fn has_group(&self) -> bool {
        read(&self.status).is_ok_and(|status: FormationStatus| {
            matches!(status.stage, Stage::Member | Stage::Joining)
        })
    }
}

/// The response to a claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Greeting {
    pub(super) proof: [u8; 32],
    pub(super) hello: Hello,
}

/// Decodes a claim; the error is the reason to refuse it with.
pub(super) fn read_claim(bytes: &[u8]) -> Result<Claim, CloseReason> {
    decode_opening(bytes, PROTOCOL, VERSION)
}

/// Decodes a later message of the handshake.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CloseReason> {
    decode_message(bytes).map_err(|_| CloseReason::ProtocolViolation)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{
        super::samples::{agreement, hello},
        *,
    };
    use crate::schema;

    #[test]
    fn mismatch_names_the_field_and_truncates_values() {
        let ours = agreement();
        assert_eq!(ours.differs_from(&ours), None);
        let quorum = "x".repeat(10_000);
        let theirs = Agreement { quorum: quorum.clone(), machine_version: 9, ..ours.clone() };
        let mismatch = ours.differs_from(&theirs).unwrap();
        assert_eq!((mismatch.field, &mismatch.ours[..]), ("quorum", "strict 3"));
        assert_eq!(mismatch.theirs, format!("{}...", &quorum[..crate::util::fmt::SHOWN_CHARS]));
        let theirs = Agreement { validators: vec!["paid".into(), "prod".into()], ..ours.clone() };
        assert_eq!(ours.differs_from(&theirs).unwrap().field, "validators");
        for theirs in [
            Agreement { machine_version: 3, ..ours.clone() },
            Agreement { schema: UniqueId::zero(), ..ours.clone() },
            Agreement { storage: "disk".into(), ..ours.clone() },
        ] {
            assert!(ours.differs_from(&theirs).is_some());
        }
    }

    #[test]
    fn proof_is_bound_to_side_connection_and_group() {
        let peer = |seed| iroh::SecretKey::from_bytes(&[seed; 32]).public();
        let proofs = |key, binding, group: &str, opener, accepter| Proofs {
            key: [key; 32],
            binding: [binding; 32],
            group: GroupId::from(group),
            opener: peer(opener),
            accepter: peer(accepter),
        };
        let right = proofs(1, 1, "group", 1, 2);
        assert!(right.verify(HandshakeSide::Opener, right.of(HandshakeSide::Opener)));
        assert!(!right.verify(HandshakeSide::Opener, right.of(HandshakeSide::Accepter)));
        for other in [
            proofs(2, 1, "group", 1, 2),
            proofs(1, 2, "group", 1, 2),
            proofs(1, 1, "other", 1, 2),
            proofs(1, 1, "group", 2, 1),
        ] {
            assert!(!right.verify(HandshakeSide::Opener, other.of(HandshakeSide::Opener)));
        }
        assert_ne!(right.bond_id(1, 2), right.bond_id(2, 1));
    }

    #[test]
    fn unsupported_version_and_garbage_are_refused() {
        let claim = Claim {
            version: VERSION,
            group: GroupId::from("group"),
            proof: [7; 32],
            newer_proof: None,
            rotation_proof: None,
        };
        let bytes = schema::encode(&claim).unwrap();
        assert_eq!(read_claim(&bytes), Ok(claim));
        let newer = schema::encode(&(VERSION + 1, "whatever")).unwrap();
        assert_eq!(read_claim(&newer), Err(CloseReason::UnsupportedVersion));
        assert_eq!(read_claim(&bytes[..40]), Err(CloseReason::ProtocolViolation));
        let response = Greeting { proof: [7; 32], hello: hello() };
        assert_eq!(read(&schema::encode(&response).unwrap()), Ok(response));
    }

    proptest! {
        #[test]
        fn decoders_do_not_panic_on_arbitrary_bytes(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = read_claim(&bytes);
            let _ = read::<Greeting>(&bytes);
            let _ = read::<Hello>(&bytes);
        }
    }
}
