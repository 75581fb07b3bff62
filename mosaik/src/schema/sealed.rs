//! Values that stay in their trust zone.
//!
//! Serde passes no context, so each subsystem names the zone of its peers in a thread-local while it encodes
//! or decodes ([`within`]). A sealed value refuses to be serialized for any other audience.

use std::{
    cell::Cell,
    collections::{BTreeSet, HashMap},
    fmt,
    hash::{Hash, Hasher},
    marker::PhantomData,
    panic::Location,
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser, ser::SerializeTupleStruct};

use crate::{id::UniqueId, system::panics::confidentially, util::sync::Mutex};

/// The identity of a zone, shared by all its sealed values in this process. One label is leaked for
/// each digest: zones are defined in the program, and there are few.
#[derive(Debug)]
pub(crate) struct ZoneLabel {
    pub(crate) name: String,
    pub(crate) digest: UniqueId,
    declassified: AtomicU64,
    /// The places in the code that have declassified a value. A purpose may be another text at each call.
    exits: Mutex<BTreeSet<&'static Location<'static>>>,
}

static LABELS: LazyLock<Mutex<HashMap<UniqueId, &'static ZoneLabel>>> =
    LazyLock::new(Mutex::default);

impl PartialEq for ZoneLabel {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for ZoneLabel {}

impl ZoneLabel {
    pub(crate) fn of(name: &str, digest: UniqueId) -> &'static Self {
        let mut labels = LABELS.lock();
        labels.entry(digest).or_insert_with(|| {
            let name = name.to_owned();
            Box::leak(Box::new(Self {
                name,
                digest,
                declassified: AtomicU64::new(0),
                exits: Mutex::default(),
            }))
        })
    }

    /// Returns the number of its values that were declassified in this process.
    pub(crate) fn declassified(&self) -> u64 {
        self.declassified.load(Relaxed)
    }
}

/// The peers for which this thread encodes and decodes.
#[derive(Clone, Copy)]
enum Audience {
    /// For anybody.
    Anybody,
    /// For peers of this zone.
    Zone(&'static ZoneLabel),
    /// For nobody: the bytes do not leave this node.
    Nobody,
}

thread_local! {
    static AUDIENCE: Cell<Audience> = const { Cell::new(Audience::Anybody) };
}

/// Restores the previous audience when dropped, also after a panic.
struct AudienceGuard(Audience, PhantomData<*const ()>);

impl AudienceGuard {
    #[inline]
    fn enter(audience: Audience) -> Self {
        Self(AUDIENCE.replace(audience), PhantomData)
    }
}

impl Drop for AudienceGuard {
    #[inline]
    fn drop(&mut self) {
        AUDIENCE.set(self.0);
    }
}

/// Encodes or decodes for peers: of this zone and [`confidentially`], or anybody.
#[inline]
pub(crate) fn within<R>(zone: Option<&'static ZoneLabel>, run: impl FnOnce() -> R) -> R {
    let _restore = AudienceGuard::enter(zone.map_or(Audience::Anybody, Audience::Zone));
    confidentially(zone.is_some(), run)
}

/// Returns true if this thread encodes and decodes outside any zone.
pub(crate) fn is_for_anybody() -> bool {
    matches!(AUDIENCE.get(), Audience::Anybody)
}

/// Encodes or decodes what does not leave this node: samples of a type, and keys that are looked for.
pub(crate) fn locally<R>(run: impl FnOnce() -> R) -> R {
    let _restore = AudienceGuard::enter(Audience::Nobody);
    run()
}

/// A value that stays in its trust zone.
///
/// [`TrustZone::seal`](crate::tickets::TrustZone::seal) makes one, and values that come from peers of a zone
/// are sealed if their type says so. It can be sent to peers of the same zone, with streams, functions, groups
/// and collections that are [in that zone](crate::tickets::TrustZone); everything else refuses to write it,
/// files and logs too. [`map`](Self::map) works with the content and seals the result.
/// [`declassify`](Self::declassify) is the one way out.
///
/// ```
/// use mosaik::tickets::{SharedKey, TrustZone};
///
/// let billing = TrustZone::new("billing").require(SharedKey::new("9f86d081884c7d65"));
/// let card = billing.seal("4111 1111 1111 1111".to_owned());
/// let last = card.map(|number| number[15..].to_owned());
/// assert_eq!(format!("{last:?}"), r#"Sealed("billing")"#);
/// assert_eq!(last.declassify("printed on the receipt"), "1111");
/// ```
#[must_use = "a sealed value does nothing by itself"]
pub struct Sealed<T> {
    zone: &'static ZoneLabel,
    value: T,
}

impl<T> Sealed<T> {
    pub(crate) fn new(zone: &'static ZoneLabel, value: T) -> Self {
        Self { zone, value }
    }

