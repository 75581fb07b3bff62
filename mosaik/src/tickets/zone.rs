//! Trust zones: named policies that define which peers deal with each other.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use tokio::sync::watch;

use super::{InvalidTicket, TicketValidator, pins_measurements, required};
use crate::{
    discovery::{
        Catalog, PeerEntry,
        credential::{Expiration, TicketClass},
    },
    id::{Tag, UniqueId},
    schema::{
        Datum,
        sealed::{Sealed, ZoneLabel},
    },
    system::panics,
    telemetry::{self, Metered, Sample},
    util::sync::Mutex,
};

/// A zone that only certain peers can enter.
///
/// A zone has a name, and requires tickets: of each [`require`](Self::require), or one of the alternatives that
/// follow it with [`or`](Self::or). Producers, consumers, functions, groups and collections
/// that are in a zone deal only with peers that pass, and only with those whose zone has the same name and
/// requires the same: both sides check both sides. A zone that requires nothing admits no peer.
///
/// The zone is part of the id of everything in it. A stream's constant `STREAM_ID` is computed without the
/// zone, so get the id from `Producer::stream_id`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// use mosaik::{Network, tickets::{Expiration, SharedKey, TrustZone}};
///
/// # let (here, there) = (
/// #     Network::builder("zone-docs").offline().build().await?,
/// #     Network::builder("zone-docs").offline().build().await?,
/// # );
/// let key = SharedKey::new("9f86d081884c7d659a2feaa0c55ad015");
/// let billing = TrustZone::new("billing").require(key.clone());
/// for node in [&here, &there] {
///     node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::in_24h()))?;
/// }
///
/// let invoices = here.streams().producer::<String>().zone(&billing).build()?;
/// let mut received = there.streams().consumer::<String>().zone(&billing).build();
/// invoices.send("two apples".into()).await?;
/// # assert_eq!(received.recv().await.as_deref(), Some("two apples"));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, derive_more::Debug)]
pub struct TrustZone {
    name: Arc<str>,
    /// The requirements, each a list of alternatives of which one must pass.
    requirements: Vec<Vec<Arc<dyn TicketValidator>>>,
    /// A peer that passes any of these is an operator.
    operators: Vec<Arc<dyn TicketValidator>>,
    /// Computed once: each sealed value needs it.
    #[debug(skip)]
    label: OnceLock<&'static ZoneLabel>,
}

impl TrustZone {
    /// A zone of this name, which admits no peer yet.
    #[must_use]
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self {
            name: name.into(),
            requirements: Vec::new(),
            operators: Vec::new(),
            label: OnceLock::new(),
        }
    }

    /// Admits only peers with a ticket that passes this validator. Each call adds a requirement.
    #[must_use]
    pub fn require(mut self, validator: impl TicketValidator) -> Self {
        self.requirements.push(vec![required(validator)]);
        self.label.take();
        self
    }

    /// An alternative to what was required last: one of them is enough.
    #[must_use]
    pub fn or(mut self, validator: impl TicketValidator) -> Self {
        match self.requirements.last_mut() {
            Some(alternatives) => alternatives.push(required(validator)),
            None => return self.require(validator),
        }
        self.label.take();
        self
    }

    /// Lets a peer that passes this validator [operate](crate::guide::confidential#operators) the zone's
    /// groups, without access to their values. Each call admits further operators. The zone's ids stay.
    ///
    /// ```no_run
    /// # use mosaik::tickets::{SharedKey, TrustZone};
    /// # fn example(network: mosaik::Network, members: SharedKey, on_call: SharedKey) {
    /// network.zones().define(TrustZone::new("bids").require(members).operators(on_call));
    /// # }
    /// ```
    #[must_use]
    pub fn operators(mut self, validator: impl TicketValidator) -> Self {
        self.operators.push(required(validator));
        self
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns a hash of the name and all requirements. Zones with equal digests are the same zone.
    #[must_use]
    pub fn digest(&self) -> UniqueId {
        // The order of configuration must not affect the digest.
        let mut requirements: Vec<_> =
            self.requirements.iter().map(|alternatives| digest_of(alternatives)).collect();
        requirements.sort_unstable();

        let name = UniqueId::hash_str("mosaik trust zone").derive(&*self.name);
        name.derive(UniqueId::from_parts(&requirements).as_bytes())
    }

    /// Seals a value: only peers of this zone get it.
    pub fn seal<T>(&self, value: T) -> Sealed<T> {
        Sealed::new(self.label(), value)
    }

    pub(crate) fn label(&self) -> &'static ZoneLabel {
        self.label.get_or_init(|| {
            panics::on_zone();
            ZoneLabel::of(&self.name, self.digest())
        })
    }

    /// Returns the validator of the zone's operators, if it has any.
    pub(crate) fn operator_validator(&self) -> Option<Arc<dyn TicketValidator>> {
        let zone = format!("{}, for operators", self.name).into();
        let alternatives = self.operators.clone();
        (!alternatives.is_empty())
            .then(|| Arc::new(ZoneRequirement { zone, alternatives }) as Arc<_>)
    }

    /// Returns true if one is a clone of the other.
    fn is_same(&self, other: &Self) -> bool {
        let addresses = |zone: &Self| {
            let validators = zone.requirements.iter().flatten().chain(&zone.operators);
            Vec::from_iter(validators.map(|validator| Arc::as_ptr(validator).cast::<()>()))
        };
        self.digest() == other.digest() && addresses(self) == addresses(other)
    }

    /// Returns one validator for each requirement.
    pub(crate) fn validators(&self) -> Vec<Arc<dyn TicketValidator>> {
        let requirement = |alternatives: &Vec<_>| -> Arc<dyn TicketValidator> {
            Arc::new(ZoneRequirement {
                zone: self.name.clone(),
                alternatives: alternatives.clone(),
            })
        };
        if self.requirements.is_empty() {
            return vec![requirement(&Vec::new())];
        }

        // Members of a group compare their validators in order.
        let mut validators: Vec<_> = self.requirements.iter().map(requirement).collect();
        validators.sort_by_cached_key(|validator| validator.signature());
        validators
    }
}

