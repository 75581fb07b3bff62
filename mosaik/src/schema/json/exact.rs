//! Sorts the hash sets in JSON, and finds the values that it would change.
//!
//! Serde shows neither a set nor a decimal, so those are recognized by the names of their types.

use std::{alloc::Layout, any::type_name, cell::Cell};

use serde::ser::{self, Error, Serialize, Serializer};
use serde_json::Value;

use super::features::{RAW_FIELD, ROUNDS_DECIMALS, is_raw_changed};
use crate::schema::encode::own_name;

/// A part of a value that would not be read back from JSON as it was.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum JsonLoss {
    /// Decimals are written as floats, and this may be one. Only this loss is not certain.
    HiddenDigits,
    /// A value is written as `null`, which stands for another.
    Null,
    RawText,
    /// A decimal is written as a float that has more digits than every float keeps.
    Digits,
}

impl JsonLoss {
    pub(super) const fn message(self) -> &'static str {
        match self {
            Self::HiddenDigits => {
                "a `Decimal` travels as a float, and keeps only 15 digits; turn off rust_decimal's \
                feature `serde-float` if amounts may have more"
            }
            Self::Null => {
                "a `NaN`, an infinity or a `Some` of nothing becomes `null`, and is read back as \
                `None` or not at all; keep it out of JSON"
            }
            Self::RawText => {
                "a `RawValue` loses its spaces, its order of keys or digits; carry it as a `String`"
            }
            Self::Digits => {
                "a `Decimal` loses digits as a float; round it to 15, or turn off rust_decimal's feature \
                `serde-float` (`cargo tree -e features -i rust_decimal` shows who turns it on), and use \
                `serde-with-float` for the types of your API"
            }
        }
    }
}

thread_local! {
    /// Serde has no way back for it but an error, which a state must not get.
    static LOSS: Cell<Option<JsonLoss>> = const { Cell::new(None) };
}

/// Returns the worst loss that [`ExactJson`] has met on this thread since the last call.
pub(super) fn take_loss() -> Option<JsonLoss> {
    LOSS.take()
}

fn record_if(is_lost: bool, loss: JsonLoss) {
    if is_lost {
        LOSS.set(LOSS.get().max(Some(loss)));
    }
}

/// Returns true if no decimal of up to 15 digits is this float. All of those come back from theirs.
fn needs_many_digits(value: f64) -> bool {
    format!("{value:.*e}", f64::DIGITS as usize - 1).parse() != Ok(value)
}

/// It stops after four bytes.
fn is_null(value: &(impl Serialize + ?Sized)) -> bool {
    let mut start = [0; 4];
    serde_json::to_writer(&mut start[..], value).is_ok() && start == *b"null"
}

pub(super) struct ExactJson<'a, T: ?Sized>(pub(super) &'a T);

impl<T: Serialize + ?Sized> Serialize for ExactJson<'_, T> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let name = type_name::<T>();
        let layout = Layout::for_value(self.0);
        if !has_random_order(name) {
            return self.0.serialize(ExactSerializer { out, name, layout });
        }

        let set =
            self.0.serialize(ExactSerializer { out: serde_json::value::Serializer, name, layout });
        sorted(set.map_err(S::Error::custom)?).serialize(out)
    }
}

/// A set with a fixed hasher is left as it is, since stored digests have its order.
fn has_random_order(name: &str) -> bool {
    name.contains("HashSet<")
        && matches!(own_name(name), "HashSet" | "AHashSet" | "GenericHashSet")
        && !["BuildHasher", "FixedState"].iter().any(|fixed| name.contains(fixed))
}

fn is_plain_float(name: &str) -> bool {
    own_name(name) == "f64" || name.trim_start_matches('&').starts_with("serde_json::")
}

fn sorted(mut set: Value) -> Value {
    set.sort_all_objects();
    if let Value::Array(elements) = &mut set {
        elements.sort_by_cached_key(Value::to_string);
    }
    set
}

/// Wraps the parts of a value whose type has this name in [`ExactJson`].
struct ExactSerializer<S> {
    out: S,
    name: &'static str,
    layout: Layout,
}

struct ExactCompound<C>(C);

macro_rules! forward_leaves {
    ($($method:ident($($argument:ident: $ty:ty),*);)*) => {$(
        fn $method(self, $($argument: $ty),*) -> Result<S::Ok, S::Error> {
            self.out.$method($($argument),*)
        }
    )*};
}