    /// The name of its zone.
    #[must_use]
    pub fn zone(&self) -> &str {
        &self.zone.name
    }

    /// Pairs two values of one zone, so that [`map`](Self::map) can work with both.
    ///
    /// # Errors
    /// Returns both values if their zones differ.
    #[allow(clippy::type_complexity, reason = "an alias would hide that both come back")]
    pub fn zip<U>(self, other: Sealed<U>) -> Result<Sealed<(T, U)>, (Self, Sealed<U>)> {
        if self.zone.digest != other.zone.digest {
            return Err((self, other));
        }
        Ok(self.map(|value| (value, other.value)))
    }

    /// Computes with the content, and seals the result. The closure is trusted not to copy it elsewhere.
    /// If it panics, the panic goes on without its text.
    pub fn map<U>(self, work: impl FnOnce(T) -> U) -> Sealed<U> {
        Sealed { zone: self.zone, value: confidentially(true, || work(self.value)) }
    }

    /// The same value, borrowed.
    pub fn as_ref(&self) -> Sealed<&T> {
        Sealed { zone: self.zone, value: &self.value }
    }

    /// Takes the content out of the zone. The metric `mosaik.zones.declassified` counts each call. The log
    /// has the purpose: at level `info` for the first call from each place in the code, and then at `debug`.
    #[track_caller]
    pub fn declassify(self, purpose: &str) -> T {
        self.zone.declassified.fetch_add(1, Relaxed);

        let (zone, what, place) = (&self.zone.name, std::any::type_name::<T>(), Location::caller());
        if self.zone.exits.lock().insert(place) {
            tracing::info!(zone, what, purpose, %place, "a value was declassified");
        } else {
            tracing::debug!(zone, what, purpose, %place, "a value was declassified");
        }
        self.value
    }
}

/// Omits the content.
impl<T> fmt::Debug for Sealed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sealed").field(&self.zone.name).finish()
    }
}

impl<T: Clone> Clone for Sealed<T> {
    fn clone(&self) -> Self {
        Self { zone: self.zone, value: self.value.clone() }
    }
}

impl<T: PartialEq> PartialEq for Sealed<T> {
    fn eq(&self, other: &Self) -> bool {
        self.zone.digest == other.zone.digest && self.value == other.value
    }
}

impl<T: Eq> Eq for Sealed<T> {}

impl<T: PartialOrd> PartialOrd for Sealed<T> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        (self.zone.digest, &self.value).partial_cmp(&(other.zone.digest, &other.value))
    }
}

impl<T: Ord> Ord for Sealed<T> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.zone.digest, &self.value).cmp(&(other.zone.digest, &other.value))
    }
}

impl<T: Hash> Hash for Sealed<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.value.hash(state);
    }
}

