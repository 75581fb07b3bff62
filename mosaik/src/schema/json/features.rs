//! Handles serde_json's features `raw_value` and `arbitrary_precision`, and rust_decimal's
//! `serde-float`, which any crate of the program may turn on.

use std::sync::LazyLock;

use serde::{Serialize, de::DeserializeOwned, ser::Error};
use serde_json::{Number, Result, Value};

/// The only fields of the structs as which serde sees a `RawValue`, and a number of arbitrary precision.
pub(super) const RAW_FIELD: &str = "$serde_json::private::RawValue";
pub(in crate::schema) const NUMBER_FIELD: &str = "$serde_json::private::Number";

pub(in crate::schema) static HAS_ARBITRARY_PRECISION: LazyLock<bool> =
    LazyLock::new(|| "0.10".parse::<Number>().is_ok_and(|number| number.to_string() == "0.10"));

pub(super) static ROUNDS_DECIMALS: LazyLock<bool> = LazyLock::new(|| {
    serde_json::to_value(rust_decimal::Decimal::ONE).is_ok_and(|one| one.is_f64())
});

/// Returns true if the text of a raw value differs from the sorted and rounded one that is written.
pub(super) fn is_raw_changed(text: &(impl Serialize + ?Sized)) -> bool {
    let Ok(Value::String(text)) = serde_json::to_value(text) else { return false };
    let Ok(mut value) = text.parse::<Value>() else { return false };
    value.sort_all_objects();
    write(&value).is_ok_and(|written| written != text)
}

pub(super) fn write(value: &Value) -> Result<String> {
    let text = serde_json::to_string(value)?;
    let has_reserved_name = text.contains(RAW_FIELD) || text.contains(NUMBER_FIELD);
    if has_reserved_name && !text.parse::<Value>().is_ok_and(|read| read == *value) {
        return Err(Error::custom(
            "serde_json reserves the keys that begin with `$serde_json::private`",
        ));
    }
    Ok(text)
}

pub(super) fn read<T: DeserializeOwned>(text: &str) -> Result<T> {
    match serde_json::from_str(text) {
        // Behind `tag`, `untagged` or `flatten`, only a `Value` shows a float as one.
        Err(error) if *HAS_ARBITRARY_PRECISION => {
            serde_json::from_value(text.parse()?).or(Err(error))
        }
        read => read,
    }
}
