//! Carries a value as JSON text, for the types that need a self-describing format. See the
//! [guide](crate::guide::types).
//!
//! ```
//! use mosaik::primitives::encoding::{decode, encode};
//!
//! #[mosaik::data]
//! struct Webhook {
//!     #[serde(with = "mosaik::primitives::json")]
//!     body: serde_json::Value,
//! }
//!
//! let sent = encode(&Webhook { body: serde_json::json!({ "paid": true }) })?;
//! assert_eq!(decode::<Webhook>(&sent)?.body["paid"], true);
//! # Ok::<(), anyhow::Error>(())
//! ```

mod exact;
pub(super) mod features;
mod scope;
mod texts;
mod unique_keys;

use std::{
    any::type_name,
    collections::BTreeSet,
    fmt::Display,
    ops::{Deref, DerefMut},
};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned},
};

pub(crate) use self::scope::as_state;
use self::{
    exact::{ExactJson, JsonLoss},
    unique_keys::UniqueKeys,
};
pub(super) use self::{scope::texts_of, texts::is_same_json};
use super::{
    codec::explained,
    reflect::{is_tracer, json_sample},
};
use crate::{
    system::panics::{WITHHELD, is_confidential},
    util::sync::Mutex,
};

/// The only field of [`JsonText`], by which schemas and layouts identify it.
pub(super) const TEXT_FIELD: &str = "mosaik_json";

/// The advice on a type that the binary format cannot carry.
pub(super) const CURE: &str = "carry it as JSON: put `#[serde(with = \"mosaik::primitives::json\")]` \
    on the field or `#[mosaik::data(json)]` on its type, or wrap it in `mosaik::primitives::json::Json`";

#[derive(Serialize, Deserialize)]
#[serde(rename = "Json")]
struct JsonText {
    mosaik_json: String,
}

/// A value that travels as JSON text, where there is no field for the attribute: an item of a stream,
/// a parameter, a result, or the value of a collection.
///
/// ```
/// # fn main() -> anyhow::Result<()> {
/// use mosaik::primitives::{
///     encoding::{decode, encode},
///     json::Json,
/// };
///
/// let sent = encode(&Json(vec![1.5, 2.0]))?;
/// assert_eq!(*decode::<Json<Vec<f64>>>(&sent)?, [1.5, 2.0]);
/// # Ok(()) }
/// ```
///
/// # Limits
/// These hold for all three ways to mark a value as JSON.
///
/// - The keys of objects are sorted, so that all members write equal text. So is a `HashSet` with a
///   random hasher, but imbl's only outside wrappers such as `transparent`. One with a fixed
///   hasher, such as `FxHashSet`, keeps its order, because stored keys and hashes may depend on
///   that.
/// - Each value is read back before it is sent or stored, and is refused if its JSON then differs,
///   apart from its order. Examples are a `NaN`, a `Some(None)`, an `untagged` variant that loses
///   fields to an earlier one, and a `RawValue` that is not sorted and compact (carry it as a
///   `String`). Of two `untagged` variants with the same JSON, the first wins.
/// - If a command computes such a value in a state, snapshots and outboxes have what JSON makes of
///   it, and the member logs an error. A command that returns such a value is applied, and its
///   caller gets an error.
/// - Integers must fit in 64 bits, and values nest at most 127 deep.
/// - Map keys must be text or numbers. In a type that uses serde's `tag`, `untagged` or `flatten`,
///   they must be text. A flattened map's keys must differ from the enclosing type's field and tag
///   names.
/// - With rust_decimal's feature `serde-float`, a `Decimal` hands serde only a float, which keeps
///   15 digits. mosaik refuses a decimal whose float shows more. It cannot see that
///   `1.000000000000000001` has become `1.0`, nor a decimal behind `with`, `into` or an untagged
///   newtype variant. So it warns once for each type.
/// - serde_json's feature `arbitrary_precision` keeps more digits of a `Value`, so build all
///   members with it or none.
/// - serde_json widens an `f32` to `f64`, so `0.1` appears as `0.10000000149011612`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json<T>(pub T);

