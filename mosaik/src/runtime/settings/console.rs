//! The settings of the console.

use std::ffi::OsString;

use super::{
    env::{Env, or_else},
    error::SettingsError,
};
use crate::{
    console::Config,
    runtime::{
        console::{ConsoleAddress, ConsoleFlags},
        values::parsed,
    },
    system::text,
};

/// Returns `None` if no console is wanted. `is_default` is true if it is served unless it is turned off.
pub(super) fn resolve<F: Fn(&str) -> Option<OsString>>(
    flags: ConsoleFlags,
    is_default: bool,
    is_confidential: bool,
    env: &Env<F>,
) -> Result<Option<Config>, SettingsError> {
    let address = match flags.console {
        Some(address) => Some(address),
        None => env.value("MOSAIK_CONSOLE", "socket address, `true` or `false`", parsed)?,
    };
    let address = match address {
        None if is_default && !is_confidential => None,
        None | Some(ConsoleAddress::Off) => return Ok(None),
        Some(_) if is_confidential => {
            return Err(SettingsError::Confidential { setting: "--console" });
        }
        Some(ConsoleAddress::Default) => None,
        Some(ConsoleAddress::At(address)) => Some(address),
    };

    let token = match flags.console_token_file.or(env.path("MOSAIK_CONSOLE_TOKEN_FILE")) {
        Some(path) => {
            let path = text::path(&path);
            let token = text::read_file(&path)
                .map_err(|source| SettingsError::ReadSecret { path, source })?;
            Some(text::clean(&token).into())
        }
        None => env.secret("MOSAIK_CONSOLE_TOKEN", "MOSAIK_CONSOLE_TOKEN_FILE")?,
    };

    let hosts =
        or_else(flags.console_host, || env.list("MOSAIK_CONSOLE_HOST", "host name", parsed))?;
    Ok(Some(Config { address, token, hosts }))
}
