//! The roles that a process runs, and whether it starts a local cluster.

use std::ffi::OsString;

use super::{
    env::{Env, parts},
    error::SettingsError,
};
use crate::{
    discovery::Roles,
    runtime::{
        flags::{ClusterMode, RoleFlags},
        values::parsed,
    },
    system::text::clean,
};

/// Either flag replaces both variables: a role in the environment is not run beside a local cluster.
pub(super) fn resolve<F: Fn(&str) -> Option<OsString>>(
    declared: &Roles,
    flags: &RoleFlags,
    env: &Env<F>,
) -> Result<(Roles, ClusterMode), SettingsError> {
    if declared.declared().is_empty() {
        return Ok((Roles::default(), ClusterMode::Off));
    }

    let (names, mode) = if *flags == RoleFlags::default() {
        let mode = env.value("MOSAIK_LOCAL_CLUSTER", "`true`, `false` or `restart`", parsed)?;
        (Vec::from_iter(env.text("MOSAIK_ROLE")?), mode)
    } else {
        (flags.role.clone(), flags.local_cluster)
    };

    let mut roles = declared.clone();
    for name in names.iter().flat_map(|list| parts(clean(list))) {
        roles = roles.run(name)?;
    }

    let mode = mode.unwrap_or_default();
    if roles.own().next().is_none() && mode == ClusterMode::Off {
        return Err(SettingsError::NoRole { declared: declared.names() });
    }

    let index = env.value("MOSAIK_ROLE_INDEX", "number from 0 to 65535", parsed)?;
    Ok((roles.with_index(index.unwrap_or(0)), mode))
}
