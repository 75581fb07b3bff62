//! The state machine behind all collections: fields, each with a state of its kind, changed by
//! commands that name their field.
//!
//! A command is the number of a field and what that field's kind makes of the rest; the numbers
//! after the last field are a [transaction](super::transaction), and the two that end entries by
//! themselves.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{
    field::{FieldKind, Working},
    kind::{At, Ending, Owner},
    refusal::Refusal,
    root::{Published, Root, is_much_more},
    transaction,
};
use crate::{
    collections::wire::{Input, Malformed, put_bytes, put_number},
    groups::{
        Answer, ApplyContext, Calls, ErasedMachine, FrozenMachine, Index, MAX_COMMAND_BYTES,
        Panicked, Reply,
    },
    id::{Digest, PeerId},
    schema::{DecodeError, EncodeError},
    sealed::{self, ZoneLabel},
    tasks::{Tasks, panic_text},
};

/// Beyond the last field: what concerns all of them.
pub(super) const TRANSACTION: u64 = 0;
pub(super) const EXPIRE: u64 = 1;
pub(super) const GONE: u64 = 2;

pub(super) type Fields = Vec<Box<dyn Working>>;

pub(super) struct Machine {
    fields: Fields,
    published: Arc<Published>,
    /// Old states end there.
    tasks: Tasks,
    answer: BytesMut,
    /// Readers still see what an earlier machine has shown them.
    anew: bool,
    /// A refused command was logged since the state was last published; further ones are not.
    warned: bool,
    /// The zone of all members.
    zone: Option<&'static ZoneLabel>,
}

impl Machine {
    /// Begins anew, for the same readers.
    pub(super) fn new(kinds: &[FieldKind], published: Arc<Published>, tasks: Tasks) -> Self {
        let outlets = published.outlets();
        let fields = kinds.iter().zip(outlets).map(|(kind, outlet)| kind.work(outlet.clone()));
        let (fields, answer) = (fields.collect(), BytesMut::new());
        let anew = !published.look().version.is_zero();
        Self { fields, published, tasks, answer, anew, warned: false, zone: None }
    }

    /// The same for members in this zone.
    pub(super) fn in_zone(self, zone: Option<&'static ZoneLabel>) -> Self {
        Self { zone, ..self }
    }

    fn carry_out(&mut self, command: &[u8], at: &At) -> Result<(), Refusal> {
        let Self { fields, answer, .. } = self;
        let mut input = Input(command);
        let number = input.number()?;
        let field = usize::try_from(number).ok().and_then(|number| fields.get_mut(number));
        if let Some(field) = field {
            return field.step(input, at, answer);
        }
        match number - fields.len() as u64 {
            TRANSACTION => transaction::apply(fields, input, at, answer),
            EXPIRE => {
                input.finish()?;
                fields.iter_mut().for_each(|field| field.end(&Ending::Until(at.time_us), at));
                Ok(())
            }
            GONE => {
                let gone = Ending::Of(take_owner(&mut input)?);
                input.finish()?;
                fields.iter_mut().for_each(|field| field.end(&gone, at));
                Ok(())
            }
            _ => Err(Refusal::Malformed),
        }
    }

    fn apply_one(&mut self, command: &[u8], ctx: &ApplyContext) -> Result<(), Refusal> {
        let at = At {
            index: ctx.index().0,
            time_us: u64::try_from(ctx.timestamp().timestamp_micros()).unwrap_or(0),
            caller: ctx.caller(),
        };
        self.answer.clear();
        self.carry_out(command, &at)
    }

    fn warn(&mut self, refusal: &Refusal, ctx: &ApplyContext) {
        if !std::mem::replace(&mut self.warned, true) {
            let (group, index, caller) = (ctx.group_id(), ctx.index(), ctx.caller());
            tracing::warn!(group = %group.fmt_short(), %index, caller = %caller.fmt_short(), %refusal, "a write to a collection is refused");
        }
    }

    /// Shows the state that was put in place of the one before, by no change that is told.
    fn begin(&mut self, version: Index) {
        self.anew = false;
        self.show(version);
        self.fields.iter_mut().for_each(|field| field.reset(version));
        self.published.tell(version);
    }

    fn show(&mut self, version: Index) {
        let fields = self.fields.iter_mut().map(|field| field.state()).collect();
        let before = self.published.put(Root { version, fields });
        self.drop_elsewhere(before);
    }

    /// What only the old state holds may be large: the next command does not wait for that.
    fn drop_elsewhere(&self, before: Arc<Root>) {
        let now = self.published.look();
        if before.fields.iter().zip(&now.fields).any(|(old, new)| is_much_more(&**old, &**new)) {
            let tasks = self.tasks.clone();
            self.tasks.spawn_uncancelled("collections.drop", async move {
                tasks.blocking("collections.drop", move || drop(before)).await;
            });
        }
    }
}

pub(crate) fn put_owner(out: &mut BytesMut, owner: &Owner) {
    out.extend_from_slice(owner.peer.as_bytes());
    put_number(out, owner.life);
}

pub(crate) fn take_owner(input: &mut Input<'_>) -> Result<Owner, Malformed> {
    let (peer, rest) = input.0.split_first_chunk::<32>().ok_or(Malformed)?;
    input.0 = rest;
    let peer = PeerId::from_bytes(peer).map_err(|_| Malformed)?;
    Ok(Owner { peer, life: input.number()? })
}

