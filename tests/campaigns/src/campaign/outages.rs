//! The history of outages between nodes, which may excuse missing items.

use std::{collections::BTreeMap, time::Duration};

use mosaik::testing::LinkQuality;

use super::fault::Fault;

/// The shortest outage after which discovery may forget a node: `purge_after`, less the longest interval
/// between two heartbeats and the clocks' skew.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(200);
/// The time for which a producer waits for a disconnected consumer whose items fill its buffer.
const RESUME_WINDOW: Duration = Duration::from_secs(10);
/// The bytes that a producer keeps for a disconnected consumer, less some for the items' framing.
const KEPT_BYTES: u64 = 31 << 20;
/// The time that a producer waits for a consumer that makes no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Two spells with less than this between them may have been one to a connection that came back in
/// between: neither end had noticed yet, or the redial fell into the second.
const RESPITE: Duration = Duration::from_secs(5);

/// The allowance for lossy or slow links, where reconnecting takes several attempts.
const LABORIOUS: Duration = RESPITE;

/// From a node to a node.
type Way = (usize, usize);

/// All that was done to the links, at how much time after the start.
#[derive(Debug, Default)]
pub struct Outages {
    cuts: Spells,
    slow: Spells,
    poor: Spells,
}

impl Outages {
    /// A fault is about to take effect, or to be undone.
    pub fn note(&mut self, nodes: usize, at: Duration, fault: &Fault) {
        match fault {
            Fault::Partition(one, other) => {
                for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
                    self.cuts.begin((a, b), at);
                    self.cuts.begin((b, a), at);
                }
            }
            Fault::Cut { from, to } => self.cuts.begin((*from, *to), at),
            Fault::Mend { from, to } => self.cuts.end((*from, *to), at),
            Fault::Heal => self.cuts.end_all(at),
            Fault::Link { from, to, quality } => self.link((*from, *to), at, quality),
            Fault::Links(quality) => {
                for from in 0..nodes {
                    (0..nodes).for_each(|to| self.link((from, to), at, quality));
                }
            }
            Fault::Crash(_) | Fault::Restart(_) | Fault::Skew(..) => {}
            Fault::StepDown | Fault::Evict(_) | Fault::Leave(_) | Fault::Rejoin(_) => {}
            Fault::CutPower(_) | Fault::Disk(..) | Fault::FlipBit(_) => {}
        }
    }

    fn link(&mut self, way: Way, at: Duration, quality: &LinkQuality) {
        match quality.bandwidth {
            Some(_) => self.slow.begin(way, at),
            None => self.slow.end(way, at),
        }
        match quality.loss > 0.0 || quality.latency.is_some() {
            true => self.poor.begin(way, at),
            false => self.poor.end(way, at),
        }
    }

    /// Returns true if, between `from` and `to`, the two nodes were separated for so long that the
    /// producer may have given up items of so many `bytes`.
    pub fn excuse(&self, between: Way, from: Duration, to: Duration, bytes: u64) -> bool {
        let kept_for = if bytes >= KEPT_BYTES { RESUME_WINDOW } else { FORGOTTEN_AFTER };
        let slow = |(begun, ended): (Duration, Duration)| ended - begun >= STALL_TIMEOUT;
        self.were_apart(between, from, to, kept_for)
            || self.slow.touching(between, from, to).any(slow)
    }

    /// Returns true if, between `from` and `to`, the two nodes may have dropped each other's records.
    pub fn may_forget(&self, between: Way, from: Duration, to: Duration) -> bool {
        self.were_apart(between, from, to, FORGOTTEN_AFTER)
    }

    fn were_apart(&self, between: Way, from: Duration, to: Duration, span: Duration) -> bool {
        self.cuts.touching(between, from, to).any(|(begun, ended)| {
            let laborious = self.poor.touching(between, ended, ended).next().is_some();
            ended - begun + if laborious { LABORIOUS } else { Duration::ZERO } >= span
        })
    }
}

/// The periods during which a fault affected each directed link.
#[derive(Debug, Default)]
struct Spells {
    open: BTreeMap<Way, Duration>,
    past: Vec<(Way, Duration, Duration)>,
}

impl Spells {
    fn begin(&mut self, way: Way, at: Duration) {
        self.open.entry(way).or_insert(at);
    }

    fn end(&mut self, way: Way, at: Duration) {
        self.past.extend(self.open.remove(&way).map(|begun| (way, begun, at)));
    }

    fn end_all(&mut self, at: Duration) {
        let open = std::mem::take(&mut self.open);
        self.past.extend(open.into_iter().map(|(way, begun)| (way, begun, at)));
    }

