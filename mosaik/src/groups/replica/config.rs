//! The configuration of one joined group.

use std::sync::Arc;

use super::format::{DeclaredFormats, Format, FormatRefusal, description::MachineFormat};
use crate::{
    discovery::{PeerEntry, SignedPeerEntry},
    groups::types::{
        client_tickets::ClientTickets,
        config::{ConsensusConfig, DEFAULT_SNAPSHOT_EVERY, OnRivals, Quorum, Storage, Upgrade},
        error::storage::{AS_STORED, StorageError},
        key::GroupKey,
        preference::LeadershipPreference,
    },
    id::{GroupId, Tag, UniqueId},
    schema::{
        Schema,
        declaration::{Declarations, TypeReport},
        sealed::ZoneLabel,
    },
    tickets::TicketValidator,
    transport::Keyring,
};

/// The most bytes of schemas in [`GroupConfig::types`]. Further types are named by their roles alone.
const SCHEMA_BYTES: usize = 48 * 1024;

/// The configuration that a group was joined with. See
/// [`Group::config`](crate::groups::Group::config).
#[derive(Clone, derive_more::Debug)]
#[debug(
    "GroupConfig {{ id: {id:?}, key: {key:?}, quorum: {quorum:?}, max_voters: {max_voters}, \
    validators: {validators:?}, .. }}"
)]
#[non_exhaustive]
pub struct GroupConfig {
    pub(crate) id: GroupId,
    pub(crate) key: GroupKey,
    pub(crate) keyring: Keyring,
    pub(crate) consensus: ConsensusConfig,
    pub(crate) quorum: Quorum,
    pub(crate) on_rivals: OnRivals,
    pub(crate) storage: Storage,
    pub(crate) max_voters: usize,
    pub(crate) expected_founders: Option<usize>,
    pub(crate) joins_only: bool,
    pub(crate) multiplicity: Multiplicity,
    /// Set for an instance that is founded to be restored.
    pub(crate) awaited_backup: Option<AwaitedBackup>,
    /// `None` unless the program has set it.
    pub(crate) snapshot_every: Option<u64>,
    /// True if the state has an outbox or a topic.
    pub(crate) has_outbox: bool,
    pub(crate) validators: Vec<Arc<dyn TicketValidator>>,
    /// Those of the validators that a builder has taken from the attribute. They are enforced, but a
    /// member need not name them: in earlier releases the same program ran without them.
    pub(crate) inherited_validators: Vec<Arc<dyn TicketValidator>>,
    pub(crate) client_tickets: ClientTickets,
    pub(crate) preference: LeadershipPreference,
    /// The fingerprint of the commands and responses.
    pub(crate) schema: UniqueId,
    pub(crate) formats: Arc<DeclaredFormats>,
    pub(crate) upgrade: Upgrade,
    /// False if the group is no part of the node's readiness.
    pub(crate) holds_readiness: bool,
    pub(crate) title: Title,
    /// The name, if a macro has derived it from those of the package and the type.
    pub(crate) default_name: Option<&'static str>,
    pub(crate) profile: GroupProfile,
    /// The trust zone of all members.
    pub(crate) zone: Option<&'static ZoneLabel>,
}

impl GroupConfig {
    pub(crate) fn format(&self) -> MachineFormat {
        self.formats.own.machine
    }

    /// Returns the validators that only report, and those that refuse.
    pub(crate) fn dry_runs_and_required(
        &self,
    ) -> (Vec<&dyn TicketValidator>, Vec<&dyn TicketValidator>) {
        self.validators.iter().map(AsRef::as_ref).partition(|validator| validator.__is_dry_run())
    }

    /// Returns true if the commands of a rival are replayed.
    pub(crate) fn replays(&self) -> bool {
        !self.quorum.is_strict() && self.on_rivals == OnRivals::Replay
    }

    /// Returns the quorum with the rule for rivals, as reports and errors show it.
    pub(crate) fn quorum_text(&self) -> String {
        self.text_of(self.quorum)
    }

    /// Like [`Self::quorum_text`], as handshakes compare it.
    pub(crate) fn agreed_quorum_text(&self) -> String {
        self.text_of(self.quorum.on_wire())
    }

    fn text_of(&self, quorum: Quorum) -> String {
        match quorum {
            Quorum::Strict(founders) => format!("strict {founders}"),
            Quorum::Elastic => format!("elastic, {:?}", self.on_rivals),
            Quorum::Majority => format!("majority, {:?}", self.on_rivals),
        }
    }

    pub(crate) fn is_collection(&self) -> bool {
        &*self.profile.kind != "group"
    }

    pub(crate) fn is_instance(&self) -> bool {
        self.multiplicity == Multiplicity::Instance
    }

    /// Returns true for a reader of a collection.
    pub(crate) fn is_reader(&self) -> bool {
        self.is_collection() && self.preference == LeadershipPreference::Observer
    }

    /// Returns the tag by which a node's record says that it only observes this group.
    pub(crate) fn observer_tag(&self) -> Tag {
        self.id.derive("observer")
    }

    /// Returns the types of a group or collection, by which a difference in its format is named.
    pub(crate) fn types(&self) -> Vec<TypeReport> {
        Declarations::within(SCHEMA_BYTES).declare((self.id, None), None, self.schemas()).types
    }

