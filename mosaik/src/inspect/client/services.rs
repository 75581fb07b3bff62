//! Calls a state machine and taps an outbox by their schemas.

use std::time::Duration;

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};

use super::{Result, bounded};
use crate::{
    groups::{
        GroupKey, Offset, OnceKey,
        handles::untyped::{CallTypes, MethodTypes, UntypedClient},
    },
    id::{GroupId, PeerId},
    inspect::{
        CursorChange, CursorReport, InspectError, Inspector,
        protocol::{InspectRequest, InspectResponse, MAX_TAP_ITEMS, operator_proof},
    },
    schema::{DynamicValue, ValueBudget},
    shards::CallKind,
};

/// A command or a query for [`Inspector::call_group`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupCall {
    /// The name of a method, or of a variant of a hand-written machine. If the machine's type is no enum,
    /// it is `execute` or `query`.
    pub method: String,
    /// The arguments, in their order.
    pub arguments: Vec<DynamicValue>,
    /// The key for which a command is applied once.
    pub once: Option<OnceKey>,
    /// The time to wait for the group, and then for the response.
    pub timeout: Duration,
}

impl GroupCall {
    /// Creates a call without a key, and with a timeout of 10 s.
    #[must_use]
    pub fn new(method: impl Into<String>, arguments: Vec<DynamicValue>) -> Self {
        Self { method: method.into(), arguments, once: None, timeout: Duration::from_secs(10) }
    }

    pub(super) fn encode_for(&self, types: &CallTypes) -> Result<(CallKind, bytes::Bytes)> {
        // Only mosaik calls timers and the handlers of mail.
        let is_offered = !(types.is_generated && self.method.starts_with("__"));
        match (self.encode(&types.commands, "execute"), self.encode(&types.queries, "query")) {
            (Some(command), _) if is_offered => Ok((CallKind::Command, command?)),
            (None, Some(query)) => Ok((CallKind::Query, query?)),
            _ => Err(no_such_method(&self.method, types)),
        }
    }

    /// Returns `None` if no method of these types has the name. `whole` names a type without variants.
    fn encode(&self, types: &MethodTypes, whole: &str) -> Option<Result<bytes::Bytes>> {
        let encoded = match &self.arguments[..] {
            [] if self.method == whole && types.names.is_empty() => {
                types.request.encode(&DynamicValue::Null)
            }
            [value] if self.method == whole && types.names.is_empty() => {
                types.request.encode(value)
            }
            arguments => {
                let is_wanted = |name: &String| method_name(name) == method_name(&self.method);
                let number = types.names.iter().position(|names| names.iter().any(is_wanted))?;
                types.request.encode_variant(number, arguments)
            }
        };
        Some(encoded.map_err(InspectError::from))
    }
}

/// Turns the name of a variant into that of its method: `OpenAccount` becomes `open_account`.
fn method_name(variant: &str) -> String {
    let mut name = String::new();
    for letter in variant.chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.extend(letter.to_lowercase());
    }
    name
}

/// Returns the error for a call of an unknown method, which lists the known ones.
fn no_such_method(method: &str, types: &CallTypes) -> InspectError {
    let commands = &types.commands;
    let queries = &types.queries;
    let names = commands.names.iter().chain(&queries.names).filter_map(|names| names.first());
    // Those of timers begin so.
    let names = names.filter(|name| !name.starts_with("__")).map(|name| method_name(name));
    let mut names = Vec::from_iter(names);

    for (methods, whole) in [(commands, "execute"), (queries, "query")] {
        if methods.names.is_empty() && !types.is_generated {
            names.push(whole.into());
        }
    }

    let names = names.join(", ");
    InspectError::Call(format!("there is no method `{method}`; there are: {names}"))
}

/// Consecutive items of an outbox or a topic.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct OutboxItems {
    /// The offset after which they follow.
    pub after: Offset,
    /// The number of items before that which were trimmed before the tap got them.
    pub lost: u64,
    /// The items, as by [`DynamicValue::shown`]. There may be none.
    pub items: Vec<(Offset, DynamicValue)>,
}

