//! Renews the time to live of an entry without the caller supplying its value.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use serde::Serialize;

use super::{
    error::Error,
    store::{CollectionKind, FieldTx, Port},
    table::{op, renewal, there},
    version::Version,
    wire::{put_bytes, put_value},
};
use crate::schema;

/// The maximum number of attempts while concurrent writes change the value. Beyond it, the call
/// fails with [`Error::Conflict`].
const TRIES: u32 = 8;

/// Looks up the encoded value of an encoded key.
type ValueOf<S> = fn(&S, &[u8]) -> Option<Vec<u8>>;

/// Sets the entry of `key` to expire after `ttl` and returns whether it exists. The first attempt
/// is submitted at once.
pub(super) fn renew<K: CollectionKind, T: Serialize + Send + Sync + 'static>(
    port: &Port<K>,
    key: T,
    ttl: Duration,
    value_of: ValueOf<K::State>,
) -> impl Future<Output = Result<(Version, bool), Error<T>>> + Send + Sync + 'static + use<K, T> {
    let port = port.clone();
    let mut encoded = BytesMut::new();
    let encode = || schema::encode_canonical_into(&key, &mut encoded);
    let begun = port.store().within_zone(encode).map(|()| attempt(&port, &encoded, ttl, value_of));
    async move {
        let mut tried = match begun {
            Ok(tried) => tried,
            Err(error) => return Err(Error::Encoding(key, error)),
        };
        for again in (0..TRIES).rev() {
            let (is_there, done) = tried;
            match done.await {
                Ok((version, true)) => return Ok((version, is_there)),
                Ok(_) if again == 0 => break,
                // The local state now includes the write that the attempt conflicted with.
                Ok(_) => tried = attempt(&port, &encoded, ttl, value_of),
                Err(error) => return Err(error.map(|()| key)),
            }
        }
        Err(Error::Conflict(key))
    }
}

/// Makes one attempt based on the local state. Returns whether the entry exists locally, and a
/// future that says whether that state still held when the command was applied.
fn attempt<K: CollectionKind>(
    port: &Port<K>,
    key: &[u8],
    ttl: Duration,
    value_of: ValueOf<K::State>,
) -> (bool, impl Future<Output = Result<(Version, bool), Error<()>>> + Send + Sync + 'static + use<K>)
{
    let value = port.read(|state| value_of(state, key));
    let (command, answer) = match &value {
        Some(value) => (renewal(key, value, ttl), there(value)),
        None => {
            let mut get = BytesMut::new();
            get.put_u8(op::GET);
            put_bytes(&mut get, key);
            (get, vec![0])
        }
    };
    (value.is_some(), port.execute_if(command, &answer))
}

/// Renews an entry within a transaction and returns whether it exists.
pub(super) fn renew_in<T: Serialize>(field: &FieldTx<'_>, key: &T, ttl: Duration) -> bool {
    let mut encoded = BytesMut::new();
    let answer = field.look_at_bytes(op::GET, |out| {
        put_value(out, key)?;
        schema::encode_canonical_into(key, &mut encoded)
    });
    let Some((1, value)) = answer.split_first() else { return false };
    field.repeat(&renewal(&encoded, value, ttl));
    true
}
