//! Converts commands, responses and states from one format to another.

use std::{any::Any, ops::Deref, sync::Arc};

use bytes::{Bytes, BytesMut};

use super::Format;
use crate::{
    groups::replica::{
        encoding::{
            reply::{Reply, split_responses},
            response::MachineResponse,
        },
        outbox::command::OutboxCommand,
    },
    schema::{
        evolution::{
            Conversion, ConvertError, Fidelity, Incompatibility, Layout, ReadLimit, ReadLimitKind,
        },
        varint,
    },
};

pub(crate) type ConvertResult = Result<(), ConvertError>;

/// Converts the encodings of one kind of machine from a writer's format to a reader's. Each method
/// appends to `out`, and its input may be untrusted.
pub(crate) trait Translator: Any + Send + Sync {
    fn command(&self, command: &[u8], fidelity: Fidelity, out: &mut BytesMut) -> ConvertResult;

    /// Like [`Self::command`], for the caller that sends it.
    fn sent_command(
        &self,
        command: &[u8],
        fidelity: Fidelity,
        out: &mut BytesMut,
    ) -> ConvertResult {
        self.command(command, fidelity, out)
    }

    /// Converts the response to `command`, which is in the reader's format. It may drop fields.
    fn response(&self, command: &[u8], response: &[u8], out: &mut BytesMut) -> ConvertResult;

    /// Like [`Self::response`], for the note that a replay of the command gets.
    fn note(&self, _command: &[u8], note: &[u8], out: &mut BytesMut) -> ConvertResult {
        out.extend_from_slice(note);
        Ok(())
    }

    fn state(&self, state: &[u8], fidelity: Fidelity, out: &mut BytesMut) -> ConvertResult;

    /// Returns a part of the writer's format that the reader cannot hold, with its role.
    fn first_limit(&self) -> Option<(&str, &ReadLimit)>;

    /// Returns a field of the writer's format that a command in the reader's format may overwrite
    /// without knowing it.
    fn erased_by(&self, _command: &[u8]) -> Option<&ReadLimit> {
        None
    }

    /// Returns a limit with which the reader cannot even follow the writer's log as an observer.
    fn reading_limit(&self) -> Option<(&str, &ReadLimit)> {
        self.first_limit()
    }

    /// Returns a part of the writer's state that `apply` could use without a new version although the
    /// reader cannot hold it, and not merely ignore it.
    fn unversioned_limit(&self) -> Option<&ReadLimit> {
        None
    }
}

/// Plans the translation from the second format to the first. Both have parts, and may be untrusted.
pub(crate) type Translate = fn(&Format, &Format) -> Result<Translation, RoleIncompatibility>;

/// A difference in the type that has this role, such as `state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RoleIncompatibility(pub(crate) String, pub(crate) Box<Incompatibility>);

/// A shared [`Translator`], extended to whole calls.
#[derive(Clone, derive_more::Debug)]
#[debug("Translation")]
pub(crate) struct Translation(pub(crate) Arc<dyn Translator>);

/// The way from the format of a response to that of its caller.
pub(crate) enum ResponseTranslation {
    /// Both have the same encoding.
    Unneeded,
    By(Translation),
    Impossible,
}

impl ResponseTranslation {
    /// Returns the way between two compatible formats, which have a translation only if they differ.
    pub(crate) fn compatible(translation: Option<Translation>) -> Self {
        translation.map_or(Self::Unneeded, Self::By)
    }
}

impl Deref for Translation {
    type Target = dyn Translator;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

pub(crate) fn converted(
    convert: impl FnOnce(&mut BytesMut) -> ConvertResult,
) -> Result<Bytes, ConvertError> {
    let mut out = BytesMut::new();
    convert(&mut out)?;
    Ok(out.freeze())
}

impl Translation {
    /// Converts the response to an applied call, whose commands are in the reader's format.
    pub(crate) fn kept_response(
        &self,
        commands: &[Bytes],
        response: &MachineResponse,
    ) -> MachineResponse {
        let MachineResponse::Applied(reply) = response else { return MachineResponse::Unencodable };
        self.reply(commands, reply.as_bytes())
            .map_or(MachineResponse::Unencodable, MachineResponse::Applied)
    }

    pub(crate) fn commands(
        &self,
        commands: impl IntoIterator<Item = impl AsRef<[u8]>>,
        fidelity: Fidelity,
    ) -> Result<Vec<Bytes>, ConvertError> {
        let convert = |command: &[u8]| converted(|out| self.command(command, fidelity, out));
        commands.into_iter().map(|command| convert(command.as_ref())).collect()
    }

