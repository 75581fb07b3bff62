//! Compares the JSON of a value that was read with the JSON that it is written as again.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

use serde_json::Value;

/// The JSON parts of a value.
#[derive(Default)]
pub(in crate::schema) struct JsonTexts {
    pub(super) read: Vec<String>,
    pub(in crate::schema) written: Vec<String>,
}

impl JsonTexts {
    /// Returns true if a value other than `null` was read, and was not written under the same keys.
    pub(in crate::schema) fn has_lost_value(&self) -> bool {
        // A sender has checked just this, so the same types never lose a value.
        if is_same_json(&self.read, &self.written) {
            return false;
        }

        let hasher = RandomState::new();
        let [read, written] = [&self.read, &self.written].map(|texts| {
            let mut leaves = HashMap::new();
            for value in texts.iter().filter_map(|text| text.parse().ok()) {
                add_leaves(&value, 0, &hasher, &mut leaves);
            }
            leaves
        });
        read.iter().any(|(leaf, count)| written.get(leaf) < Some(count))
    }
}

/// Returns true if the texts differ at most in their order.
pub(in crate::schema) fn is_same_json(first: &[String], second: &[String]) -> bool {
    // A hash map or set that was read has another order, and a decimal zero has lost its sign.
    let counts = |texts: &[String]| {
        let mut counts = [0_usize; 256];
        for byte in texts.iter().flat_map(|text| text.bytes()).filter(|byte| *byte != b'-') {
            counts[usize::from(byte)] += 1;
        }
        counts
    };

    first == second || counts(first) == counts(second)
}

/// Counts each innermost value by a hash of it and its keys. The keys themselves would take quadratic memory.
fn add_leaves(value: &Value, path: u64, hasher: &RandomState, leaves: &mut HashMap<u64, usize>) {
    match value {
        Value::Null => {}
        Value::Array(items) => items.iter().for_each(|item| add_leaves(item, path, hasher, leaves)),
        Value::Object(fields) => {
            for (key, field) in fields {
                add_leaves(field, hasher.hash_one((path, key)), hasher, leaves);
            }
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            *leaves.entry(hasher.hash_one((path, value))).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_is_gone_or_changed_is_lost() {
        let is_lost = |read: &str, written: &str| {
            JsonTexts { read: vec![read.into()], written: vec![written.into()] }.has_lost_value()
        };

        assert!(is_lost(r#"{"a":1,"b":0}"#, r#"{"a":1,"c":0}"#));
        assert!(is_lost(r#"[{"a":1},{"a":1,"b":{"a":1}}]"#, r#"[{"a":1},{"a":1}]"#));
        assert!(is_lost(r#"[{"a":1},{"a":1}]"#, r#"[{"a":1},{}]"#));
        assert!(is_lost(r#"{"kind":"Gift"}"#, r#"{"kind":"Other"}"#));

        assert!(!is_lost(r#"{"a":1,"b":null,"c":[]}"#, r#"{"a":1}"#));
        assert!(!is_lost(r#"{"a":[1,2]}"#, r#"{"a":[2,1],"b":0}"#));
        assert!(!is_lost(r#""-0""#, r#""0""#));
    }
}
