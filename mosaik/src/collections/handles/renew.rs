//! Renews the time to live of an entry without the caller supplying its value.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use serde::Serialize;

use crate::{
    collections::{
        store::{
            CollectionKind, FieldTx, Port,
            writing::{Writing, update},
        },
        table::{op, present_response, renewal},
        types::{
            error::Error,
            version::Version,
            wire::{put_bytes, put_value},
        },
    },
    schema,
};

/// Looks up the encoded value of an encoded key.
type ValueOf<S> = fn(&S, &[u8]) -> Option<Vec<u8>>;

/// Sets the entry of `key` to expire after `ttl` and returns whether it exists. The first attempt
/// is submitted at once.
pub(crate) fn renew<K: CollectionKind, T: Serialize + Clone + Send + Sync + 'static>(
    port: &Port<K>,
    key: T,
    ttl: Duration,
    value_of: ValueOf<K::State>,
) -> impl Future<Output = Result<(Version, bool), Error<T>>> + Send + Sync + 'static + use<K, T> {
    let port = port.clone();
    let store = port.store().clone();

    let mut encoded = BytesMut::new();
    let first = match store.within_zone(|| schema::encode_canonical_into(&key, &mut encoded)) {
        Ok(()) => attempt(&port, key.clone(), &encoded, ttl, value_of),
        Err(error) => (false, Writing::ready(Err(Error::Encoding(key.clone(), error)))),
    };

    update(store, None, Some(first), move || attempt(&port, key.clone(), &encoded, ttl, value_of))
}

/// Makes one attempt based on the local state. Returns whether the entry exists locally, and a write
/// that fails with `Mismatch` unless that state still holds when it is applied.
fn attempt<K: CollectionKind, T: Clone + Send + Sync + 'static>(
    port: &Port<K>,
    returned: T,
    key: &[u8],
    ttl: Duration,
    value_of: ValueOf<K::State>,
) -> (bool, Writing<Version, T>) {
    let value = port.read(|state| value_of(state, key));
    let (command, response) = match &value {
        Some(value) => (renewal(key, value, ttl), present_response(value)),
        None => {
            let mut get = BytesMut::new();
            get.put_u8(op::GET);
            put_bytes(&mut get, key);
            (get, vec![0])
        }
    };
    (value.is_some(), port.execute_if(returned, command, &response))
}

/// Renews an entry within a transaction and returns whether it exists.
pub(crate) fn renew_in<T: Serialize>(field: &FieldTx<'_>, key: &T, ttl: Duration) -> bool {
    let mut encoded = BytesMut::new();
    let response = field.query_encoded(op::GET, |out| {
        put_value(out, key)?;
        schema::encode_canonical_into(key, &mut encoded)
    });

    let Some((1, value)) = response.split_first() else { return false };
    field.repeat(&renewal(&encoded, value, ttl));
    true
}