macro_rules! forward_wrappers {
    ($($method:ident($($argument:ident: $ty:ty),*);)*) => {$(
        fn $method<T: Serialize + ?Sized>(self, $($argument: $ty,)* value: &T) -> Result<S::Ok, S::Error> {
            self.out.$method($($argument,)* &ExactJson(value))
        }
    )*};
}

macro_rules! forward_compounds {
    ($($kind:ident: $method:ident($($argument:ident: $ty:ty),*);)*) => {$(
        type $kind = ExactCompound<S::$kind>;

        fn $method(self, $($argument: $ty),*) -> Result<Self::$kind, S::Error> {
            self.out.$method($($argument),*).map(ExactCompound)
        }
    )*};
}

impl<S: Serializer> Serializer for ExactSerializer<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_f64(self, value: f64) -> Result<S::Ok, S::Error> {
        // A transparent wrapper hides the name, and keeps the layout, in which no `f64` fits.
        let is_decimal = self.layout == Layout::new::<[u32; 4]>()
            || self.name.contains("rust_decimal::")
                && own_name(self.name).trim_end_matches('>') == "Decimal";
        record_if(is_decimal && needs_many_digits(value), JsonLoss::Digits);
        record_if(*ROUNDS_DECIMALS && !is_plain_float(self.name), JsonLoss::HiddenDigits);
        record_if(!value.is_finite(), JsonLoss::Null);
        self.out.serialize_f64(value)
    }

    fn serialize_f32(self, value: f32) -> Result<S::Ok, S::Error> {
        record_if(!value.is_finite(), JsonLoss::Null);
        self.out.serialize_f32(value)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        record_if(is_null(value), JsonLoss::Null);
        self.out.serialize_some(&ExactJson(value))
    }

    /// A set passes itself here, also through a wrapper that hides its name.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Result<S::Ok, S::Error> {
        let elements = Vec::from_iter(elements);
        let exact = elements.iter().map(ExactJson);
        if !has_random_order(type_name::<I>()) {
            return self.out.collect_seq(exact);
        }

        let set = serde_json::value::Serializer.collect_seq(exact);
        sorted(set.map_err(S::Error::custom)?).serialize(self.out)
    }

    forward_leaves! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: &'static str);
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str);
    }

    forward_wrappers! {
        serialize_newtype_struct(name: &'static str);
        serialize_newtype_variant(name: &'static str, index: u32, variant: &'static str);
    }

    forward_compounds! {
        SerializeSeq: serialize_seq(len: Option<usize>);
        SerializeTuple: serialize_tuple(len: usize);
        SerializeTupleStruct: serialize_tuple_struct(name: &'static str, len: usize);
        SerializeTupleVariant:
            serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str, len: usize);
        SerializeMap: serialize_map(len: Option<usize>);
        SerializeStruct: serialize_struct(name: &'static str, len: usize);
        SerializeStructVariant:
            serialize_struct_variant(name: &'static str, index: u32, variant: &'static str, len: usize);
    }
}

macro_rules! forward_parts {
    ($($kind:ident: $($method:ident($($key:ident)?)),+;)*) => {$(
        impl<C: ser::$kind> ser::$kind for ExactCompound<C> {
            type Ok = C::Ok;
            type Error = C::Error;

            $(fn $method<T: Serialize + ?Sized>(
                &mut self,
                $($key: &'static str,)?
                value: &T,
            ) -> Result<(), C::Error> {
                self.0.$method($($key,)? &ExactJson(value))
            })+

            fn end(self) -> Result<C::Ok, C::Error> {
                self.0.end()
            }
        }
    )*};
}

forward_parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStructVariant: serialize_field(key);
}

impl<C: ser::SerializeStruct> ser::SerializeStruct for ExactCompound<C> {
    type Ok = C::Ok;
    type Error = C::Error;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        key: &'static str,
        value: &T,
    ) -> Result<(), C::Error> {
        record_if(key == RAW_FIELD && is_raw_changed(value), JsonLoss::RawText);
        self.0.serialize_field(key, &ExactJson(value))
    }

    fn end(self) -> Result<C::Ok, C::Error> {
        self.0.end()
    }
}
