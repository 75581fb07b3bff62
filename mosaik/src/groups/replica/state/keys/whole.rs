//! Keys with their whole commands, which a group keeps until it has hashed keys.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{command_layout, records::KeyRecord};
use crate::{
    groups::replica::{
        encoding::{
            key::KeyDigest,
            response::MachineResponse,
            run::{CallsReader, encode_call, encode_commands},
        },
        format::{Format, Translation},
    },
    schema::evolution::Fidelity,
};

/// The most keys. A call with a further one is refused until one expires.
pub(super) const MAX_KEYS: usize = 1_000_000;
/// The size of the commands and responses from which new keys are refused.
pub(super) const MAX_KEY_BYTES: usize = 256 * 1024 * 1024;

/// The first execution of a call. Its encoding is part of the disk format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct WholeKey {
    pub(super) expires_us: u64,
    /// The encoded call in the agreed format; empty after a migration.
    pub(super) call: Bytes,
    pub(super) response: MachineResponse,
}

impl KeyRecord for WholeKey {
    /// The size of the commands and responses.
    type Totals = usize;

    fn count(&self, _: &KeyDigest, times: i64, bytes: &mut usize) {
        *bytes = bytes
            .wrapping_add_signed(times as isize * (self.call.len() + self.response.len()) as isize);
    }
}

impl WholeKey {
    /// Returns the response to a repetition, or `None` for another call.
    pub(super) fn repeat(&self, call: &[u8], format: &Format) -> Option<MachineResponse> {
        (self.call.is_empty() || is_same_call(&self.call, call, format))
            .then(|| self.response.clone())
    }

    /// Without a translation, the key loses its call and its response.
    pub(super) fn translate(&self, translation: Option<&Translation>) -> Self {
        let translated = translation.and_then(|translation| {
            let commands = CallsReader::one(&self.call)?.next()?;
            let commands = translation.commands(commands, Fidelity::Lossless).ok()?;
            Some((
                encode_commands(&commands).into(),
                translation.kept_response(&commands, &self.response),
            ))
        });
        let (call, response) = translated.unwrap_or((Bytes::new(), MachineResponse::Unencodable));
        Self { expires_us: self.expires_us, call, response }
    }
}

/// Each caller encodes a hash map in a different order.
fn is_same_call(one: &[u8], other: &[u8], format: &Format) -> bool {
    one == other
        || refused_like(one, other).is_some_and(|one| one == other)
        || sorted_commands(one, format)
            .is_some_and(|one| Some(one) == sorted_commands(other, format))
}

/// Returns `call` as it would be logged with the refusal of `refused`. A leader refuses a command
/// without looking whether it is a repetition.
fn refused_like(call: &[u8], refused: &[u8]) -> Option<Vec<u8>> {
    let refusal = CallsReader::one(refused)?.refusal()?;
    let command = CallsReader::one(call)?.next()?.next()?;
    Some(encode_call(&refusal.marker(command)))
}

fn sorted_commands(call: &[u8], format: &Format) -> Option<Vec<BytesMut>> {
    let layout = command_layout(format)?;
    let commands = CallsReader::one(call)?.next()?;
    commands.map(|command| layout.sorted(command).ok()).collect()
}
