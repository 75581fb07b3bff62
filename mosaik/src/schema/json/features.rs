//! Keeps values intact under serde_json's features `raw_value` and `arbitrary_precision`, which any crate of
//! the program may turn on.

use std::{
    hash::{BuildHasher, RandomState},
    sync::LazyLock,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned, ser::Error};
use serde_json::{Deserializer, Number, Result, Value};

/// The only fields of the structs as which serde sees a `RawValue`, and a number of arbitrary precision.
pub(super) const RAW_FIELD: &str = "$serde_json::private::RawValue";
pub(in crate::schema) const NUMBER_FIELD: &str = "$serde_json::private::Number";

/// Begins a string that stands for a raw value. It never leaves the process, so no input can hold it.
static RAW_MARK: LazyLock<String> =
    LazyLock::new(|| format!("raw {:x}", RandomState::new().hash_one(RAW_FIELD)));

pub(in crate::schema) static HAS_ARBITRARY_PRECISION: LazyLock<bool> =
    LazyLock::new(|| "0.10".parse::<Number>().is_ok_and(|number| number.to_string() == "0.10"));

/// Returns JSON that carries the text of a raw value through a [`Value`], which would sort and round it.
pub(super) fn hide_raw(text: &(impl Serialize + ?Sized)) -> Result<String> {
    let text = String::deserialize(serde_json::to_value(text)?)?;
    serde_json::to_string(&format!("{}{text}", *RAW_MARK))
}

/// Writes a value, with each hidden raw value as it was.
pub(super) fn write(value: &Value) -> Result<String> {
    let text = serde_json::to_string(value)?;
    let has_reserved_name = text.contains(RAW_FIELD) || text.contains(NUMBER_FIELD);
    if has_reserved_name && !text.parse::<Value>().is_ok_and(|read| read == *value) {
        return Err(Error::custom(
            "serde_json reserves the keys that begin with `$serde_json::private`",
        ));
    }
    if !text.contains(&*RAW_MARK) {
        return Ok(text);
    }

    let start = format!("\"{}", *RAW_MARK);
    let (mut restored, mut rest) = (String::new(), &text[..]);
    while let Some(at) = rest.find(&start) {
        let mut strings = Deserializer::from_str(&rest[at..]).into_iter::<String>();
        let Some(hidden) = strings.next().transpose()? else { break };
        restored.extend([&rest[..at], &hidden[RAW_MARK.len()..]]);
        rest = &rest[at + strings.byte_offset()..];
    }
    Ok(restored + rest)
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
