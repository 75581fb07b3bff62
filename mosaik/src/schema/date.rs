//! The encoding of a date in this crate's own types, for `#[serde(with)]`: RFC 3339 in UTC, with 0, 3, 6 or 9
//! decimals. Users store such types, and members compare the bytes of their states.
//!
//! Its years reach further than those of a `Timestamp`, whose last and first date stand for all beyond.

use jiff::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

const FIRST: &str = "-262143-01-01T00:00:00Z";
const LAST: &str = "+262142-12-31T23:59:59.999999999Z";

pub(crate) fn serialize<S: Serializer>(date: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    if *date == Timestamp::MIN {
        return serializer.serialize_str(FIRST);
    }
    if *date == Timestamp::MAX {
        return serializer.serialize_str(LAST);
    }

    let decimals = match date.subsec_nanosecond() {
        0 => 0,
        nanos if nanos % 1_000_000 == 0 => 3,
        nanos if nanos % 1000 == 0 => 6,
        _ => 9,
    };
    serializer.collect_str(&format_args!("{date:.decimals$}"))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Timestamp, D::Error> {
    let text = String::deserialize(deserializer)?;
    match text.parse() {
        Ok(date) => Ok(date),
        // A `Timestamp` ends a day before the year 9999 does.
        Err(_) if text.starts_with('+') || text.starts_with("9999-12-3") => Ok(Timestamp::MAX),
        Err(_) if text.starts_with('-') => Ok(Timestamp::MIN),
        Err(error) => Err(D::Error::custom(error)),
    }
}

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct DateText(#[serde(with = "self")] Timestamp);

/// The same for an optional date.
pub(crate) mod optional {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(
        date: &Option<Timestamp>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        date.map(DateText).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Timestamp>, D::Error> {
        Ok(Option::<DateText>::deserialize(deserializer)?.map(|text| text.0))
    }
}

/// The same for a list of names with optional dates.
pub(crate) mod named {
    use super::*;

    type NamedDate = (String, Option<Timestamp>);

    pub(crate) fn serialize<S: Serializer>(
        list: &[NamedDate],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(list.iter().map(|(name, date)| (name, date.map(DateText))))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<NamedDate>, D::Error> {
        let list = Vec::<(String, Option<DateText>)>::deserialize(deserializer)?;
        Ok(list.into_iter().map(|(name, text)| (name, text.map(|text| text.0))).collect())
    }
}