/// Returns a hash of the signatures of some validators, whatever their order.
fn digest_of(alternatives: &[Arc<dyn TicketValidator>]) -> UniqueId {
    let mut signatures: Vec<_> =
        alternatives.iter().map(|validator| validator.signature()).collect();
    signatures.sort_unstable();
    UniqueId::from_parts(&signatures)
}

/// Returns the tags by which a node shows that it pins measurements in a zone of this name, and by which policy.
pub(crate) fn policy_tags(zone: &ZoneLabel) -> [Tag; 2] {
    let name = UniqueId::hash_str("mosaik attested zone").derive(&zone.name);
    [name, name.derive(zone.digest)]
}

/// Returns the reason to stay out of a zone that pins measurements, if the first node to have one of its name
/// has another policy. Measurements that a program reads from its machine differ like that, by no intent of
/// its author.
pub(crate) fn other_policy(
    zone: &ZoneLabel,
    validators: &[Arc<dyn TicketValidator>],
    catalog: &Catalog,
) -> Option<String> {
    if !pins_measurements(validators) {
        return None;
    }

    let [name, policy] = policy_tags(zone);
    let order = |record: &PeerEntry| (record.started_at(), *record.id());
    let first = catalog
        .peers()
        .filter(|peer| peer.tags().contains(&name))
        .min_by_key(|peer| order(peer))?;
    (order(first) < order(catalog.local()) && !first.tags().contains(&policy)).then(|| {
        format!(
            "the zone \"{}\" has another policy on {}, which started first; if their measurements differ, \
             allow both by a governed policy, and otherwise stop the nodes of the earlier policy",
            zone.name,
            first.id().fmt_short()
        )
    })
}

/// Several validators, one of which must pass.
struct ZoneRequirement {
    zone: Arc<str>,
    alternatives: Vec<Arc<dyn TicketValidator>>,
}

impl TicketValidator for ZoneRequirement {
    /// A placeholder that matches no ticket: the alternatives are checked instead.
    fn class(&self) -> TicketClass {
        UniqueId::hash_str("mosaik trust zone")
    }

    fn signature(&self) -> UniqueId {
        self.class().derive(&*self.zone).derive(digest_of(&self.alternatives).as_bytes())
    }

    fn validate(&self, _: &[u8], _: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        Err(InvalidTicket)
    }

    fn name(&self) -> Cow<'_, str> {
        format!("zone {}", self.zone).into()
    }

    fn alternatives(&self) -> Option<&[Arc<dyn TicketValidator>]> {
        Some(&self.alternatives)
    }

    /// A dry run as one more alternative must not open a requirement that is enforced.
    fn __is_dry_run(&self) -> bool {
        !self.alternatives.is_empty()
            && self.alternatives.iter().all(|validator| validator.__is_dry_run())
    }
}

/// A zone, or the name of one that [`Zones`] has.
#[derive(Clone, Debug)]
pub struct ZoneRef(ZoneOrName);

