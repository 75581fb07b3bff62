//! Deduplicates the stream of fills.

use futures::StreamExt;
use mosaik::{Network, streams::Consumer};

use crate::orders::Fill;

/// Consumes the fills of all leaders, and yields each once.
#[derive(Debug)]
pub struct Fills {
    consumer: Consumer<Fill>,
    last: u64,
    repeated: u64,
}

impl Fills {
    pub fn subscribe(network: &Network) -> Self {
        Self { consumer: Fill::consumer(network), last: 0, repeated: 0 }
    }

    /// Returns the next new fill. Cancel safe.
    ///
    /// Each leader sends fills in order and without gaps, starting with the oldest retained one. So
    /// any fill at or below the last number is a duplicate.
    pub async fn next(&mut self) -> Option<Fill> {
        loop {
            let fill = self.consumer.next().await?;
            if fill.number > self.last {
                if self.last > 0 && fill.number > self.last + 1 {
                    tracing::warn!("fills {} to {} are lost", self.last + 1, fill.number - 1);
                }
                self.last = fill.number;
                return Some(fill);
            }
            self.repeated += 1;
        }
    }

    /// Returns the number of the last fill.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Returns the number of duplicates dropped.
    pub fn repeated(&self) -> u64 {
        self.repeated
    }
}
