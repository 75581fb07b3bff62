//! Renewing entries that end at a time, without the caller's having the value.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use serde::Serialize;

use super::{
    error::Error,
    store::{FieldTx, Kind, Port},
    table::{op, renewal, there},
    version::Version,
    wire::{put_bytes, put_value},
};
use crate::schema;

/// How often it is tried when others change the value meanwhile.
const TRIES: u32 = 8;

/// Finds the value of a key, both as they are encoded.
type ValueOf<S> = fn(&S, &[u8]) -> Option<Vec<u8>>;

/// Has the entry of a key end after `ttl`, and says whether there is one. The first try is handed over
/// at once.
pub(super) fn renew<K: Kind, T: Serialize + Send + Sync + 'static>(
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
                // What is read here shows what the try has found.
                Ok(_) => tried = attempt(&port, &encoded, ttl, value_of),
                Err(error) => return Err(error.map(|()| key)),
            }
        }
        Err(Error::Conflict(key))
    }
}

/// Tries it with what is here: whether there is an entry, and whether that was so in the log.
fn attempt<K: Kind>(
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

/// The same within a transaction.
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
