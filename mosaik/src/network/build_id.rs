//! The build id, by which the members of a group know whether they run the same program.

use std::{
    env,
    fs::File,
    io::{self, Read},
    sync::{Arc, LazyLock},
};

use super::error::Error;
use crate::{
    system::{random::Random, tasks::Tasks},
    util::hex::hex,
};

/// The longest build id, in bytes. A node with a longer one does not start.
const MAX_BUILD_ID_BYTES: usize = 128;
/// The default of all simulated nodes.
const SIMULATED: &str = "simulated";
/// The part of an ELF file in which linkers put its notes.
const ELF_HEAD_BYTES: u64 = 4096;

type ShortHash = [u8; 6];

static OF_EXECUTABLE: LazyLock<Arc<str>> = LazyLock::new(|| {
    // On Linux this opens the running program even after a deployment has replaced its file.
    let file = File::open("/proc/self/exe").or_else(|_| File::open(env::current_exe()?));
    let hash = file.and_then(hash_executable).unwrap_or_else(|error| {
        tracing::warn!(
            "the executable cannot be read ({error}), so each start counts as another build: set \
             --build-id"
        );
        Random::from_system().bytes()
    });
    hex(&hash).into()
});

/// Checks a build id that the user has chosen.
pub(crate) fn check(id: &str) -> Result<Arc<str>, Error> {
    let reason = if id.trim().is_empty() {
        "it is empty"
    } else if id.len() > MAX_BUILD_ID_BYTES {
        "it is longer than 128 bytes"
    } else if id.contains(char::is_control) {
        "it has a control character"
    } else {
        return Ok(id.into());
    };
    Err(Error::BuildId { reason })
}

/// Returns the chosen build id, or else the default.
pub(super) async fn resolve(chosen: Option<&str>, is_simulated: bool) -> Result<Arc<str>, Error> {
    if let Some(id) = chosen.or(is_simulated.then_some(SIMULATED)) {
        return check(id);
    }
    let read = || OF_EXECUTABLE.clone();
    Ok(Tasks::new().blocking("network.build_id", read).await.unwrap_or_else(read))
}

/// Returns the hash that the linker has noted in an executable, or else hashes all of it.
fn hash_executable(mut file: impl Read) -> io::Result<ShortHash> {
    let mut head = Vec::new();
    file.by_ref().take(ELF_HEAD_BYTES).read_to_end(&mut head)?;
    if let Some(hash) = gnu_build_id(&head) {
        return Ok(hash);
    }

    let mut hash = ShortHash::default();
    blake3::Hasher::new().update(&head).update_reader(file)?.finalize_xof().fill(&mut hash);
    Ok(hash)
}

/// Finds the note `NT_GNU_BUILD_ID`: the sizes of its name and value, its type, its name, its value.
fn gnu_build_id(head: &[u8]) -> Option<ShortHash> {
    let (words, _) = head.strip_prefix(b"\x7fELF")?.as_chunks::<4>();
    let note = words.windows(6).find(|note| {
        matches!([note[0], note[1], note[2]].map(u32::from_ne_bytes), [4, 8..=64, 3])
            && note[3] == *b"GNU\0"
    })?;
    note[4..].as_flattened().first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linker_note_replaces_the_hash() {
        let sizes = [4, 8, 3].map(u32::to_ne_bytes);
        let file = [b"\x7fELF", &[0; 64][..], sizes.as_flattened(), b"GNU\0abcdefgh"].concat();
        assert_eq!(&hash_executable(&file[..]).unwrap(), b"abcdef");
    }

    #[test]
    fn file_without_a_note_is_hashed_whole() {
        let file = [b"\x7fELF", &[7; 10_000][..]].concat();
        assert_eq!(hash_executable(&file[..]).unwrap(), blake3::hash(&file).as_bytes()[..6]);
    }

    #[tokio::test]
    async fn chosen_id_replaces_the_defaults() {
        assert_eq!(resolve(None, false).await.unwrap().len(), 12);
        assert_eq!(&*resolve(None, true).await.unwrap(), SIMULATED);
        assert_eq!(&*resolve(Some("v2"), true).await.unwrap(), "v2");
    }

    #[test]
    fn invalid_id_is_refused_with_the_reason() {
        let long = "x".repeat(MAX_BUILD_ID_BYTES + 1);
        for (id, reason) in [(" ", "empty"), (&long, "longer"), ("a\nb", "control")] {
            assert!(check(id).unwrap_err().to_string().contains(reason), "{id:?}");
        }
        assert!(check(&long[1..]).is_ok());
    }
}
