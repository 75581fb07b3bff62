//! The heading of each flag in `--help`, and the few flags that `-h` shows.

use clap::Arg;

/// The headings other than "Network", each with its flags.
const HEADINGS: [(&str, &[&str]); 8] = [
    (
        "Keys",
        &[
            "network-secret-file",
            "group-key-file",
            "secret-key-file",
            "storage-key-file",
            "policy-file",
        ],
    ),
    ("Replacing keys", &["rotated-secrets", "rotated-keys"]),
    (
        "Finding peers",
        &["bootstrap", "mdns", "dht", "dht-node", "address-server", "address-services"],
    ),
    ("Addresses", &["bind", "advertise", "relay", "tls-root-file", "tcp-lanes"]),
    ("Describing the node", &["tag", "label", "failure-domain"]),
    ("Storage", &["data-dir", "storage", "memory-limit", "await-restore", "join-only"]),
    ("Rollouts", &["upgrade", "build-id", "shutdown-timeout", "shutdown-delay"]),
    ("Monitoring", &["prometheus-addr", "inspection", "verbose"]),
];

/// The flags of `-h`: four in every program, and two that depend on whether it has roles.
const COMMON: [&str; 4] = ["network", "network-secret-file", "bootstrap", "data-dir"];
const WITH_ROLES: [&str; 2] = ["role", "local-cluster"];
const WITHOUT_ROLES: [&str; 2] = ["offline", "verbose"];

/// Places one of mosaik's flags, whose name is its id without the prefix.
pub(super) fn place(arg: Arg, name: &str, has_roles: bool) -> Arg {
    let others = if has_roles { WITH_ROLES } else { WITHOUT_ROLES };
    let arg = arg.hide_short_help(!COMMON.contains(&name) && !others.contains(&name));

    match HEADINGS.iter().find(|(_, flags)| flags.contains(&name)) {
        Some((heading, _)) => arg.help_heading(heading),
        None => arg,
    }
}