    /// The spells between two nodes, whichever way, that touch this time.
    fn touching(
        &self,
        (one, other): Way,
        from: Duration,
        to: Duration,
    ) -> impl Iterator<Item = (Duration, Duration)> {
        let between = |way: &Way| [(one, other), (other, one)].contains(way);
        let past = self.past.iter().filter(|(way, ..)| between(way));
        let open = self.open.iter().filter(|(way, begun)| between(way) && **begun <= to);
        let mut spells: Vec<_> = past.map(|(_, begun, ended)| (*begun, *ended)).collect();
        spells.extend(open.map(|(_, begun)| (*begun, to)));
        spells.sort_unstable();
        let mut joined: Vec<(Duration, Duration)> = Vec::new();
        for (begun, ended) in spells {
            match joined.last_mut() {
                Some((_, last)) if begun <= *last + RESPITE => *last = ended.max(*last),
                _ => joined.push((begun, ended)),
            }
        }
        joined.into_iter().filter(move |(begun, ended)| *begun <= to && *ended >= from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: usize = 3;

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    fn after(faults: &[(u64, Fault)]) -> Outages {
        let mut outages = Outages::default();
        faults.iter().for_each(|(at, fault)| outages.note(NODES, secs(*at), fault));
        outages
    }

    #[test]
    fn long_cut_explains_later_losses_between_its_two_nodes() {
        let outages =
            after(&[(10, Fault::Cut { from: 0, to: 1 }), (20, Fault::Mend { from: 0, to: 1 })]);
        assert!(outages.excuse((0, 1), secs(9), secs(25), KEPT_BYTES));
        assert!(outages.excuse((1, 0), secs(15), secs(25), KEPT_BYTES), "whichever way was cut");
        assert!(!outages.excuse((0, 2), secs(9), secs(25), KEPT_BYTES), "others were not cut");
        assert!(!outages.excuse((0, 1), secs(21), secs(25), KEPT_BYTES), "it was over before");
        assert!(!outages.excuse((0, 1), secs(5), secs(9), KEPT_BYTES), "it had not begun");
    }

    #[test]
    fn items_that_fit_are_lost_only_once_discovery_forgets_the_node() {
        let outages = after(&[(0, Fault::Cut { from: 0, to: 1 })]);
        assert!(!outages.excuse((0, 1), secs(0), secs(199), KEPT_BYTES - 1));
        assert!(outages.excuse((0, 1), secs(0), secs(200), 1));
    }

    #[test]
    fn short_cuts_explain_a_loss_only_if_they_follow_each_other() {
        let cut = |at, until| {
            let (from, to) = (0, 1);
            [(at, Fault::Cut { from, to }), (until, Fault::Mend { from, to })]
        };
        assert!(!after(&cut(10, 19)).excuse((0, 1), secs(9), secs(30), KEPT_BYTES));
        let near = [cut(10, 16), cut(18, 23)].concat();
        assert!(after(&near).excuse((0, 1), secs(9), secs(30), KEPT_BYTES));
        let far = [cut(10, 16), cut(22, 28)].concat();
        assert!(!after(&far).excuse((0, 1), secs(9), secs(30), KEPT_BYTES));
    }

    #[test]
    fn heal_ends_a_partition() {
        let outages = after(&[(1, Fault::Partition(vec![0], vec![1, 2])), (8, Fault::Heal)]);
        assert!(!outages.excuse((0, 1), secs(0), secs(60), KEPT_BYTES));
        let outages = after(&[(1, Fault::Partition(vec![0], vec![1, 2]))]);
        assert!(outages.excuse((2, 0), secs(0), secs(11), KEPT_BYTES), "and goes on until then");
        assert!(!outages.excuse((1, 2), secs(0), secs(11), KEPT_BYTES));
    }

    #[test]
    fn slow_link_explains_a_loss_after_the_stall_timeout() {
        let slow = LinkQuality::default().with_bandwidth(50_000);
        let links = |until| {
            [(5, Fault::Links(slow.clone())), (until, Fault::Links(LinkQuality::default()))]
        };
        assert!(after(&links(35)).excuse((0, 1), secs(0), secs(40), KEPT_BYTES));
        assert!(!after(&links(34)).excuse((0, 1), secs(0), secs(40), KEPT_BYTES));
        let latency = LinkQuality::default().with_latency(secs(1));
        let outages = after(&[(0, Fault::Link { from: 0, to: 1, quality: latency })]);
        assert!(!outages.excuse((0, 1), secs(0), secs(90), KEPT_BYTES), "late is not lost");
    }

    #[test]
    fn shorter_cut_explains_a_loss_if_reconnecting_takes_several_attempts() {
        let lossy = LinkQuality::default().with_loss(0.2);
        let cut = |secs: u64| {
            let (from, to) = (0, 1);
            let cut = [(10, Fault::Cut { from, to }), (10 + secs, Fault::Mend { from, to })];
            [vec![(5, Fault::Links(lossy.clone()))], cut.into()].concat()
        };
        assert!(after(&cut(6)).excuse((0, 1), secs(9), secs(25), KEPT_BYTES));
        assert!(!after(&cut(4)).excuse((0, 1), secs(9), secs(25), KEPT_BYTES));
        let mut mended = cut(6);
        mended.insert(2, (12, Fault::Links(LinkQuality::default())));
        assert!(!after(&mended).excuse((0, 1), secs(9), secs(25), KEPT_BYTES));
        assert!(
            !after(&cut(6)[..1]).excuse((0, 1), secs(9), secs(25), KEPT_BYTES),
            "not by itself"
        );
    }
}
