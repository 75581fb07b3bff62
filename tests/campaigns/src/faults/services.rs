//! Checks the topic and the locks of the workload `services`. Its members check the timers themselves.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// An item of the topic: the process that pushed it, and its number there.
pub type TopicItem = (u64, u64);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ServiceEvent {
    /// A push was acknowledged with this sequence number.
    Pushed(u64, TopicItem),
    /// A new process subscribes under the name of its node.
    Subscribed,
    /// The subscriber has got this item, and then marks it done.
    Delivered(u64, TopicItem),
    /// The lock counted as held with this token for the whole of this time.
    Held { token: u64, from_us: u64, until_us: u64 },
}

#[derive(Debug, Default)]
pub struct ServiceHistory {
    items: BTreeMap<u64, TopicItem>,
    /// For each node: the highest sequence number delivered there, and the last in its current process.
    delivered: BTreeMap<usize, (u64, Option<u64>)>,
    /// The start, the end and the token of each holder.
    holders: Vec<(u64, u64, u64)>,
    violations: Vec<String>,
}

impl ServiceHistory {
    /// The events of each node must come in their order.
    pub fn add(&mut self, node: usize, event: ServiceEvent) {
        let (highest, last) = self.delivered.entry(node).or_default();
        let (sequence, item) = match event {
            ServiceEvent::Subscribed => return *last = None,
            ServiceEvent::Held { token, from_us, until_us } => {
                return self.holders.push((from_us, until_us, token));
            }
            ServiceEvent::Pushed(sequence, item) => (sequence, item),
            ServiceEvent::Delivered(sequence, item) => {
                // A new process may get items again.
                if last.map_or(sequence > *highest + 1, |last| sequence != last + 1) {
                    let last = last.unwrap_or(*highest);
                    self.violations.push(format!("node {node} got item {sequence} after {last}"));
                }
                (*highest, *last) = (sequence.max(*highest), Some(sequence));
                (sequence, item)
            }
        };
        if let Some(other) = self.items.insert(sequence, item).filter(|other| *other != item) {
            self.violations.push(format!("item {sequence} is both {other:?} and {item:?}"));
        }
    }

    pub fn check(&self) -> Vec<String> {
        let (mut violations, mut holders) = (self.violations.clone(), self.holders.clone());
        let mut last_numbers = BTreeMap::new();
        for (sequence, (process, number)) in &self.items {
            if last_numbers.insert(process, number).is_some_and(|last| last >= number) {
                violations.push(format!("item {sequence} repeats or overtakes one of its process"));
            }
        }
        holders.sort_unstable();
        for (&(_, until_us, before), &(from_us, _, token)) in
            holders.iter().zip(holders.iter().skip(1))
        {
            if token <= before {
                violations.push(format!("the token {token} at {from_us} us follows {before}"));
            } else if from_us < until_us {
                violations
                    .push(format!("the holders of {before} and {token} overlap at {from_us} us"));
            }
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::{ServiceEvent::*, *};

    fn violations(events: &[ServiceEvent]) -> usize {
        let mut history = ServiceHistory::default();
        events.iter().for_each(|event| history.add(0, *event));
        history.check().len()
    }

    #[test]
    fn only_a_new_process_may_get_an_item_again_and_none_may_skip_one() {
        let [first, second, third] = [1, 2, 3].map(|number| Delivered(number, (7, number)));
        assert_eq!(violations(&[first, second, Subscribed, first, second, third]), 0);
        assert_eq!(violations(&[first, second, second]), 1);
        assert_eq!(violations(&[first, Subscribed, third]), 1);
        assert_eq!(violations(&[first, Pushed(1, (8, 1))]), 1);
        assert_eq!(violations(&[first, Pushed(2, (7, 1))]), 1);
    }

    #[test]
    fn holders_must_follow_each_other_with_growing_tokens() {
        let held = |token, from_us| Held { token, from_us, until_us: from_us + 10 };
        assert_eq!(
            [(2, 20), (1, 20), (2, 5)].map(|it| violations(&[held(1, 0), held(it.0, it.1)])),
            [0, 1, 1]
        );
    }
}
