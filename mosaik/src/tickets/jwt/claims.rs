//! Parses the claims of a token.

use std::{collections::BTreeMap, fmt};

use jiff::Timestamp;
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::Value;

use super::refusal::JwtRefusal;
use crate::system::clock;

/// The claims of a token, without duplicate names.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Claims(BTreeMap<String, Value>);

/// The claims in the token's order, including duplicates.
struct ClaimList(Vec<(String, Value)>);

impl Claims {
    pub(super) fn read(json: &[u8]) -> Result<Self, JwtRefusal> {
        let ClaimList(listed) = serde_json::from_slice(json).map_err(|_| JwtRefusal::Malformed)?;
        let count = listed.len();
        let claims: BTreeMap<_, _> = listed.into_iter().collect();
        if claims.len() == count { Ok(Self(claims)) } else { Err(JwtRefusal::DuplicateClaim) }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    /// Returns the values of a claim that is a string or an array of strings.
    pub(super) fn texts<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let (one, many) = match self.get(name) {
            Some(Value::String(one)) => (Some(one.as_str()), [].as_slice()),
            Some(Value::Array(many)) => (None, many.as_slice()),
            _ => (None, [].as_slice()),
        };
        one.into_iter().chain(many.iter().filter_map(Value::as_str))
    }

    /// A date, which is written as seconds since 1970.
    pub(super) fn date(&self, name: &str) -> Result<Option<Timestamp>, JwtRefusal> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let seconds = value.as_f64().ok_or(JwtRefusal::Date)?;
        // An `f64` has millisecond precision over the whole range of dates.
        let micros = ((seconds * 1000.0) as i64).checked_mul(1000).ok_or(JwtRefusal::Date)?;
        Ok(Some(clock::from_micros(micros)))
    }
}

impl<'de> Deserialize<'de> for ClaimList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ClaimListVisitor;

        impl<'de> Visitor<'de> for ClaimListVisitor {
            type Value = ClaimList;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the claims of a token")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<ClaimList, M::Error> {
                let mut listed = Vec::new();
                while let Some(claim) = map.next_entry()? {
                    listed.push(claim);
                }
                Ok(ClaimList(listed))
            }
        }

        deserializer.deserialize_map(ClaimListVisitor)
    }
}