#[derive(Clone, Debug)]
enum ZoneOrName {
    Zone(TrustZone),
    Name(Arc<str>),
}

impl ZoneRef {
    /// Returns the zone of a stream type, which holds however its ends are built.
    pub(crate) fn of<D: Datum>() -> Option<Self> {
        D::__zone()?.downcast().ok().map(|zone| *zone)
    }
}

impl From<TrustZone> for ZoneRef {
    fn from(zone: TrustZone) -> Self {
        Self(ZoneOrName::Zone(zone))
    }
}

impl From<&TrustZone> for ZoneRef {
    fn from(zone: &TrustZone) -> Self {
        zone.clone().into()
    }
}

impl From<&str> for ZoneRef {
    fn from(name: &str) -> Self {
        Self(ZoneOrName::Name(name.into()))
    }
}

impl From<String> for ZoneRef {
    fn from(name: String) -> Self {
        name.as_str().into()
    }
}

/// The zones that a node knows by their names. Clones share them.
///
/// Attributes such as `#[mosaik::stream(zone = "billing")]` name a zone that is defined here.
#[derive(Clone, Debug, Default)]
pub struct Zones(Arc<Mutex<ZoneTable>>);

#[derive(Debug, Default)]
struct ZoneTable {
    by_name: BTreeMap<Arc<str>, TrustZone>,
    /// All zones that were defined or used, by digest, for the metric.
    labels: BTreeMap<UniqueId, &'static ZoneLabel>,
    /// The zones that something was built with, by digest.
    entered: watch::Sender<BTreeMap<UniqueId, TrustZone>>,
}

impl Zones {
    /// Defines a zone for everything that is built with its name from now on. It replaces an
    /// earlier zone of that name, with a warning if that is in use: what was built keeps its policy.
    ///
    /// ```no_run
    /// # use mosaik::tickets::{SharedKey, TrustZone};
    /// # fn example(network: mosaik::Network, key: SharedKey) -> anyhow::Result<()> {
    /// network.zones().define(TrustZone::new("billing").require(key));
    /// let invoices = network.streams().producer::<String>().zone("billing").build()?;
    /// # Ok(()) }
    /// ```
    pub fn define(&self, zone: TrustZone) {
        let label = zone.label();
        let mut table = self.0.lock();
        let is_replaced = |used: &TrustZone| used.name == zone.name && !used.is_same(&zone);
        if table.entered.borrow().values().any(is_replaced) {
            tracing::warn!(
                "the zone \"{}\" is defined again, but what was built with it keeps the earlier policy; to \
                 change a policy while the node runs, use `network.tee().governed(..)`",
                zone.name
            );
        }

        table.labels.insert(label.digest, label);
        table.by_name.insert(zone.name.clone(), zone);
    }

    /// The zone of this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<TrustZone> {
        self.0.lock().by_name.get(name).cloned()
    }

    /// Returns true if the node has neither defined nor used a zone.
    #[cfg(feature = "axum")]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().labels.is_empty()
    }

    /// Returns the zones that something was built with, by their digests.
    pub(crate) fn entered(&self) -> watch::Receiver<BTreeMap<UniqueId, TrustZone>> {
        self.0.lock().entered.subscribe()
    }

    /// Counts what is declassified, for as long as the node holds the zones.
    pub(crate) fn meter(&self) -> Arc<dyn Metered> {
        self.0.clone()
    }

    /// Resolves a zone reference. An undefined zone admits no peer, and an error is logged.
    pub(crate) fn enter(&self, zone: &ZoneRef) -> TrustZone {
        let zone = match &zone.0 {
            ZoneOrName::Zone(zone) => zone.clone(),
            ZoneOrName::Name(name) => {
                self.get(name).unwrap_or_else(|| TrustZone::new(name.clone()))
            }
        };

        if zone.requirements.is_empty() {
            let name = &zone.name;
            tracing::error!(
                "the zone \"{name}\" lets nobody in: define it with what it requires before it is used, by \
                 `network.zones().define(TrustZone::new(\"{name}\").require(..))`"
            );
        }

        let label = zone.label();
        let mut table = self.0.lock();
        table.labels.insert(label.digest, label);
        table
            .entered
            .send_if_modified(|entered| entered.insert(label.digest, zone.clone()).is_none());
        zone
    }
}

impl Metered for Mutex<ZoneTable> {
    fn sample(&self, sample: &mut Sample) {
        let known = self.lock();
        let declassified = known.labels.values().map(|label| label.declassified()).sum();
        sample.add(&telemetry::DECLASSIFIED, declassified);
    }
}
