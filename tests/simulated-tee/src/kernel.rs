//! The files of configfs-tsm, as the Linux kernel has them.

use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use mosaik::tee::ReportFiles;

use crate::SimulatedMachine;

/// Requests by their directories: how often each was written to, and what was written.
type Requests = HashMap<PathBuf, (u64, Option<[u8; 64]>)>;

pub(crate) struct Kernel<M> {
    machine: M,
    requests: Mutex<Requests>,
}

impl<M> Kernel<M> {
    pub(crate) fn new(machine: M) -> Self {
        Self { machine, requests: Mutex::default() }
    }

    fn requests(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M: SimulatedMachine> ReportFiles for Kernel<M> {
    fn create(&self, request: &Path) -> io::Result<()> {
        self.requests().insert(request.to_owned(), (0, None));
        Ok(())
    }

    fn write(&self, file: &Path, content: &[u8]) -> io::Result<()> {
        let request = file.parent().unwrap_or(file);
        let data = content.try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
        let mut requests = self.requests();
        let (generation, input) = requests.get_mut(request).ok_or(io::ErrorKind::NotFound)?;
        (*generation, *input) = (*generation + 1, Some(data));
        Ok(())
    }

    fn read(&self, file: &Path, _: usize) -> io::Result<Vec<u8>> {
        let request = file.parent().unwrap_or(file);
        let (generation, input) = *self.requests().get(request).ok_or(io::ErrorKind::NotFound)?;
        match file.file_name().and_then(|name| name.to_str()) {
            Some("provider") => Ok(format!("{}\n", M::PLATFORM.provider()).into()),
            Some("generation") => Ok(format!("{generation}\n").into()),
            Some("outblob") => Ok(self.machine.report(&input.ok_or(io::ErrorKind::InvalidInput)?)),
            Some("auxblob") => Ok(self.machine.certificates()),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn remove(&self, request: &Path) -> io::Result<()> {
        self.requests().remove(request);
        Ok(())
    }
}
