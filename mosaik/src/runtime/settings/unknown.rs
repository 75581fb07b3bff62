//! Finds variables that look like mosaik's and that nothing reads.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Command};

use crate::runtime::flags;

const PREFIX: &str = "MOSAIK_";

/// The variables of programs, of the command and of simulations, without the prefix. Those of all
/// features are listed, since programs may share one environment.
const KNOWN: &str = "ADDRESS_SERVER ADDRESS_SERVICES ADVERTISE AWAIT_RESTORE BIND BOOTSTRAP \
    BUILD_ID CONSOLE CONSOLE_HOST CONSOLE_TOKEN CONSOLE_TOKEN_FILE DATA_DIR DHT DHT_NODE \
    EXACT_TEXT FAILURE_DOMAIN GROUP_KEY GROUP_KEY_FILE INSPECTION JOIN_ONLY LABEL LOCAL_CLUSTER LOG MDNS \
    MEMORY_LIMIT NETWORK NETWORK_SECRET NETWORK_SECRET_FILE OFFLINE OPEN OPERATOR_KEY_FILE POLICY_FILE \
    PROMETHEUS_ADDR RELAY ROLE ROLE_INDEX ROTATED_KEYS ROTATED_SECRETS SECRET_KEY_FILE SEED \
    SHARED_KEY_FILE SHUTDOWN_DELAY SHUTDOWN_TIMEOUT STORAGE STORAGE_KEY_FILE TAG TCP_LANES TICKET_FILE \
    TLS_ROOT_FILE UPDATE_LOCK UPGRADE";

/// Returns a warning for each of these variables that has mosaik's prefix, and is neither one of
/// mosaik's nor one of the program's arguments.
pub(in crate::runtime) fn unknown_variables(
    program: &Command,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Vec<String> {
    let own: Vec<&OsStr> = flags::arguments(program).into_iter().filter_map(Arg::get_env).collect();
    variables
        .filter(|(name, _)| !own.contains(&name.as_os_str()))
        .filter_map(|(name, _)| misspelling(name.to_str()?))
        .collect()
}

/// Returns a warning if the name has mosaik's prefix, in any case, and is not a known variable.
fn misspelling(given: &str) -> Option<String> {
    let upper = given.trim_start_matches('\u{feff}').trim().to_ascii_uppercase();
    let rest = upper.strip_prefix(PREFIX)?;
    // A secret is often given in place of its file.
    let distance = |known: &&str| {
        (*known != rest, *known != format!("{rest}_FILE"), strsim::osa_distance(known, rest))
    };
    let nearest = KNOWN.split(' ').min_by_key(distance)?;
    if given.strip_prefix(PREFIX) == Some(nearest) {
        return None;
    }
    Some(format!("the variable {given:?} has no effect; did you mean {PREFIX}{nearest}?"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{discovery::Roles, runtime::parameters::NetworkCount};

    fn warnings<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        let program = Command::new("app").arg(Arg::new("own").long("own").env("MOSAIK_OWN"));
        unknown_variables(&program, names.into_iter().map(|name| (name.into(), "1".into())))
    }

    #[test]
    fn misspelt_variable_gets_the_nearest_name() {
        for name in ["MOSAIK_DATADIR", "mosaik_data_dir", "\u{feff}MOSAIK_DATA_DIR"] {
            let warning = warnings([name]).concat();
            assert!(warning.ends_with("did you mean MOSAIK_DATA_DIR?"), "{name}: {warning}");
        }
        assert!(warnings(["MOSAIK_STORAGE_KEY"]).concat().ends_with("MOSAIK_STORAGE_KEY_FILE?"));
        assert_eq!(warnings(["PATH", "MOSAIK_OWN"]), [""; 0]);
    }

    #[test]
    fn variables_in_the_help_are_known() {
        let roles = Roles::new([("api", 1)]).unwrap();
        let mut command = flags::merge(Command::new("app"), NetworkCount::One, &roles);
        let help = command.render_long_help().to_string();
        let words = help.split(|letter: char| !letter.is_ascii_uppercase() && letter != '_');
        assert!(words.clone().filter(|word| word.starts_with(PREFIX)).count() > 15);
        assert_eq!(warnings(words), [""; 0]);
    }
}
