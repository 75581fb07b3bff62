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
mod unique_keys;

use std::{
    any::type_name,
    collections::BTreeSet,
    ops::{Deref, DerefMut},
    panic::catch_unwind,
};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned},
};
use serde_json::json;

pub(super) use self::exact::ROUNDED_DECIMAL;
use self::{
    exact::{ExactJson, JsonLoss},
    unique_keys::UniqueKeys,
};
use super::{
    codec::explained,
    reflect::{TEXTS, is_tracer, json_sample},
    symmetry::ShapeChecker,
};
use crate::util::sync::Mutex;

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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json<T>(pub T);

/// Writes a value as JSON text with sorted keys and hash sets. A format for people gets the value itself.
///
/// # Errors
/// If [`serde_json::to_value`] refuses the value, or an object in it has a key twice.
pub fn serialize<T: Serialize + ?Sized, S: Serializer>(
    value: &T,
    out: S,
) -> Result<S::Ok, S::Error> {
    if out.is_human_readable() {
        return value.serialize(out);
    }

    let refuse =
        |error| explained(format!("a `{}` cannot be carried as JSON: {error}", type_name::<T>()));
    let text = canonical_text(value);

    let is_sample = type_name::<S>() == type_name::<ShapeChecker<'_>>();
    match exact::take_loss() {
        Some(JsonLoss::Digits) if is_sample => {
            return Err(serde::ser::Error::custom(ROUNDED_DECIMAL));
        }
        Some(loss) => log_loss(type_name::<T>(), loss.message()),
        None => {}
    }
    JsonText { mosaik_json: text.map_err(refuse)? }.serialize(out)
}

/// No sample may have shown it. An error would then end the snapshots of a group that goes on.
fn log_loss(name: &'static str, loss: &'static str) {
    static LOGGED: Mutex<BTreeSet<(&str, &str)>> = Mutex::new(BTreeSet::new());
    let is_new = LOGGED.lock().insert((name, loss));
    if is_new {
        tracing::error!("in a `{name}`, {loss}");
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
    match is_tracer::<D>() {
        true => match json_sample() {
            Some(sample) => Ok(sample_with_decimal().unwrap_or(sample)),
            None => Err(de::Error::custom("the type refuses all samples")),
        },
        false => features::read(&text).map_err(de::Error::custom),
    }
}

/// Fills an option, list or map of decimals. An empty one would not show that they are rounded.
fn sample_with_decimal<T: DeserializeOwned>() -> Option<T> {
    if !type_name::<T>().contains("rust_decimal::") {
        return None;
    }

    let maps = TEXTS.iter().map(|key| json!({ *key: 1 }));
    let mut samples = [json!(1), json!([1])].into_iter().chain(maps);
    samples.find_map(|sample| catch_unwind(|| T::deserialize(&sample).ok()).ok()?)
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