impl Inspector {
    /// Runs a command or a query of a state machine, as a [client](crate::groups::Client) with the types
    /// of the member `described_by`.
    ///
    /// # Errors
    /// [`InspectError::Shape`] if the arguments do not fit, [`InspectError::Call`] if there is no such
    /// method or the call fails, and those of [`Inspector::recover`].
    pub async fn call_group(
        &self,
        described_by: PeerId,
        group: GroupId,
        key: &GroupKey,
        call: &GroupCall,
    ) -> Result<DynamicValue> {
        let types = self.call_types(described_by, group, key).await?;
        let client = UntypedClient::new(&self.0.parts.groups, (group, *key), &types, call.timeout);
        let client = client.ok_or_else(InspectError::malformed)?;

        let (response, schema) = match call.encode_for(&types)? {
            (CallKind::Command, command) => {
                (client.execute(command, call.once.as_ref()).await, &types.commands.response)
            }
            (CallKind::Query, query) => (client.query(query).await, &types.queries.response),
        };

        Ok(match DynamicValue::shown(Some(schema), &response.map_err(InspectError::Call)?) {
            DynamicValue::Object(mut variant) if types.is_generated && variant.len() == 1 => {
                variant.remove(0).1
            }
            response => response,
        })
    }

    pub(super) async fn call_types(
        &self,
        member: PeerId,
        group: GroupId,
        key: &GroupKey,
    ) -> Result<CallTypes> {
        let proof = operator_proof(key, &self.0.local(), &member);
        match self.request(member.into(), InspectRequest::CallTypes { group, proof }).await? {
            (InspectResponse::CallTypes(types), _) => Ok(*types),
            _ => Err(InspectError::malformed()),
        }
    }

    /// Returns the cursors of the named subscribers, after a change to that of one name if it is given.
    /// `outbox` is as for [`Inspector::tap_outbox`].
    ///
    /// # Errors
    /// Those of [`Inspector::recover`].
    pub async fn cursors(
        &self,
        member: PeerId,
        group: GroupId,
        key: &GroupKey,
        outbox: &str,
        change: Option<(&str, CursorChange)>,
    ) -> Result<Vec<CursorReport>> {
        let proof = operator_proof(key, &self.0.local(), &member);
        let change = change.map(|(name, change)| (name.into(), change));
        let request = InspectRequest::Cursors { group, proof, outbox: outbox.into(), change };

        match self.request(member.into(), request).await? {
            (InspectResponse::Cursors(mut cursors, skipped), _) => {
                for (cursor, skipped) in cursors.iter_mut().zip(skipped) {
                    cursor.skipped = skipped;
                }
                Ok(cursors)
            }
            _ => Err(InspectError::malformed()),
        }
    }

    /// Reads the items of a member's outbox or topic after an offset, or else from now. `outbox` is the
    /// name of the field, and empty for a stand-alone topic. The tap moves no cursor, and ends with an error.
    ///
    /// # Errors
    /// Those of [`Inspector::recover`].
    pub async fn tap_outbox(
        &self,
        member: PeerId,
        group: GroupId,
        key: &GroupKey,
        outbox: &str,
        after: Option<Offset>,
    ) -> Result<BoxStream<'static, Result<OutboxItems>>> {
        let proof = operator_proof(key, &self.0.local(), &member);
        let request = InspectRequest::TapOutbox { group, proof, outbox: outbox.into(), after };
        let (InspectResponse::Tapped(schema), later) = self.request(member.into(), request).await?
        else {
            return Err(InspectError::malformed());
        };

        let batches = stream::try_unfold((later, schema), |(mut later, schema)| async move {
            let next = async { later.next().await.ok_or_else(InspectError::malformed)? };
            let batch = match bounded(next).await? {
                InspectResponse::OutboxItems(batch) if batch.items.len() <= MAX_TAP_ITEMS => batch,
                _ => return Err(InspectError::malformed()),
            };

            let mut budget = ValueBudget::default();
            let items =
                batch.items.iter().map(|(at, item)| (*at, budget.show(schema.as_deref(), item)));
            let items =
                OutboxItems { after: batch.after, lost: batch.lost, items: items.collect() };
            Ok(Some((items, (later, schema))))
        });
        Ok(batches.boxed())
    }
}
