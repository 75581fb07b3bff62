//! The environment and the files that it names, with errors that name the variable.

use std::{
    cell::RefCell,
    ffi::OsString,
    fmt::Display,
    path::{Path, PathBuf},
};

use super::error::SettingsError;
use crate::{
    groups::GroupKey,
    id::Digest,
    network::StorageKey,
    runtime::parameters::NetworkCount,
    system::text::{self, clean},
};

/// Looks variables up and reads their values. A variable that is set to nothing counts as not set.
pub(super) struct Env<F> {
    lookup: F,
    pub(super) networks: NetworkCount,
    is_exact: bool,
    /// Kept until logging has started.
    pub(super) warnings: RefCell<Vec<String>>,
}

impl<F: Fn(&str) -> Option<OsString>> Env<F> {
    pub(super) fn new(lookup: F, networks: NetworkCount) -> Result<Self, SettingsError> {
        let env = Self { lookup, networks, is_exact: false, warnings: RefCell::default() };
        Ok(Self { is_exact: env.flag(text::EXACT)?.unwrap_or(false), ..env })
    }

    fn raw(&self, name: &'static str) -> Result<String, SettingsError> {
        let value = (self.lookup)(name).unwrap_or_default();
        value.into_string().map_err(|_| SettingsError::NotText { name })
    }

    pub(super) fn path(&self, name: &'static str) -> Option<PathBuf> {
        let path = text::path((self.lookup)(name)?.as_ref());
        (!path.as_os_str().is_empty()).then_some(path)
    }

    /// Reads a path whose absence would lose data or a secret. An empty one is an error: its value has
    /// probably got lost.
    pub(super) fn nonempty_path(
        &self,
        name: &'static str,
    ) -> Result<Option<PathBuf>, SettingsError> {
        match self.path(name) {
            None if (self.lookup)(name).is_some() => Err(SettingsError::Empty { name }),
            path => Ok(path),
        }
    }

    pub(super) fn text(&self, name: &'static str) -> Result<Option<String>, SettingsError> {
        Ok(Some(clean(&self.raw(name)?).to_owned()).filter(|text| !text.is_empty()))
    }

    pub(super) fn value<T, E>(
        &self,
        name: &'static str,
        expected: &'static str,
        parse: fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, SettingsError> {
        let parse = |value: String| {
            parse(&value).map_err(|_| SettingsError::Value { name, value, expected })
        };
        self.text(name)?.map(parse).transpose()
    }

    pub(super) fn flag(&self, name: &'static str) -> Result<Option<bool>, SettingsError> {
        self.value(name, "`true` or `false`", text::switch)
    }

    pub(super) fn list<T, E>(
        &self,
        name: &'static str,
        expected: &'static str,
        parse: fn(&str) -> Result<T, E>,
    ) -> Result<Vec<T>, SettingsError> {
        let parse = |part: &str| {
            parse(part).map_err(|_| SettingsError::Value { name, value: part.into(), expected })
        };
        parts(clean(&self.raw(name)?)).map(parse).collect()
    }

    /// Reads file paths. Commas separate them only in a program that joins several networks.
    pub(super) fn paths(&self, name: &'static str) -> Result<Vec<PathBuf>, SettingsError> {
        match self.networks {
            NetworkCount::One => Ok(self.path(name).into_iter().collect()),
            NetworkCount::Several => Ok(parts(clean(&self.raw(name)?)).map(Into::into).collect()),
        }
    }

    /// Reads the names that a flag gives, or else a variable, in which commas separate them if it
    /// `is_list`.
    pub(super) fn names(
        &self,
        (flag, given): (&str, &[String]),
        (name, is_list): (&'static str, bool),
    ) -> Result<Vec<String>, SettingsError> {
        if !given.is_empty() {
            return Ok(given.iter().map(|text| self.normalize(flag, text)).collect());
        }

        let text = self.raw(name)?;
        if !is_list {
            let only = self.normalize(name, &text);
            return Ok(if only.is_empty() { Vec::new() } else { vec![only] });
        }
        let list = self.normalize(name, text.trim());
        Ok(parts(&list).map(|part| self.normalize(name, part)).collect())
    }

    fn normalize(&self, source: impl Display, text: &str) -> String {
        text::normalize(source, text, self.is_exact, |warning| {
            self.warnings.borrow_mut().push(warning)
        })
    }

    /// Reads the secret in the variable `name`. `file` is the variable that could have named a file
    /// with it. One of them that is set to nothing is an error: its value has probably got lost.
    pub(super) fn secret(
        &self,
        name: &'static str,
        file: &'static str,
    ) -> Result<Option<String>, SettingsError> {
        let text = self.raw(name)?;
        let content = if self.is_exact { text.as_str() } else { clean(&text) };
        if !content.is_empty() {
            return Ok(Some(self.normalize(name, &text)));
        }

        match [name, file].into_iter().find(|name| (self.lookup)(name).is_some()) {
            Some(name) => Err(SettingsError::Empty { name }),
            None => Ok(None),
        }
    }

    /// Reads the group key in the file of a flag or of a variable, or else in a variable.
    pub(super) fn group_key(&self, flag: Option<&Path>) -> Result<Option<GroupKey>, SettingsError> {
        let file = flag.map(Path::to_owned).or_else(|| self.path("MOSAIK_GROUP_KEY_FILE"));
        let text = match file {
            Some(file) => Some(self.secret_file(&file)?),
            None => self.secret("MOSAIK_GROUP_KEY", "MOSAIK_GROUP_KEY_FILE")?,
        };
        Ok(text.map(|text| GroupKey::new(Digest::from_secret(&text))))
    }

    /// Reads the storage key in the file of a flag, or else of the variable. If that is empty, its value has
    /// probably got lost, and the node must not write in plain.
    pub(super) fn storage_key(
        &self,
        flag: Option<&Path>,
    ) -> Result<Option<StorageKey>, SettingsError> {
        let name = "MOSAIK_STORAGE_KEY_FILE";
        match flag.map(Path::to_owned).or_else(|| self.path(name)) {
            // The error must not quote it.
            Some(path) if StorageKey::parse(&path.to_string_lossy()).is_ok() && !path.exists() => {
                let source = std::io::Error::other("a key is given in place of a file's name");
                Err(SettingsError::ReadSecret { path: "--storage-key-file".into(), source })
            }
            Some(path) => StorageKey::from_file(&path)
                .map(Some)
                .map_err(|source| SettingsError::ReadSecret { path, source }),
            None if (self.lookup)(name).is_some() => Err(SettingsError::Empty { name }),
            None => Ok(None),
        }
    }

    /// Reads the secret in a file, without the line end that editors add.
    pub(super) fn secret_file(&self, path: &Path) -> Result<String, SettingsError> {
        let path = text::path(path);
        let warn = |warning| self.warnings.borrow_mut().push(warning);
        text::read_secret(&path, true, || Ok(self.is_exact), warn)
            .map_err(|source| SettingsError::ReadSecret { path, source })
    }
}

pub(super) fn parts(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|part| !part.is_empty())
}

/// The values given by flags, else those of the environment.
pub(super) fn or_else<T>(
    given: Vec<T>,
    other: impl FnOnce() -> Result<Vec<T>, SettingsError>,
) -> Result<Vec<T>, SettingsError> {
    if given.is_empty() { other() } else { Ok(given) }
}
