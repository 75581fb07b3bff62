//! Decodes one part of a value, without building the rest.

use super::{DynamicValue, TextForms, read::ValueReader};
use crate::schema::{
    DecodeError, Schema,
    shape::{Content, Shape},
};

/// The most memory of the selected part, in bytes.
const MAX_PART_BYTES: usize = 32 * 1024 * 1024;

#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum SelectError {
    #[error("there is no field `{0}`; there are: {1}")]
    NoField(String, String),
    #[error("there is no entry `{0}`")]
    NoEntry(String),
    #[error("that part is too large to show; add a field, a key or an index to the path")]
    TooLarge,
    #[error("the schema cannot read the state: {0}")]
    Decode(#[from] DecodeError),
}

impl Schema {
    /// Returns the part at a path of fields, keys, indices and variants. The path is a JSON pointer (RFC 6901)
    /// whose first slash is optional. Schema and bytes must be this program's own: skipping has no limit.
    pub(crate) fn select(&self, bytes: &[u8], path: &str) -> Result<DynamicValue, SelectError> {
        let steps = path.strip_prefix('/').unwrap_or(path).split_terminator('/');
        let mut steps = steps.map(|step| step.replace("~1", "/").replace("~0", "~")).peekable();
        let parts = self.parts();
        let mut reader = ValueReader::new(parts, TextForms::of(parts), bytes, usize::MAX);

        let mut shape = &parts.root;
        while let Some(step) = steps.peek() {
            let missing = || SelectError::NoEntry(step.clone());
            let content = match shape {
                Shape::Named(index) => parts
                    .types
                    .get(*index as usize)
                    .map(|ty| &ty.content)
                    .filter(|content| !content.is_json()),
                _ => None,
            };
            shape = match (shape, content) {
                (Shape::Option(_), _) if !reader.take::<bool>()? => return Err(missing()),
                (Shape::Option(inner), _) => {
                    shape = inner;
                    continue;
                }
                (_, Some(Content::Newtype(inner))) => {
                    shape = inner;
                    continue;
                }
                (_, Some(Content::Struct(fields))) => {
                    let names = Vec::from_iter(fields.iter().map(|field| &*field.name));
                    let at = names
                        .iter()
                        .position(|name| name == step)
                        .ok_or_else(|| SelectError::NoField(step.clone(), names.join(", ")))?;
                    fields[..at].iter().try_for_each(|field| skip(&mut reader, &field.shape))?;
                    &fields[at].shape
                }
                (Shape::Seq(item), _) => {
                    let count: usize = reader.take()?;
                    let at =
                        step.parse().ok().filter(|at: &usize| *at < count).ok_or_else(missing)?;
                    (0..at).try_for_each(|_| skip(&mut reader, item))?;
                    item
                }
                (Shape::Map(key, value), _) => {
                    let mut entries = 0..reader.take::<usize>()?;
                    loop {
                        entries.next().ok_or_else(missing)?;
                        if is_key(&reader.value(key)?, step) {
                            break &**value;
                        }
                        skip(&mut reader, value)?;
                    }
                }
                _ => break,
            };
            steps.next();
        }

        reader.budget = MAX_PART_BYTES;
        match reader.value(shape) {
            Err(DecodeError::TooLong) => Err(SelectError::TooLarge),
            value => steps.try_fold(value?, part),
        }
    }
}

fn skip(reader: &mut ValueReader<'_>, shape: &Shape) -> Result<(), DecodeError> {
    reader.is_locating = true;
    let skipped = reader.value(shape);
    reader.is_locating = false;
    skipped.map(drop)
}

fn is_key(key: &DynamicValue, step: &str) -> bool {
    match key {
        DynamicValue::Text(text) => text == step,
        other => other.to_string() == step,
    }
}

fn part(value: DynamicValue, step: String) -> Result<DynamicValue, SelectError> {
    let found = match value {
        DynamicValue::List(items) => step.parse().ok().and_then(|at| items.into_iter().nth(at)),
        DynamicValue::Object(fields) => {
            fields.into_iter().find(|(name, _)| *name == step).map(|(_, value)| value)
        }
        _ => None,
    };
    found.ok_or(SelectError::NoEntry(step))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::schema::{encode, schema_of};

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Shop {
        sales: Vec<u8>,
        seats: BTreeMap<(u8, u8), Option<Vec<u8>>>,
        orders: BTreeMap<String, Result<(u8, u128), String>>,
    }

    #[test]
    fn path_selects_a_part_behind_one_that_is_too_large() {
        let shop = Shop {
            sales: vec![7; MAX_PART_BYTES / size_of::<DynamicValue>()],
            seats: [((1, 1), None), ((1, 2), Some(vec![4, 5]))].into(),
            orders: [("a".into(), Err("no".into())), ("b/c.d".into(), Ok((1, u128::MAX)))].into(),
        };
        let select = |shop: &Shop, path| {
            schema_of::<Shop>().select(&encode(shop).unwrap(), path).map(|value| value.to_string())
        };
        assert_eq!(select(&shop, ""), Err(SelectError::TooLarge));
        assert_eq!(select(&shop, "orders/b~1c.d/Ok/1"), Ok(u128::MAX.to_string()));
        let shop = Shop { sales: vec![7], ..shop };
        assert_eq!(select(&shop, "/seats/[1,2]/1/"), Ok("5".into()));
        for path in ["sales/1", "seats/[1,1]/1", "orders/1", "orders/a/1", "sales/0/1"] {
            assert_eq!(select(&shop, path), Err(SelectError::NoEntry("1".into())), "{path}");
        }
        assert_eq!(
            select(&shop, "x"),
            Err(SelectError::NoField("x".into(), "sales, seats, orders".into()))
        );
    }
}
