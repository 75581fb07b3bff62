//! Refuses the settings by which the host of a confidential node could read or forge its values.

use std::ffi::OsString;

use super::{env::Env, error::SettingsError};
use crate::runtime::flags::MosaikFlags;

/// Fails for the first such flag or variable.
pub(super) fn check<F: Fn(&str) -> Option<OsString>>(
    flags: &MosaikFlags,
    env: &Env<F>,
) -> Result<(), SettingsError> {
    let refused = [
        // Whoever has the node's key can show its ticket on any machine.
        ("--secret-key-file", !flags.secret_key_file.is_empty()),
        ("MOSAIK_SECRET_KEY_FILE", env.path("MOSAIK_SECRET_KEY_FILE").is_some()),
        ("--storage-key-file", flags.storage_key_file.is_some()),
        ("MOSAIK_STORAGE_KEY_FILE", env.path("MOSAIK_STORAGE_KEY_FILE").is_some()),
        // Members trust that equal builds compute equal results.
        ("--build-id", flags.build_id.is_some()),
        ("MOSAIK_BUILD_ID", env.text("MOSAIK_BUILD_ID")?.is_some()),
        ("--verbose", flags.verbose > 0),
    ];
    if let Some((setting, _)) = refused.into_iter().find(|(_, is_given)| *is_given) {
        return Err(SettingsError::Confidential { setting });
    }

    // Images often inherit these, so they do not stop the node.
    for variable in ["MOSAIK_LOG", "RUST_LOG"] {
        if env.text(variable)?.is_some() {
            let warning = format!("{variable} has no effect on a confidential node");
            env.warnings.borrow_mut().push(warning);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Command;

    use super::*;
    use crate::{
        discovery::Roles,
        runtime::{flags, parameters::NetworkCount, program::Program, settings::ProgramSettings},
    };

    /// The flags that reveal no value and forge none. A new flag must be added here, or be refused.
    const ALLOWED: &str = "network network-secret-file group-key-file rotated-secrets rotated-keys bootstrap bind \
        advertise tag label failure-domain offline open relay tcp-lanes address-server address-services mdns dht \
        dht-node data-dir storage policy-file await-restore join-only upgrade prometheus-addr \
        shutdown-timeout shutdown-delay inspection role role-index local-cluster console-token-file \
        console-host tls-root-file memory-limit";

    /// The other flags, each with a value and its variable.
    const REFUSED: [(&str, &str, Option<&str>); 5] = [
        ("secret-key-file", "file", Some("MOSAIK_SECRET_KEY_FILE")),
        ("storage-key-file", "file", Some("MOSAIK_STORAGE_KEY_FILE")),
        ("build-id", "build", Some("MOSAIK_BUILD_ID")),
        ("console", "true", Some("MOSAIK_CONSOLE")),
        ("verbose", "", None),
    ];

    fn resolve(
        flag: Option<String>,
        variable: (&str, &str),
    ) -> Result<ProgramSettings, SettingsError> {
        let key = async || Ok::<_, std::io::Error>([1; 32]);
        let program = Program::new("app").log("warn").storage_key(key);
        let arguments = ["app".to_owned()].into_iter().chain(flag).map(OsString::from);
        let command = Command::new("app");
        let (flags, _) =
            flags::parse(command, NetworkCount::One, &Roles::default(), arguments).unwrap();
        let lookup = |name: &str| (name == variable.0).then(|| variable.1.into());
        ProgramSettings::resolve(&program, flags, NetworkCount::One, lookup)
    }

    #[test]
    fn every_flag_is_allowed_or_refused() {
        let roles = Roles::new([("api", 1)]).unwrap();
        let command = flags::merge(Command::new("app"), NetworkCount::One, &roles);

        for flag in command.get_arguments().filter_map(clap::Arg::get_long) {
            let Some((_, value, variable)) = REFUSED.iter().find(|(name, ..)| *name == flag) else {
                assert!(
                    ALLOWED.split(' ').any(|allowed| allowed == flag),
                    "--{flag} is in no list"
                );
                continue;
            };

            let argument = format!("--{flag}={value}").trim_end_matches('=').to_owned();
            let by_variable = variable.map(|variable| resolve(None, (variable, value)));
            for result in [resolve(Some(argument), ("", ""))].into_iter().chain(by_variable) {
                std::assert_matches!(
                    result,
                    Err(SettingsError::Confidential { .. }),
                    "{flag}: {result:?}"
                );
            }
        }
    }

    #[test]
    fn variables_do_not_change_the_log() {
        for variable in ["MOSAIK_LOG", "RUST_LOG"] {
            let settings = resolve(None, (variable, "trace")).unwrap();
            assert!(settings.log.starts_with("warn") && settings.warnings[0].contains(variable));
        }
    }
}
