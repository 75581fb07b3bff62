//! Carrying out writes that are values.

use std::sync::Arc;

use bytes::BytesMut;

use super::{
    Kind, Port, Store,
    machine::TRANSACTION,
    port,
    transaction::{self, DONE, Recorded},
};
use crate::{
    collections::{command::Command, error::Error, version::Version, wire::put_number},
    schema::{EncodeError, Sent, check_sent},
};

/// A command, and the number of its field.
pub type Part<'a> = (u32, &'a dyn Command);

impl Store {
    /// Carries out a command, whatever it answers. `part` says what it is.
    pub(crate) fn execute<C: Sent + Send + Sync>(
        self: &Arc<Self>,
        command: C,
        part: fn(&C) -> Part<'_>,
    ) -> impl Future<Output = Result<Version, Error<C>>> + Send + Sync + 'static + use<C> {
        let (field, inner) = part(&command);
        let encode = || port::encode(field, |out| inner.put(out, self.life));
        let encoded = self.within_zone(encode);
        let checked = check_sent(&command).and(encoded);
        let called = self.call(command, checked);
        async move { called.await.map(|(version, _, _)| version) }
    }

    /// Carries out commands together: as a transaction that has looked at nothing.
    pub(crate) fn execute_many<C: Sent + Send + Sync>(
        self: &Arc<Self>,
        commands: Vec<C>,
        part: fn(&C) -> Part<'_>,
    ) -> impl Future<Output = Result<Version, Error<Vec<C>>>> + Send + Sync + 'static + use<C> {
        let steps = commands.iter().map(|command| self.record(part(command))).collect();
        self.together(commands, steps)
    }

    fn record(&self, (field, inner): Part<'_>) -> Result<Recorded, EncodeError> {
        let mut command = BytesMut::new();
        self.within_zone(|| inner.put(&mut command, self.life))?;
        Ok(Recorded { field, command, seen: None })
    }

    fn together<C: Sent + Send + Sync>(
        self: &Arc<Self>,
        commands: Vec<C>,
        steps: Result<Vec<Recorded>, EncodeError>,
    ) -> impl Future<Output = Result<Version, Error<Vec<C>>>> + Send + Sync + 'static + use<C> {
        let encoded = commands.iter().try_for_each(check_sent).and(steps).map(|steps| {
            let mut out = BytesMut::new();
            put_number(&mut out, self.fields + TRANSACTION);
            transaction::encode(&mut out, true, &steps);
            out.freeze()
        });
        // Nothing is logged then.
        let version = Version(self.published.look().version());
        let called = (!commands.is_empty()).then(|| self.call(commands, encoded));
        async move {
            match called {
                Some(called) => called.await.map(|(version, _, _)| version),
                None => Ok(version),
            }
        }
    }
}

impl<K: Kind> Port<K> {
    /// Carries out a command of this field, whatever it answers.
    pub(crate) fn execute<C: Command + Sent + Send + Sync>(
        &self,
        command: C,
    ) -> impl Future<Output = Result<Version, Error<C>>> + Send + Sync + 'static + use<C, K> {
        let encoded = self.command(&command);
        self.write(command, encoded)
    }

    /// Carries out a command if this is its answer, and says whether it was: else nothing changes.
    pub(crate) fn execute_if(
        &self,
        command: BytesMut,
        answer: &[u8],
    ) -> impl Future<Output = Result<(Version, bool), Error<()>>> + Send + Sync + 'static + use<K>
    {
        let (store, field) = (self.store(), self.field());
        let step = Recorded { field, command, seen: Some(transaction::digest(answer)) };
        let mut out = BytesMut::new();
        put_number(&mut out, store.fields + TRANSACTION);
        transaction::encode(&mut out, true, &[step]);
        let called = store.call((), Ok(out.freeze()));
        async move { called.await.map(|(version, reply, ())| (version, reply.as_bytes() == [DONE])) }
    }

    /// Carries out commands of this field together.
    pub(crate) fn execute_many<C: Command + Sent + Send + Sync>(
        &self,
        commands: Vec<C>,
    ) -> impl Future<Output = Result<Version, Error<Vec<C>>>> + Send + Sync + 'static + use<C, K>
    {
        let (store, field) = (self.store(), self.field());
        let steps = commands.iter().map(|command| store.record((field, command))).collect();
        store.together(commands, steps)
    }
}
