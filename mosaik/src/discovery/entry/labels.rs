//! The labels of a record, each of which is a tag as well.

use std::collections::BTreeMap;

use super::PeerEntry;
use crate::{
    discovery::label::{Label, tag_of},
    util::many::IntoIterOrSingle,
};

impl PeerEntry {
    /// The labels that the peer gave itself: values by their names.
    pub fn labels(&self) -> &BTreeMap<String, String> {
        &self.0.body.labels
    }

    /// The value of the label with this name, if the peer has one.
    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels().get(name).map(String::as_str)
    }

    /// The record with these labels as well, each in place of one with its name, and with their
    /// tags; a new version if any was missing. Whether a peer can have them is checked when the
    /// record is [signed](PeerEntry::sign).
    #[must_use]
    pub fn add_labels<V>(self, labels: impl IntoIterOrSingle<Label, V>) -> Self {
        self.edit(|body| {
            let mut is_changed = false;
            for (name, value) in labels.into_many().map(Label::into_parts) {
                is_changed |= body.tags.insert(tag_of(&name, &value));
                if body.labels.get(&name) == Some(&value) {
                    continue;
                }
                if let Some(before) = body.labels.insert(name.clone(), value) {
                    body.tags.remove(&tag_of(&name, &before));
                }
                is_changed = true;
            }
            is_changed
        })
    }

    /// The record without the labels of these names, and without their tags; a new version if any
    /// was there.
    #[must_use]
    pub fn remove_labels<V>(self, names: impl IntoIterOrSingle<String, V>) -> Self {
        self.edit(|body| {
            let mut is_changed = false;
            for name in names.into_many() {
                if let Some(value) = body.labels.remove(&name) {
                    body.tags.remove(&tag_of(&name, &value));
                    is_changed = true;
                }
            }
            is_changed
        })
    }
}
