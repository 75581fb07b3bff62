//! The formats that a program declares for a group, and the verdict on any other.

use std::{cmp::Ordering, sync::Arc};

use bytes::Bytes;

use super::{
    Format, MachineValues, RoleIncompatibility, Translate, Translation, ValueCheck,
    description::{FormatId, MachineFormat},
    earlier::{EarlierVersion, migrate},
    translate_machine,
};
use crate::{
    id::UniqueId,
    schema::{
        evolution::{Fidelity, Incompatibility, ReadLimit},
        sealed,
    },
    util::sync::Mutex,
};

/// The format of a program's machine, and those of the machines that it migrates from.
#[derive(derive_more::Debug)]
#[debug("DeclaredFormats({own})")]
pub(crate) struct DeclaredFormats {
    pub(crate) own: Arc<Format>,
    pub(crate) values: Arc<dyn ValueCheck>,
    /// Oldest first.
    pub(crate) earlier: Vec<EarlierVersion>,
    pub(crate) translate: Translate,
    pub(crate) role: Mutex<FormatRole>,
}

/// Decides whether a program may follow a format of which its types hold only a part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FormatRole {
    #[default]
    Writer,
    /// It may, and it may become a writer.
    Reader,
    /// It has done so, and stays a reader.
    PartialReader,
}

/// A format that a program holds, and the way between it and the declaration that holds it.
#[derive(Debug)]
pub(crate) struct FormatBinding {
    pub(crate) agreed: Arc<Format>,
    /// Its id, which each request of a client needs.
    pub(crate) agreed_id: FormatId,
    /// The index of the earlier version that holds it; `None` for the program's own machine.
    pub(crate) earlier: Option<usize>,
    /// From the agreed format to the declared one; `None` if they are equal.
    pub(crate) up: Option<Translation>,
    pub(crate) down: Option<Translation>,
    /// True for a reader whose types lack a part of it. Its machine then works in the agreed format.
    pub(crate) is_partial: bool,
}

impl FormatBinding {
    pub(crate) fn equal(agreed: Arc<Format>) -> Self {
        let agreed_id = agreed.id();
        Self { agreed, agreed_id, earlier: None, up: None, down: None, is_partial: false }
    }

    /// Returns `up` and `down`, unless the machine works in the agreed format.
    #[inline]
    pub(crate) fn machine_translations(&self) -> Option<(&Translation, &Translation)> {
        if self.is_partial {
            return None;
        }
        self.up.as_ref().zip(self.down.as_ref())
    }
}

/// The reason why a program does not hold a format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FormatRefusal {
    Version {
        ours: u32,
        theirs: u32,
    },
    /// The types differ, and those of one side are not known.
    Opaque,
    Unreadable(RoleIncompatibility),
    /// The program could not write what the other side reads.
    Unwritable(RoleIncompatibility),
    Lacks(String, ReadLimit),
    NeedsVersion(ReadLimit),
    /// The `Deserialize` of the type with this role has refused a value, with this message.
    Value(String, String),
}

impl FormatRefusal {
    /// Names the difference and what would work; `None` if it is not known. The refusing program is
    /// `ours`, such as `here`, and the format is `theirs`, such as `on disk`.
    pub(crate) fn describe(&self, ours: &str, theirs: &str) -> Option<String> {
        let migrate = "or raise `version` and add `migrate`";
        Some(match self {
            Self::Opaque => return None,
            Self::Version { ours: own, theirs: other } if own < other => {
                format!("run version {other} {ours} too")
            }
            Self::Version { theirs: other, .. } => {
                let unset = if *other == 0 {
                    ", since a declaration without `version` has version 0"
                } else {
                    ""
                };
                format!("the program {ours} needs `compatible_with = {other}` or `migrate`{unset}")
            }
            Self::Unreadable(RoleIncompatibility(role, difference))
            | Self::Unwritable(RoleIncompatibility(role, difference)) => {
                let Incompatibility { path, reader, writer, advice } = &**difference;
                let sides = match self {
                    Self::Unreadable(_) => format!("{reader} {ours} and {writer} {theirs}"),
                    _ => format!("{writer} {ours} and {reader} {theirs}"),
                };
                format!("in the {role}, {path} is {sides}; {advice}, {migrate}")
            }
            Self::Lacks(role, limit) => format!(
                "in the {role}, {limit} is in use {theirs} and missing {ours}; run types that have \
                 it, {migrate}"
            ),
            Self::Value(role, error) => {
                format!(
                    "a {role} that is in use {theirs} is refused {ours} ({error}); run types that accept it"
                )
            }
            Self::NeedsVersion(limit) => format!(
                "in the state, {limit} is new {ours}; raise `version`, set `compatible_with` to the \
                 previous one (0 if there was none), and use it only where `ctx.version()` is the new one"
            ),
        })
    }
}

