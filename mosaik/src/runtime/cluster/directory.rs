//! The directory that holds the data directories of a local cluster's nodes.

use std::{
    env, fmt, fs, io,
    path::{Path, PathBuf},
};

use crate::id::UniqueId;

/// A temporary one is removed when this is dropped.
pub(super) struct ClusterDirectory {
    path: PathBuf,
    is_temporary: bool,
}

impl ClusterDirectory {
    /// Creates the given directory if it is missing, or else a temporary one.
    pub(super) fn create(given: Option<PathBuf>) -> io::Result<Self> {
        let is_temporary = given.is_none();
        let path = given.unwrap_or_else(|| {
            env::temp_dir().join(format!("mosaik-cluster-{}", UniqueId::random().fmt_short()))
        });

        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        let created =
            builder.recursive(!is_temporary).create(&path).and_then(|()| path.canonicalize());

        match created {
            Ok(path) => Ok(Self { path, is_temporary }),
            Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns six digits that follow from the path.
    pub(super) fn short_hash(&self) -> String {
        let hash = UniqueId::hash(self.path.as_os_str().as_encoded_bytes());
        format!("{:.6}", hash.to_string())
    }
}

impl fmt::Display for ClusterDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lifetime = if self.is_temporary { " until it stops" } else { "" };
        write!(f, "{}{lifetime}", self.path.display())
    }
}

impl Drop for ClusterDirectory {
    fn drop(&mut self) {
        if self.is_temporary
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            tracing::warn!(%error, "{} cannot be removed", self.path.display());
        }
    }
}
