//! Descriptions of ids. Names and schemas are not gossiped, but sent on request.

use std::{collections::HashMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{id::UniqueId, schema::Schema, util::sync::Mutex};

/// The largest encoded description, in bytes. A larger one is sent without its schema.
const MAX_BYTES: usize = 60 * 1024;
/// The longest name, in bytes. A longer one is truncated.
const MAX_INTENT_BYTES: usize = 1024;

/// A peer's description of an id: the name that it was derived from and the wire schema of its
/// data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    intent: String,
    schema: Option<Schema>,
}

impl Description {
    /// A name alone, cut to 1 KiB.
    pub fn new(intent: impl Into<String>) -> Self {
        let mut intent = intent.into();
        let mut ends = (0..=MAX_INTENT_BYTES.min(intent.len())).rev();
        let end = ends.find(|&end| intent.is_char_boundary(end)).unwrap_or(0);
        intent.truncate(end);
        Self { intent, schema: None }
    }

    /// Adds the schema, unless it is too large to send.
    pub(crate) fn with_schema(self, schema: Option<Arc<Schema>>) -> Self {
        let schema = schema.map(Arc::unwrap_or_clone);
        let fits = |schema: &Schema| {
            schema.to_send().is_some_and(|bytes| bytes.len() + self.intent.len() <= MAX_BYTES)
        };
        Self { schema: schema.filter(fits), ..self }
    }

    /// The name that the id was derived from.
    pub fn intent(&self) -> &str {
        &self.intent
    }

    /// Returns the wire schema. `None` if the data are opaque, or the schema is larger than 60 KiB
    /// or has more than 1,024 structs and enums.
    pub fn schema(&self) -> Option<&Schema> {
        self.schema.as_ref()
    }
}

/// The descriptions that this node serves, by id.
#[derive(Debug, Default)]
pub(super) struct Descriptions(Mutex<HashMap<UniqueId, Description>>);

impl Descriptions {
    pub(super) fn insert(&self, id: UniqueId, description: Description) {
        self.0.lock().insert(id, description);
    }

    pub(super) fn remove(&self, id: &UniqueId) {
        self.0.lock().remove(id);
    }

    pub(super) fn get(&self, id: &UniqueId) -> Option<Description> {
        self.0.lock().get(id).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{self, schema_of};

    #[test]
    fn a_name_is_cut_between_characters() {
        let long = Description::new("ü".repeat(MAX_INTENT_BYTES));
        assert_eq!(long.intent().len(), MAX_INTENT_BYTES);
        let odd = Description::new(format!("x{}", "ü".repeat(MAX_INTENT_BYTES)));
        assert_eq!(odd.intent().len(), MAX_INTENT_BYTES - 1);
    }

    #[test]
    fn description_round_trips() {
        let schema = schema_of::<(u8, String)>();
        let description = Description::new("pairs").with_schema(Some(schema));
        assert!(description.schema().is_some());
        let bytes = schema::encode(&description).unwrap();
        assert_eq!(schema::decode::<Description>(&bytes).unwrap(), description);
    }
}
