//! The environment, with errors that name the variable.

use std::{ffi::OsString, path::PathBuf, str::FromStr, time::Duration};

use super::error::SettingsError;
use crate::runtime::{parameters::NetworkCount, span::span};

/// Looks variables up and reads their values.
pub(super) struct Env<F> {
    look_up: F,
    pub(super) networks: NetworkCount,
}

impl<F: Fn(&str) -> Option<OsString>> Env<F> {
    pub(super) fn new(look_up: F, networks: NetworkCount) -> Self {
        Self { look_up, networks }
    }

    pub(super) fn path(&self, name: &'static str) -> Option<PathBuf> {
        (self.look_up)(name).filter(|value| !value.is_empty()).map(PathBuf::from)
    }

    pub(super) fn text(&self, name: &'static str) -> Result<Option<String>, SettingsError> {
        let value = (self.look_up)(name).filter(|value| !value.is_empty());
        value
            .map(|value| value.into_string().map_err(|_| SettingsError::NotText { name }))
            .transpose()
    }

    pub(super) fn list<T: FromStr>(
        &self,
        name: &'static str,
        expected: &'static str,
    ) -> Result<Vec<T>, SettingsError> {
        let text = self.text(name)?.unwrap_or_default();
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts
            .map(|part| {
                let value = part.to_owned();
                part.parse().map_err(|_| SettingsError::Value { name, value, expected })
            })
            .collect()
    }

    /// Reads network names. Commas separate them only in a program that joins several networks.
    pub(super) fn names(&self, name: &'static str) -> Result<Vec<String>, SettingsError> {
        match self.networks {
            NetworkCount::One => Ok(self.text(name)?.into_iter().collect()),
            NetworkCount::Several => self.list(name, "name"),
        }
    }

    /// Reads file paths. Commas separate them only in a program that joins several networks.
    pub(super) fn paths(&self, name: &'static str) -> Result<Vec<PathBuf>, SettingsError> {
        match self.networks {
            NetworkCount::One => Ok(self.path(name).into_iter().collect()),
            NetworkCount::Several => self.list(name, "path"),
        }
    }

    pub(super) fn value<T: FromStr>(
        &self,
        name: &'static str,
        expected: &'static str,
    ) -> Result<Option<T>, SettingsError> {
        let Some(value) = self.text(name)? else { return Ok(None) };
        match value.parse() {
            Ok(parsed) => Ok(Some(parsed)),
            Err(_) => Err(SettingsError::Value { name, value, expected }),
        }
    }

    pub(super) fn span(&self, name: &'static str) -> Result<Option<Duration>, SettingsError> {
        let Some(value) = self.text(name)? else { return Ok(None) };
        let expected = "time such as `25s`";
        span(&value).map(Some).map_err(|_| SettingsError::Value { name, value, expected })
    }

    pub(super) fn flag(&self, name: &'static str) -> Result<Option<bool>, SettingsError> {
        match self.text(name)?.as_deref() {
            None => Ok(None),
            Some("0" | "false" | "no" | "off") => Ok(Some(false)),
            Some("1" | "true" | "yes" | "on") => Ok(Some(true)),
            Some(other) => Err(SettingsError::Value {
                name,
                value: other.to_owned(),
                expected: "`true` or `false`",
            }),
        }
    }
}

/// The values given by flags, else those of the environment.
pub(super) fn or_else<T>(
    given: Vec<T>,
    other: impl FnOnce() -> Result<Vec<T>, SettingsError>,
) -> Result<Vec<T>, SettingsError> {
    if given.is_empty() { other() } else { Ok(given) }
}
