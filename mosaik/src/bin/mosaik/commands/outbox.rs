//! `tap` of an outbox or a topic.

use std::time::Duration;

use anyhow::ensure;
use mosaik::{
    futures::StreamExt,
    groups::{GroupKey, Offset},
    inspect::{DynamicValue, GroupOverview, InspectError, Survey},
};
use serde::Serialize;
use tokio::time::sleep;

use crate::{
    args::OutboxArgs,
    keys::GroupKeys,
    observer::Observer,
    output::{Output, Tone},
    select,
};

/// The pause before another member is tapped.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A line of `--json`.
#[derive(Serialize)]
struct OutboxItem<'a> {
    offset: String,
    value: &'a DynamicValue,
}

struct OutboxTap<'a> {
    observer: &'a Observer,
    out: &'a Output,
    keys: GroupKeys,
    outbox: &'a str,
    position: Option<Offset>,
    /// The number of items still to print.
    left: u64,
}

/// Prints `count` items. It goes on at another member when one fails, without a gap.
pub async fn tap(
    observer: &Observer,
    survey: &Survey,
    group: &GroupOverview,
    keys: GroupKeys,
    args: &OutboxArgs,
    count: u64,
    out: &Output,
) -> anyhow::Result<()> {
    let outbox = select::outbox(group, args.field.as_deref())?;
    let mut tap = OutboxTap { observer, out, keys, outbox, position: args.after, left: count };

    let mut noted = None;
    let mut ended = tap.follow(survey, group).await?;
    while let Some(error) = ended {
        ensure!(!error.is_lasting(), error);
        if noted.replace(tap.position) != Some(tap.position) {
            out.note(format_args!("the tap has ended ({error}); trying the other members"));
        }

        sleep(RETRY_PAUSE).await;
        let survey = observer.survey().await;
        let overview = observer.overview_with_notes(&survey, out);
        let now = overview.groups.iter().find(|other| other.id == group.id && other.is_online);
        ended = match now {
            Some(group) => match tap.follow(&survey, group).await.map_err(|error| error.downcast())
            {
                Ok(ended) => ended,
                Err(Ok(refusal)) => Some(refusal),
                Err(Err(other)) => return Err(other),
            },
            None => Some(error),
        };
    }
    Ok(())
}

impl OutboxTap<'_> {
    /// Taps the best member. Returns the error with which that has ended, unless all items are printed.
    async fn follow(
        &mut self,
        survey: &Survey,
        group: &GroupOverview,
    ) -> anyhow::Result<Option<InspectError>> {
        let member = select::operated_member(self.observer, survey, group, None)?;
        let inspector = self.observer.inspector();
        let outbox = self.outbox;
        let after = self.position;
        let open = async |key| {
            inspector.tap_outbox(member, group.id, &GroupKey::new(key), outbox, after).await
        };
        let mut batches = self.keys.try_each(group, open).await?;

        while self.left > 0 {
            let batch = match batches.next().await.unwrap_or(Err(InspectError::Timeout)) {
                Ok(batch) => batch,
                Err(error) => return Ok(Some(error)),
            };
            if batch.lost > 0 {
                self.out.note(format_args!("{} items were trimmed before this", batch.lost));
            }

            self.position = Some(batch.after);
            let wanted = usize::try_from(self.left).unwrap_or(usize::MAX);
            for (offset, value) in batch.items.iter().take(wanted) {
                self.position = Some(*offset);
                self.left -= 1;
                let text =
                    || self.out.parts([Tone::Dim.of(format_args!("{offset}  ")), value.into()]);
                self.out.either(&OutboxItem { offset: offset.to_string(), value }, text)?;
            }
        }
        Ok(None)
    }
}
