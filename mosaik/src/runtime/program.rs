//! The options of the `#[mosaik::main(…)]` attribute.

use std::{path::PathBuf, sync::Arc};

use super::storage_key::KeyFunction;
use crate::{
    discovery::{Label, Roles},
    id::Tag,
    network::KeySource,
};

/// A program that is a node, as its attribute describes it.
#[derive(Debug)]
pub struct Program {
    pub(super) network: &'static str,
    pub(super) roles: Roles,
    pub(super) tags: Vec<Tag>,
    pub(super) labels: Vec<Label>,
    pub(super) worker_threads: Option<usize>,
    pub(super) current_thread: bool,
    pub(super) offline: bool,
    pub(super) open: bool,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) log: Option<&'static str>,
    /// It is set if the program's nodes are confidential.
    pub(super) storage_key: Option<KeySource>,
}

impl Program {
    /// `network` is the name of the network that is joined unless a flag says otherwise.
    pub fn new(network: &'static str) -> Self {
        Self {
            network,
            roles: Roles::default(),
            tags: Vec::new(),
            labels: Vec::new(),
            worker_threads: None,
            current_thread: false,
            offline: false,
            open: false,
            data_dir: None,
            log: None,
            storage_key: None,
        }
    }

    /// Adds a tag to the node.
    #[must_use]
    pub fn tag(mut self, tag: impl Into<Tag>) -> Self {
        self.tags.push(tag.into());
        self
    }

    /// Adds a label to the node.
    #[must_use]
    pub fn label(mut self, label: impl Into<Label>) -> Self {
        self.labels.push(label.into());
        self
    }

    /// The number of the runtime's worker threads. Default: one for each core.
    #[must_use]
    pub fn worker_threads(mut self, threads: usize) -> Self {
        self.worker_threads = Some(threads);
        self
    }

    /// Runs everything on the main thread.
    #[must_use]
    pub fn current_thread(mut self) -> Self {
        self.current_thread = true;
        self
    }

    /// Disables internet services if true. A flag or the environment overrides it.
    #[must_use]
    pub fn offline(mut self, offline: bool) -> Self {
        self.offline = offline;
        self
    }

    /// Lets an unguarded node reach other machines if true. A flag or the environment overrides it.
    #[must_use]
    pub fn open(mut self, open: bool) -> Self {
        self.open = open;
        self
    }

    /// Sets the directory for the node's persistent state. A flag or the environment overrides it.
    #[must_use]
    pub fn data_dir(mut self, path: impl Into<Option<PathBuf>>) -> Self {
        self.data_dir = path.into();
        self
    }

    /// Makes the node confidential, with a storage key from this function.
    #[must_use]
    pub fn storage_key<Parameters>(mut self, function: impl KeyFunction<Parameters>) -> Self {
        self.storage_key = Some(KeySource::Fetched(Arc::new(move |node| function.fetch(node))));
        self
    }

    /// Sets the log filter. A flag or the environment overrides it, unless the node is confidential.
    #[must_use]
    pub fn log(mut self, filter: &'static str) -> Self {
        self.log = Some(filter);
        self
    }
}