impl ErasedMachine for Machine {
    fn apply(
        &mut self,
        calls: Calls<'_>,
        ctx: &mut ApplyContext,
        answered: &mut dyn FnMut(Index, Answer),
    ) -> Result<(), Panicked> {
        for call in calls {
            let index = ctx.index();
            let many = call.count_left() != 1;
            let mut answers = BytesMut::new();
            let mut malformed = false;
            for command in call {
                let zone = self.zone;
                let done = guarded(|| sealed::within(zone, || self.apply_one(command, ctx)));
                let done = done.map_err(|message| Panicked { index: ctx.index(), message })?;
                if let Err(refusal) = done {
                    malformed = true;
                    self.warn(&refusal, ctx);
                }
                ctx.skip(1);
                if many && answers.len() <= MAX_COMMAND_BYTES {
                    put_bytes(&mut answers, &self.answer);
                }
            }
            let answer = match (malformed, many) {
                (true, _) => Answer::Undecodable,
                // Each of many short commands may ask for all that there is.
                (false, true) if answers.len() > MAX_COMMAND_BYTES => Answer::Unencodable,
                (false, true) => Answer::Applied(Reply::new(&answers)),
                (false, false) => Answer::Applied(Reply::new(&self.answer)),
            };
            answered(index, answer);
        }
        Ok(())
    }

    fn publish(&mut self, version: Index) {
        self.warned = false;
        if self.anew {
            return self.begin(version);
        }
        // Nothing has been applied yet: there is nobody to be told.
        if version == self.published.look().version {
            return;
        }
        self.show(version);
        self.fields.iter_mut().for_each(|field| field.tell());
        self.published.tell(version);
    }

    fn freeze(&self) -> Box<dyn FrozenMachine> {
        Box::new(self.published.root())
    }

    fn restore(&mut self, bytes: &[u8], version: Index) -> Result<(), DecodeError> {
        let refused = |message: String| -> DecodeError { serde::de::Error::custom(message) };
        self.fields = {
            let decode = || sealed::within(self.zone, || decode(&self.fields, bytes));
            guarded(decode).map_err(refused)??
        };
        self.begin(version);
        Ok(())
    }

    fn reset(&mut self) {
        self.fields = self.fields.iter().map(|field| field.blank()).collect();
        self.begin(Index::zero());
    }
}

/// Each field with its length in front (8 bytes, little-endian), in order.
impl FrozenMachine for Arc<Root> {
    fn encode(&self) -> Result<Bytes, EncodeError> {
        self.encode_behind(&[])
    }

    fn encode_behind(&self, head: &[u8]) -> Result<Bytes, EncodeError> {
        let encode = || {
            let sizes: Vec<usize> = self.fields.iter().map(|field| field.size()).collect();
            let total = sizes.iter().sum::<usize>() + 8 * sizes.len();
            let mut out = BytesMut::with_capacity(head.len() + total);
            out.extend_from_slice(head);
            for (field, size) in self.fields.iter().zip(sizes) {
                out.put_u64_le(size as u64);
                let start = out.len();
                field.encode(&mut out);
                debug_assert_eq!(out.len() - start, size);
            }
            out.freeze()
        };
        guarded(encode).map_err(|_| EncodeError::Refused)
    }

    /// That of the encoding, which is never there as a whole: the state may be large.
    fn digest(&self) -> Result<Digest, EncodeError> {
        const PART: usize = 64 << 10;
        let digest = || {
            let mut hasher = blake3::Hasher::new();
            let mut out = BytesMut::with_capacity(2 * PART);
            let mut hash = |out: &mut BytesMut| {
                if out.len() >= PART {
                    hasher.update(out);
                    out.clear();
                }
            };
            for field in &self.fields {
                out.put_u64_le(field.size() as u64);
                field.encode_in_parts(&mut out, &mut hash);
            }
            hasher.update(&out);
            Digest::from_bytes(hasher.finalize().into())
        };
        guarded(digest).map_err(|_| EncodeError::Refused)
    }
}

fn decode(fields: &Fields, mut bytes: &[u8]) -> Result<Fields, DecodeError> {
    let mut decoded = Fields::new();
    for field in fields {
        if bytes.len() < 8 {
            return Err(DecodeError::UnexpectedEnd);
        }
        let size = usize::try_from(bytes.get_u64_le()).map_err(|_| DecodeError::UnexpectedEnd)?;
        let (state, rest) = bytes.split_at_checked(size).ok_or(DecodeError::UnexpectedEnd)?;
        decoded.push(field.decode(state)?);
        bytes = rest;
    }
    if bytes.is_empty() { Ok(decoded) } else { Err(serde::de::Error::custom("bytes are left")) }
}

/// Runs the user's code (decoding, comparing); if it panics, what it said.
fn guarded<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| panic_text(&*panic).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::{
        map::MapKind,
        store::root::{FieldState, Held},
        table::op,
        testing::{carry_out, words},
    };

    #[test]
    fn the_digest_is_that_of_the_encoding_however_large_it_is() {
        type Blobs = MapKind<u64, Vec<u8>>;
        for count in [0, 1, 500] {
            let mut state = Default::default();
            for key in 0..count {
                let insert = words(op::INSERT).value(&key).value(&vec![key as u8; 1000]);
                carry_out::<Blobs>(&mut state, insert.bytes()).unwrap();
            }
            let field: Arc<dyn FieldState> = Arc::new(Held::<Blobs>(state));
            let root = Arc::new(Root { version: Index(1), fields: [field.clone(), field].into() });
            let encoded = root.encode().unwrap();
            assert_eq!(encoded.len() > 500_000, count == 500);
            assert_eq!(root.digest().unwrap(), Digest::hash(&encoded));
            let behind = root.encode_behind(b"head").unwrap();
            assert_eq!(behind.strip_prefix(b"head"), Some(&encoded[..]));
        }
    }
}
