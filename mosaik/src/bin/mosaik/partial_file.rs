//! Writes a file atomically.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use tokio::fs::{File, OpenOptions};

/// A file that takes its name only when it is complete, and is otherwise deleted.
pub struct PartialFile {
    pub file: File,
    path: PathBuf,
}

impl PartialFile {
    pub async fn create(target: &Path) -> io::Result<Self> {
        let mut path = target.as_os_str().to_owned();
        path.push(format!(".{}.partial", std::process::id()));
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        options.mode(0o600);

        Ok(Self {
            file: options.write(true).create_new(true).open(&path).await?,
            path: path.into(),
        })
    }

    /// Syncs and renames the file, and returns its size.
    pub async fn finish(self, target: &Path) -> io::Result<u64> {
        self.file.sync_all().await?;
        fs::rename(&self.path, target)?;
        #[cfg(unix)]
        fs::File::open(std::path::absolute(target)?.parent().unwrap_or(target))?.sync_all()?;
        Ok(self.file.metadata().await?.len())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // It is gone if it was renamed.
        let _ = fs::remove_file(&self.path);
    }
}