/// Serializes as a one-element tuple, so that its schema differs from that of an unsealed value.
impl<T: Serialize> Serialize for Sealed<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_for_its_zone = match AUDIENCE.get() {
            Audience::Anybody => false,
            Audience::Zone(zone) => zone.digest == self.zone.digest,
            Audience::Nobody => true,
        };
        if !is_for_its_zone {
            let name = &self.zone.name;
            let refusal = format!(
                "a value of zone \"{name}\" is sealed: only peers of that zone get it; `declassify` takes it out"
            );
            tracing::warn!("{refusal}");
            return Err(ser::Error::custom(refusal));
        }

        let mut tuple = serializer.serialize_tuple_struct("Sealed", 1)?;
        tuple.serialize_field(&self.value)?;
        tuple.end()
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Sealed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct SealedVisitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> de::Visitor<'de> for SealedVisitor<T> {
            type Value = T;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a sealed value")
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<T, A::Error> {
                seq.next_element()?.ok_or_else(|| de::Error::invalid_length(0, &self))
            }
        }

        let zone = match AUDIENCE.get() {
            Audience::Zone(zone) => zone,
            // A placeholder zone: this value is never exposed.
            Audience::Nobody => ZoneLabel::of("", UniqueId::zero()),
            Audience::Anybody => {
                return Err(de::Error::custom(
                    "a sealed value comes from peers of a trust zone only",
                ));
            }
        };

        let value =
            deserializer.deserialize_tuple_struct("Sealed", 1, SealedVisitor(PhantomData))?;
        Ok(Self { zone, value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema;

    fn zone(name: &str) -> &'static ZoneLabel {
        ZoneLabel::of(name, UniqueId::from(name))
    }

    #[test]
    fn a_value_is_written_for_its_own_zone_only() {
        let value = Sealed::new(zone("a"), 5_u64);
        let bytes = within(Some(zone("a")), || schema::encode(&value)).unwrap();
        assert!(within(Some(zone("b")), || schema::encode(&value)).is_err());
        assert!(within(None, || schema::encode(&value)).is_err());
        assert!(schema::encode(&value).is_err() && serde_json::to_string(&value).is_err());
        let back = within(Some(zone("b")), || schema::decode::<Sealed<u64>>(&bytes)).unwrap();
        assert_eq!((back.zone(), &back.value), ("b", &5), "it is of the zone that it comes from");
        assert!(schema::decode::<Sealed<u64>>(&bytes).is_err());
    }

    #[test]
    fn decode_error_does_not_quote_the_value() {
        #[derive(Debug, Deserialize)]
        #[serde(try_from = "String")]
        struct Card;

        impl TryFrom<String> for Card {
            type Error = String;

            fn try_from(number: String) -> Result<Self, String> {
                Err(format!("{number} is no card"))
            }
        }

        let bytes = schema::encode(&"4711").unwrap();
        assert!(schema::decode::<Card>(&bytes).unwrap_err().to_string().contains("4711"));

        let error = within(Some(zone("a")), || schema::decode::<Sealed<Card>>(&bytes)).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("4711"), "{error}");
    }

    #[test]
    fn only_values_of_one_zone_are_paired() {
        let value = |name: &str, number: u8| Sealed::new(zone(name), number);
        assert_eq!(value("a", 1).zip(value("a", 2)).unwrap().value, (1, 2));
        assert_eq!(value("a", 1).zip(value("b", 2)), Err((value("a", 1), value("b", 2))));
    }

    #[test]
    fn the_scope_ends_with_a_panic_and_may_be_within_another() {
        let value = Sealed::new(zone("a"), 5_u64);
        let inner = || within(None, || schema::encode(&value).is_err());
        assert!(within(Some(zone("a")), || inner() && schema::encode(&value).is_ok()));
        let panicked =
            std::panic::catch_unwind(|| within(Some(zone("a")), || panic!("as it should")));
        assert!(panicked.is_err() && schema::encode(&value).is_err());
    }

    #[test]
    fn sealing_changes_the_schema() {
        let sealed = schema::checked_schema_of::<Sealed<String>>();
        assert!(sealed.fault().is_none() && sealed.is_complete());
        let open = schema::checked_schema_of::<String>();
        assert_ne!(sealed.fingerprint(), open.fingerprint());
    }

    #[test]
    fn debug_hides_the_content_and_declassify_is_counted() {
        let value = Sealed::new(zone("shown"), "secret".to_owned());
        assert_eq!(format!("{:?} {:#?}", value, value.as_ref()).matches("secret").count(), 0);
        let before = zone("shown").declassified();
        assert_eq!(value.map(|text| text.len()).declassify("its length is no secret"), 6);
        assert_eq!(zone("shown").declassified(), before + 1);
    }
}