    /// Returns the schemas of a group or collection, each with its role.
    pub(crate) fn schemas(&self) -> impl Iterator<Item = (String, Arc<crate::schema::Schema>)> {
        let schemas =
            (self.profile.schemas)().into_iter().map(|(role, schema)| (role.to_owned(), schema));
        schemas.chain(self.profile.columns.iter().cloned())
    }

    /// Returns the format of a stored state, if the state machine can continue from it. `format` is the
    /// one that was stored with it, if any; without it, `types` may name a difference.
    pub(crate) fn check_format(
        &self,
        stored: MachineFormat,
        format: Option<Arc<Format>>,
        types: impl FnOnce() -> Option<Vec<TypeReport>>,
    ) -> Result<Arc<Format>, StorageError> {
        let is_collection = self.is_collection();
        let current = self.format().version;
        let format = format.or_else(|| self.formats.find(stored).cloned());
        let format = format.unwrap_or_else(|| Arc::new(Format::new(stored, [])));

        let difference = match self.formats.bind(&format) {
            Ok(_) => return Ok(format),
            Err(FormatRefusal::Version { .. }) => {
                return Err(StorageError::MachineVersion {
                    stored: stored.version,
                    current,
                    is_collection,
                });
            }
            Err(refusal) => refusal.describe("here", "on disk").or_else(|| {
                let types = types()?;
                if stored.version != current {
                    return None;
                }
                let difference = TypeReport::first_difference(&self.types(), &types, "on disk")?;
                Some(format!("{difference}; {AS_STORED}"))
            }),
        };

        Err(StorageError::MachineSchema { version: stored.version, is_collection, difference })
    }

    /// Returns the group id, which derives from the key and the state machine's signature.
    #[must_use]
    pub fn group_id(&self) -> &GroupId {
        &self.id
    }

    /// Returns the secret key that the members share.
    #[must_use]
    pub fn key(&self) -> &GroupKey {
        &self.key
    }

    /// Returns the consensus intervals and timeouts.
    #[must_use]
    pub fn consensus(&self) -> &ConsensusConfig {
        &self.consensus
    }

    /// Returns the quorum mode.
    #[must_use]
    pub fn quorum(&self) -> Quorum {
        self.quorum
    }

    /// Returns the rule for two incarnations that discover each other.
    #[must_use]
    pub fn on_rivals(&self) -> OnRivals {
        self.on_rivals
    }

    /// Returns the storage for this member's log.
    #[must_use]
    pub fn storage(&self) -> Storage {
        self.storage
    }

    /// Returns the maximum number of voters.
    #[must_use]
    pub fn max_voters(&self) -> usize {
        self.max_voters
    }

    /// Returns the expected number of founders, if it is set.
    #[must_use]
    pub fn expected_founders(&self) -> Option<usize> {
        self.expected_founders
    }

    /// Returns the number of commands after which a snapshot is due.
    #[must_use]
    pub fn snapshot_every(&self) -> u64 {
        self.snapshot_every.unwrap_or(DEFAULT_SNAPSHOT_EVERY)
    }

    /// Returns the ticket validators. A member must pass all of them.
    #[must_use]
    pub fn auth(&self) -> &[Arc<dyn TicketValidator>] {
        &self.validators
    }

    /// Returns true if the peer's locally available tickets pass all validators.
    #[must_use]
    pub fn authorize_peer(&self, peer: &SignedPeerEntry) -> bool {
        let entry: &PeerEntry = peer;
        entry.validate_tickets(&self.validators).is_ok()
    }
}

/// Changes the encoded state of a backup, in the program's own types. It runs the user's code, and may block.
pub(crate) type BackupFilter = Arc<dyn Fn(&[u8]) -> Result<bytes::Bytes, String> + Send + Sync>;

/// The way in which an instance takes its backup.
#[derive(Clone, derive_more::Debug)]
pub(crate) struct AwaitedBackup {
    pub(crate) may_migrate: bool,
    #[debug(skip)]
    pub(crate) filter: Option<BackupFilter>,
}

/// The number of groups that a name and a key stand for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Multiplicity {
    #[default]
    Single,
    /// They stand for a family of groups, and none of those is chosen.
    Family,
    /// One group of a family. Its owner places the members and the leader. So a member founds only until
    /// the group opens, ends when it is removed, and hands no leadership back. It migrates only a backup.
    Instance,
}

/// The words that name a group and its voters in log lines.
#[derive(Clone, Debug)]
pub(crate) struct Title {
    /// Its kind and name: `map game.scores`.
    pub(crate) name: Arc<str>,
    /// Its name alone, unless that is only the first digits of an id: `game.scores`.
    pub(crate) intent: Option<Arc<str>>,
    /// The name of its type, which differs from `intent` in a group with a name of its own.
    pub(crate) of_type: Option<Arc<str>>,
    /// The word for its voters: `writers`.
    pub(crate) voters: &'static str,
}

/// The parts of a group's declaration that only operators need.
#[derive(Clone)]
pub(crate) struct GroupProfile {
    pub(crate) kind: Arc<str>,
    /// The secret that an operator proves: the key as the program gave it, or a collection's id.
    pub(crate) operator_key: GroupKey,
    /// Admits the operators of the group's zone, who need not pass the group's validators.
    pub(crate) operators: Option<Arc<dyn TicketValidator>>,
    pub(crate) schemas: fn() -> Vec<(&'static str, Arc<Schema>)>,
    /// The types of a collection, by roles that name their fields.
    pub(crate) columns: Arc<[(String, Arc<Schema>)]>,
}
