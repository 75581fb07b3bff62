//! A node of a local cluster: it takes its settings from the parent, and stops with it.

use std::{ffi::OsString, io, thread};

use crate::runtime::{flags::MosaikFlags, signals};

/// Begins the first argument of a node. Unlike a variable, it does not pass to the node's own children.
const NODE_ARGUMENT: &str = "--local-node=";

pub(super) fn argument(name: &str) -> String {
    format!("{NODE_ARGUMENT}{name}")
}

/// Returns the name of this process if it is a node of a local cluster, and its other arguments.
pub(in crate::runtime) fn split_arguments(
    argv: impl Iterator<Item = OsString>,
) -> (Option<String>, Vec<OsString>) {
    let mut argv = Vec::from_iter(argv);
    let name = argv.get(1).and_then(|first| first.to_str()?.strip_prefix(NODE_ARGUMENT));
    let name = name.map(str::to_owned);
    if name.is_some() {
        argv.remove(1);
    }
    (name, argv)
}

/// Drops the flags that are meant for the parent, so that the variables count. Requests a stop when
/// standard input closes.
pub(in crate::runtime) fn become_node(flags: &mut MosaikFlags) -> io::Result<()> {
    *flags = MosaikFlags {
        roles: Default::default(),
        network: Vec::new(),
        data_dir: None,
        secret_key_file: Vec::new(),
        bind: Vec::new(),
        advertise: Vec::new(),
        bootstrap: Vec::new(),
        #[cfg(feature = "mdns")]
        mdns: None,
        #[cfg(feature = "prometheus")]
        prometheus_addr: None,
        #[cfg(feature = "console")]
        console: Default::default(),
        ..std::mem::take(flags)
    };

    thread::Builder::new().name("mosaik-parent".to_owned()).spawn(|| {
        // An error also means that the parent is gone.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        signals::request_stop();
    })?;
    Ok(())
}