/// Writes a value as JSON text with sorted keys and hash sets. A format for people gets the value itself.
///
/// # Errors
/// If [`serde_json::to_value`] refuses the value, an object in it has a key twice, or JSON would
/// [change it](crate::guide::types#limits-of-json).
pub fn serialize<T: Serialize + ?Sized, S: Serializer>(
    value: &T,
    out: S,
) -> Result<S::Ok, S::Error> {
    if out.is_human_readable() {
        return value.serialize(out);
    }

    let name = type_name::<T>();
    let refuse =
        |cause: &dyn Display| explained(format!("a `{name}` cannot be carried as JSON: {cause}"));
    let text = canonical_text(value);
    let loss = exact::take_loss();
    let text = text.map_err(|error| refuse(if is_confidential() { &WITHHELD } else { &error }))?;

    match loss {
        Some(loss) if loss == JsonLoss::HiddenDigits || scope::is_state() => log_loss(name, loss),
        Some(loss) => return Err(refuse(&loss.message())),
        None => {}
    }
    scope::record(|texts| texts.written.push(text.clone()));
    JsonText { mosaik_json: text }.serialize(out)
}

/// Logs a loss that cannot be refused, once for each type.
fn log_loss(name: &'static str, loss: JsonLoss) {
    static LOGGED: Mutex<BTreeSet<(&str, JsonLoss)>> = Mutex::new(BTreeSet::new());
    if !LOGGED.lock().insert((name, loss)) {
        return;
    }

    match loss {
        JsonLoss::HiddenDigits => tracing::warn!("in a `{name}`, {}", loss.message()),
        _ => tracing::error!(
            "a state has a value that JSON changes: in a `{name}`, {}; overwrite the value, and \
             correct the command that computes it",
            loss.message()
        ),
    }
}

/// Reads what [`serialize`] has written.
///
/// # Errors
/// If the text is no JSON of this type.
pub fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    input: D,
) -> Result<T, D::Error> {
    if input.is_human_readable() {
        return T::deserialize(input);
    }

    let text = JsonText::deserialize(input)?.mosaik_json;
    scope::record(|texts| texts.read.push(text.clone()));
    match is_tracer::<D>() {
        true => json_sample().ok_or_else(|| de::Error::custom("the type refuses all samples")),
        false => features::read(&text).map_err(de::Error::custom),
    }
}

/// For `deserialize_with` in the previous declaration of a migration: reads a field that was stored
/// without JSON. Its bytes are decoded as a `Stored`, whose JSON gives the value.
///
/// # Errors
/// If the bytes are no `Stored`, or the field's type refuses that.
pub fn stored_as<'de, Stored, T, D>(input: D) -> Result<T, D::Error>
where
    Stored: Serialize + Deserialize<'de>,
    T: DeserializeOwned,
    D: Deserializer<'de>,
{
    // The schema must stay the stored one.
    if is_tracer::<D>() || input.is_human_readable() {
        return T::deserialize(input);
    }
    let value = serde_json::to_value(Stored::deserialize(input)?);
    value.and_then(serde_json::from_value).map_err(de::Error::custom)
}

pub(super) fn canonical_text<T: Serialize + ?Sized>(value: &T) -> serde_json::Result<String> {
    // That of a value which has failed or panicked.
    exact::take_loss();

    serde_json::from_str::<UniqueKeys>(&serde_json::to_string(value)?)?;
    let mut value = serde_json::to_value(ExactJson(value))?;
    // Any crate of the program may turn on `preserve_order`.
    value.sort_all_objects();
    features::write(&value)
}

impl<T: Serialize> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        serialize(&self.0, out)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        deserialize(input).map(Self)
    }
}

impl<T> From<T> for Json<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Json<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}
