//! Labels: plain-text names and values that a node announces.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::error::Error;
use crate::id::Tag;

/// The most labels of one peer. More fail with [`Error::TooManyLabels`].
pub(crate) const MAX_LABELS: usize = 16;

/// The longest label, in bytes: its name, `=` and its value. A longer one fails with
/// [`Error::InvalidLabel`].
pub(crate) const MAX_LABEL_BYTES: usize = 64;

/// The name of the label that holds a node's failure domain.
pub(crate) const FAILURE_DOMAIN: &str = "failure-domain";

/// A name with a value, such as `zone=eu`, that a node announces in plain text.
///
/// Labels are made of pairs, or read from text. A peer has at most 16 of them, one for each name,
/// and each takes at most 64 bytes as text. Names are not empty and contain no `=`.
///
/// A labelled peer also has the [tag](crate::Tag) of that text, so that a label can be asked for
/// wherever a tag can.
///
/// ```
/// use mosaik::{discovery::Label, tag, Tag};
///
/// let label = Label::from(("zone", "eu"));
/// assert_eq!("zone=eu".parse::<Label>()?, label);
/// assert_eq!(Tag::from(label), tag!("zone=eu"));
/// # Ok::<(), mosaik::discovery::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Label {
    name: String,
    value: String,
}

impl Label {
    /// Returns the name: `zone` in `zone=eu`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the value: `eu` in `zone=eu`.
    #[must_use]
    pub fn value(&self) -> &str {
        &self.value
    }

    pub(super) fn into_parts(self) -> (String, String) {
        (self.name, self.value)
    }
}

/// The tag that a peer with this label has as well.
pub(super) fn tag_of(name: &str, value: &str) -> Tag {
    Tag::hash(format!("{name}={value}").as_bytes())
}

/// Validates the number and form of a peer's labels.
pub(super) fn check(labels: &BTreeMap<String, String>) -> Result<(), Error> {
    if labels.len() > MAX_LABELS {
        return Err(Error::TooManyLabels { count: labels.len(), limit: MAX_LABELS });
    }
    labels.iter().try_for_each(|(name, value)| check_one(name, value))
}

fn check_one(name: &str, value: &str) -> Result<(), Error> {
    let reason = if name.is_empty() {
        "its name is empty"
    } else if name.contains('=') {
        "its name contains `=`"
    } else if name.len() + 1 + value.len() > MAX_LABEL_BYTES {
        "it is longer than 64 bytes"
    } else if name.chars().chain(value.chars()).any(char::is_control) {
        "it contains a control character"
    } else {
        return Ok(());
    };
    Err(Error::InvalidLabel { label: format!("{name}={value}"), reason })
}

impl<N: Into<String>, V: Into<String>> From<(N, V)> for Label {
    fn from((name, value): (N, V)) -> Self {
        Self { name: name.into(), value: value.into() }
    }
}

impl FromStr for Label {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let Some((name, value)) = text.split_once('=') else {
            return Err(Error::InvalidLabel {
                label: text.to_owned(),
                reason: "it is written as `name=value`",
            });
        };
        check_one(name, value).map(|()| Self::from((name, value)))
    }
}

impl TryFrom<String> for Label {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        text.parse()
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

impl From<Label> for String {
    fn from(label: Label) -> Self {
        label.to_string()
    }
}

impl From<Label> for Tag {
    fn from(label: Label) -> Self {
        tag_of(&label.name, &label.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(label: &str) -> String {
        label.parse::<Label>().expect_err("it is accepted").to_string()
    }

    #[test]
    fn text_is_read_as_it_is_written() {
        for text in ["zone=eu", "rack=", "note=a=b", "name=Zürich West"] {
            let label: Label = text.parse().unwrap();
            assert_eq!(label.to_string(), text);
            assert_eq!(Tag::from(label.clone()), Tag::from(text));
            let json = serde_json::to_string(&label).unwrap();
            assert_eq!(json, format!("\"{text}\""));
            assert_eq!(serde_json::from_str::<Label>(&json).unwrap(), label);
        }
    }

    #[test]
    fn impossible_values_are_refused_with_a_reason() {
        assert_eq!(refused("zone"), "the label \"zone\" is refused: it is written as `name=value`");
        assert!(refused("=eu").ends_with("its name is empty"));
        assert!(refused("zone=e\nu").ends_with("it contains a control character"));
        let longest = format!("zone={}", "x".repeat(59));
        assert!(longest.parse::<Label>().is_ok());
        assert!(refused(&format!("{longest}x")).ends_with("it is longer than 64 bytes"));
        let labels = BTreeMap::from([("a=b".to_owned(), String::new())]);
        assert!(check(&labels).unwrap_err().to_string().ends_with("its name contains `=`"));
    }
}
