//! The decoders of groups.

use super::{
    consensus::{bonds, raft},
    replica::state,
    services::clients,
    storage, worker,
};
use crate::test_hooks::decoder::Decoder;

pub(crate) fn decoders() -> Vec<Decoder> {
    let parts = [
        bonds::fuzzing::decoders(),
        clients::fuzzing::decoders(),
        raft::fuzzing::decoders(),
        state::fuzzing::decoders(),
        storage::fuzzing::decoders(),
        worker::fuzzing::decoders(),
    ];
    parts.into_iter().flatten().collect()
}