impl DeclaredFormats {
    /// Declares version 0 of a machine whose types are not known.
    pub(crate) fn unknown() -> Self {
        let own = Arc::new(Format::new(MachineFormat::new(0, UniqueId::zero(), None), []));
        let values = Arc::new(MachineValues::default());
        Self {
            own,
            values,
            earlier: Vec::new(),
            translate: translate_machine,
            role: Mutex::default(),
        }
    }

    /// Lets a reader of a collection bind formats of which it holds only a part.
    pub(crate) fn for_reader(self, is_reader: bool) -> Self {
        *self.role.lock() = if is_reader { FormatRole::Reader } else { FormatRole::Writer };
        self
    }

    /// Returns false if the program has followed a format partly.
    pub(crate) fn become_writer(&self) -> bool {
        let mut role = self.role.lock();
        if *role == FormatRole::Reader {
            *role = FormatRole::Writer;
        }
        *role == FormatRole::Writer
    }

    /// Returns all formats, oldest first.
    pub(crate) fn all(&self) -> impl DoubleEndedIterator<Item = &Arc<Format>> {
        self.earlier.iter().map(|earlier| &earlier.format).chain([&self.own])
    }

    /// Returns true if each migration leads to a higher version.
    pub(crate) fn has_rising_versions(&self) -> bool {
        self.all().is_sorted_by(|earlier, later| earlier.version() < later.version())
    }

    pub(crate) fn find(&self, machine: MachineFormat) -> Option<&Arc<Format>> {
        self.all().find(|format| format.machine == machine)
    }

    /// Returns the declaration that holds the agreed format of a binding.
    pub(crate) fn holder(&self, binding: &FormatBinding) -> &Arc<Format> {
        binding.earlier.map_or(&self.own, |at| &self.earlier[at].format)
    }

    /// Returns the types of that declaration.
    pub(crate) fn values_of(&self, binding: &FormatBinding) -> &dyn ValueCheck {
        binding.earlier.map_or(&*self.values, |at| &*self.earlier[at].values)
    }

    /// Checks that this program's types accept a state in the agreed format. It may block.
    pub(crate) fn check_state(&self, binding: &FormatBinding, state: &Bytes) -> Result<(), String> {
        let own = binding.up.as_ref().map(|up| up.whole_state(state, Fidelity::Lossy));
        let own = own.transpose().map_err(|error| error.to_string())?;
        sealed::locally(|| self.values_of(binding).state(own.as_ref().unwrap_or(state)))
    }

    /// Checks that this program's types accept a command in the agreed format.
    #[inline]
    pub(crate) fn check_command(
        &self,
        binding: &FormatBinding,
        command: &[u8],
    ) -> Result<(), String> {
        let Some(up) = &binding.up else { return self.values_of(binding).command(command) };
        // What does not fit the agreed layout is rejected by every program.
        let own = up.commands([command], Fidelity::Lossy);
        own.map_or(Ok(()), |own| self.values_of(binding).command(&own[0]))
    }

    /// Finds the newest declaration that holds all of a format, which may be untrusted. Failing that, a
    /// reader binds it partly.
    pub(crate) fn bind(&self, agreed: &Arc<Format>) -> Result<FormatBinding, FormatRefusal> {
        let ours = self.own.version();
        let theirs = agreed.version();
        let whole = (0..self.earlier.len()).map(Some).chain([None]).rev().map(|at| (at, false));
        let partial = (*self.role.lock() != FormatRole::Writer).then_some((None, true));

        let mut refusal = None;
        for (earlier, is_partial) in whole.chain(partial) {
            let binding =
                FormatBinding { earlier, is_partial, ..FormatBinding::equal(agreed.clone()) };
            let declared = self.holder(&binding);
            if (declared.compatible_with..=declared.version()).contains(&theirs) {
                match self.translations(declared, agreed, is_partial) {
                    Ok(both) => {
                        let (up, down) = both.unzip();
                        return Ok(FormatBinding { up, down, ..binding });
                    }
                    Err(reason) if is_partial => refusal = Some(reason),
                    Err(reason) => refusal = refusal.or(Some(reason)),
                }
            }
        }

        Err(refusal.unwrap_or(FormatRefusal::Version { ours, theirs }))
    }

