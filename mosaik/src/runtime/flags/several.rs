//! The flags that differ in a program that joins several networks.

use clap::{Arg, ArgAction};

/// The flags that become repeatable, with their help texts.
const REPEATED: [(&str, &str); 3] = [
    (
        "mosaik-network",
        "Name of a network to join; may be repeated [env: MOSAIK_NETWORK, separated by commas]",
    ),
    (
        "mosaik-network-secret-file",
        "File with the secret of all networks; or repeated, one for each network, in their order \
         [env: MOSAIK_NETWORK_SECRET_FILE, separated by commas, or the secret of all itself in \
         MOSAIK_NETWORK_SECRET]",
    ),
    (
        "mosaik-secret-key-file",
        "File with a node's secret key, 64 hexadecimal digits; repeated, one for each network, in \
         their order [env: MOSAIK_SECRET_KEY_FILE, separated by commas]",
    ),
];

/// The flags whose meaning changes, with their help texts.
const REWORDED: [(&str, &str); 4] = [
    (
        "mosaik-bootstrap",
        "Nodes to meet first: host:port, an id, a ticket or id@host:port; \
         every network asks all of them; may be repeated [env: MOSAIK_BOOTSTRAP, separated by commas]",
    ),
    (
        "mosaik-bind",
        "Address to listen on for the first network; each further one has the next port, or another \
         free one for port 0; may be repeated [env: MOSAIK_BIND, separated by commas]",
    ),
    (
        "mosaik-advertise",
        "Address at which others reach the node of the first network, for NAT and containers; each \
         further one has the next port; may be repeated [env: MOSAIK_ADVERTISE, separated by commas]",
    ),
    (
        "mosaik-data-dir",
        "Directory that keeps the key of each network's node between runs [env: MOSAIK_DATA_DIR]",
    ),
];

/// Adapts a flag to a program that joins several networks.
pub(super) fn adapt(arg: Arg) -> Arg {
    let id = arg.get_id().clone();
    let help = |flags: &[(&str, &'static str)]| {
        flags.iter().find(|(flag, _)| id == *flag).map(|(_, help)| *help)
    };
    match (help(&REPEATED), help(&REWORDED)) {
        (Some(help), _) => arg.action(ArgAction::Append).help(help),
        (None, Some(help)) => arg.help(help),
        (None, None) => arg,
    }
}