    /// Like [`Self::commands`], for the caller that sends them.
    pub(crate) fn sent_commands(
        &self,
        commands: &[Bytes],
        fidelity: Fidelity,
    ) -> Result<Vec<Bytes>, ConvertError> {
        commands
            .iter()
            .map(|command| converted(|out| self.sent_command(command, fidelity, out)))
            .collect()
    }

    /// Converts the reply to a call whose commands are in the reader's format.
    pub(crate) fn reply(
        &self,
        commands: &[impl AsRef<[u8]>],
        reply: &[u8],
    ) -> Result<Reply, ConvertError> {
        let mut out = BytesMut::new();
        for (command, response) in commands.iter().zip(split_responses(reply, commands.len())?) {
            let response = converted(|out| self.response(command.as_ref(), response, out))?;
            if commands.len() > 1 {
                varint::put(&mut out, response.len() as u64);
            }
            out.extend_from_slice(&response);
        }
        Ok(Reply::new(&out))
    }

    pub(crate) fn whole_state(
        &self,
        state: &[u8],
        fidelity: Fidelity,
    ) -> Result<Bytes, ConvertError> {
        converted(|out| self.state(state, fidelity, out))
    }
}

/// The roles of the layouts of a state machine.
const ROLES: [&str; 3] = ["command", "response", "state"];

/// Translates a `#[group_state]`, whose commands, responses and state are serde types.
struct MachineTranslator {
    command: Conversion,
    response: Conversion,
    state: Conversion,
    /// The layout of the reader's state.
    state_layout: Arc<Layout>,
}

/// The [`Translate`] of state machines.
pub(crate) fn translate_machine(
    reader: &Format,
    writer: &Format,
) -> Result<Translation, RoleIncompatibility> {
    Ok(Translation(Arc::new(MachineTranslator {
        command: plan_conversion(reader, writer, 0)?,
        response: plan_conversion(reader, writer, 1)?,
        state: plan_conversion(reader, writer, 2)?.for_state(),
        state_layout: Arc::clone(&reader.parts[0].layouts[2]),
    })))
}

/// Plans the conversion of the type that has the role at this position of [`ROLES`].
fn plan_conversion(
    reader: &Format,
    writer: &Format,
    at: usize,
) -> Result<Conversion, RoleIncompatibility> {
    let verdict = match [reader, writer].map(|format| format.parts.first()?.layouts.get(at)) {
        [Some(reader), Some(writer)] => reader.can_read(writer),
        _ => Err(Incompatibility::of_kinds("the type", "known", "unknown")),
    };
    verdict.map_err(|difference| RoleIncompatibility(ROLES[at].into(), Box::new(difference)))
}

impl Translator for MachineTranslator {
    fn command(&self, command: &[u8], fidelity: Fidelity, out: &mut BytesMut) -> ConvertResult {
        let Some(OutboxCommand { outbox, .. }) = OutboxCommand::decode(command) else {
            return self.command.convert(command, fidelity, out);
        };
        if !self.state_layout.has_field(&outbox) {
            let limit = ReadLimit { path: format!("`{outbox}`"), kind: ReadLimitKind::Field };
            return Err(ConvertError::Exceeds(Box::new(limit)));
        }

        out.extend_from_slice(command);
        Ok(())
    }

    fn response(&self, command: &[u8], response: &[u8], out: &mut BytesMut) -> ConvertResult {
        if OutboxCommand::decode(command).is_some() {
            out.extend_from_slice(response);
            return Ok(());
        }
        self.response.convert(response, Fidelity::Lossy, out)
    }

    fn state(&self, state: &[u8], fidelity: Fidelity, out: &mut BytesMut) -> ConvertResult {
        self.state.convert(state, fidelity, out)
    }

    fn first_limit(&self) -> Option<(&str, &ReadLimit)> {
        let conversions = [&self.command, &self.response, &self.state];
        ROLES
            .into_iter()
            .zip(conversions)
            .find_map(|(role, conversion)| Some((role, conversion.limits().first()?)))
    }

    fn unversioned_limit(&self) -> Option<&ReadLimit> {
        self.state
            .limits()
            .iter()
            .find(|limit| matches!(limit.kind, ReadLimitKind::Variant | ReadLimitKind::Range))
    }
}