    /// Like [`Self::bind`], for a format in which the state is then kept.
    pub(crate) fn bind_state(&self, agreed: &Arc<Format>) -> Result<FormatBinding, FormatRefusal> {
        let binding = self.bind(agreed)?;
        if binding.is_partial {
            let mut role = self.role.lock();
            if *role == FormatRole::Writer {
                drop(role);
                // It has become one since.
                return self.bind(agreed);
            }
            *role = FormatRole::PartialReader;
        }
        Ok(binding)
    }

    fn translations(
        &self,
        declared: &Format,
        agreed: &Format,
        is_partial: bool,
    ) -> Result<Option<(Translation, Translation)>, FormatRefusal> {
        declared.check_sets(agreed).map_err(FormatRefusal::Unreadable)?;
        let Some(up) = self.translation(declared, agreed)? else { return Ok(None) };

        agreed.check_sets(declared).map_err(FormatRefusal::Unwritable)?;
        let limit = if is_partial { up.reading_limit() } else { up.first_limit() };
        if let Some((role, limit)) = limit {
            return Err(FormatRefusal::Lacks(role.into(), limit.clone()));
        }

        let down = (self.translate)(agreed, declared).map_err(FormatRefusal::Unwritable)?;
        match down.unversioned_limit() {
            Some(limit) if declared.version() == agreed.version() => {
                Err(FormatRefusal::NeedsVersion(limit.clone()))
            }
            _ => Ok(Some((up, down))),
        }
    }

    /// Returns the translation from `writer` to `reader`; `None` if they are equal.
    pub(crate) fn translation(
        &self,
        reader: &Format,
        writer: &Format,
    ) -> Result<Option<Translation>, FormatRefusal> {
        if reader.id() == writer.id() {
            return Ok(None);
        }
        if reader.parts.is_empty() || writer.parts.is_empty() {
            return Err(FormatRefusal::Opaque);
        }
        (self.translate)(reader, writer).map(Some).map_err(FormatRefusal::Unreadable)
    }

    /// Like [`Self::translation`] between different formats; `None` unless commands mean the same in both.
    pub(crate) fn command_translation(
        &self,
        reader: &Format,
        writer: &Format,
    ) -> Option<Translation> {
        match self.translation(reader, writer) {
            Ok(translation) if Self::shares_commands(reader, writer) => translation,
            _ => None,
        }
    }

    /// Returns true if the formats differ, and `reader` holds all of `writer`.
    pub(crate) fn holds(&self, reader: &Format, writer: &Format) -> bool {
        match self.translation(reader, writer) {
            Ok(Some(translation)) => translation.first_limit().is_none(),
            Ok(None) | Err(_) => false,
        }
    }

    /// Returns `Greater` if `one` is newer than `other`, and `None` if a migration lies between them.
    pub(crate) fn compare(&self, one: &Format, other: &Format) -> Option<Ordering> {
        let rank = |own: &Format, other| (own.version(), self.holds(own, other));
        Self::shares_commands(one, other).then(|| rank(one, other).cmp(&rank(other, one)))
    }

    /// Returns true if the commands of one format mean the same in the other.
    pub(crate) fn shares_commands(one: &Format, other: &Format) -> bool {
        one.compatible_with <= other.version() && other.compatible_with <= one.version()
    }

    /// Converts a whole state to another format, without loss. It runs the user's migrations, and
    /// may block.
    pub(crate) fn convert_state(
        &self,
        mut state: Bytes,
        from: &FormatBinding,
        to: &FormatBinding,
    ) -> Result<Bytes, String> {
        let translate = |translation: &Option<Translation>, state: Bytes| match translation {
            Some(translation) => translation
                .whole_state(&state, Fidelity::Lossless)
                .map_err(|error| error.to_string()),
            None => Ok(state),
        };

        state = translate(&from.up, state)?;
        state =
            migrate(&self.earlier, state, self.holder(from).version(), self.holder(to).version())?;
        translate(&to.down, state)
    }
}
