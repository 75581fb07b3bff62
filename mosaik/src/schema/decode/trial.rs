//! A trial finds out if a large value can be decoded, without holding it. It decodes each element of a
//! collection and drops it, so the collection stays empty.
//!
//! That proves as much as a whole decoding only if no code sees the collection, and might refuse the full one.
//! So the collection and all values around it must be decoded by serde, by imbl or by a derived impl. Any other
//! value is decoded whole.

/// These only wrap the value that their content's visitor returns.
const WRAPPERS: [&str; 3] = ["core::option::Option<", "alloc::boxed::Box<", "alloc::sync::Arc<"];

/// Returns true if a visitor checks nothing in its value, and that becomes the expected one without a
/// conversion such as `try_from`. All three are names of types.
pub(super) fn is_unchecked(expected: &str, value: &str, visitor: &str) -> bool {
    let is_known = visitor.starts_with("serde_core::")
        || visitor.starts_with("imbl::")
        || visitor.contains("::deserialize::__Visitor");
    is_known && unwrapped(expected) == unwrapped(value)
}

fn unwrapped(mut name: &str) -> &str {
    while let Some(inner) =
        WRAPPERS.iter().find_map(|wrapper| name.strip_prefix(wrapper)?.strip_suffix('>'))
    {
        name = inner;
    }
    name
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashSet};

    use serde::{Deserialize, Serialize, de::DeserializeOwned};

    use crate::{
        schema::{DecodeError, encode, read},
        util::blob::{BlobReader, tests::in_parts},
    };

    fn decode<T: DeserializeOwned>(
        value: &impl Serialize,
        is_trial: bool,
    ) -> Result<T, DecodeError> {
        let blob = in_parts(&encode(value).unwrap(), 3);
        let mut input = BlobReader::new((&blob).into());
        read(&mut input, is_trial).inspect(|_| assert!(input.is_empty()))
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Rows(imbl::OrdMap<u32, String>);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Section {
        Tuple(Vec<char>),
        Named { set: HashSet<i64> },
    }

    type Lists = BTreeMap<u128, Vec<Vec<u8>>>;

    /// It refuses a third element.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(try_from = "Vec<u32>")]
    struct Short(Vec<u32>);

    impl TryFrom<Vec<u32>> for Short {
        type Error = &'static str;

        fn try_from(numbers: Vec<u32>) -> Result<Self, Self::Error> {
            if numbers.len() > 2 { Err("too long") } else { Ok(Self(numbers)) }
        }
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct State {
        rows: Rows,
        nested: Option<Box<Lists>>,
        sections: (Section, Section),
        short: Short,
    }

    #[test]
    fn trial_empties_only_the_collections_that_no_code_checks() {
        let state = State {
            rows: Rows((0..9_u32).map(|key| (key, "é".repeat(key as usize))).collect()),
            nested: Some(Box::new([(u128::MAX, vec![vec![7; 20]])].into())),
            sections: (Section::Tuple(vec!['é']), Section::Named { set: [-1, 300].into() }),
            short: Short(vec![1, 2]),
        };
        let emptied = State {
            rows: Rows::default(),
            nested: Some(Box::default()),
            sections: (Section::Tuple(Vec::new()), Section::Named { set: HashSet::new() }),
            short: Short(vec![1, 2]),
        };
        assert_eq!(decode(&state, true), Ok(emptied));
        assert_eq!(decode(&state, false), Ok(state));
    }

    #[test]
    fn trial_fails_at_any_element_that_a_whole_decoding_refuses() {
        let lists = BTreeMap::from([(1, vec![1]), (2, vec![1, 2, 3]), (3, Vec::new())]);
        let lists: BTreeMap<u8, Vec<u32>> = lists;
        for is_trial in [false, true] {
            let refused = decode::<BTreeMap<u8, Short>>(&lists, is_trial);
            assert_eq!(refused, Err(DecodeError::Refused("too long".into())));
        }
    }
}
