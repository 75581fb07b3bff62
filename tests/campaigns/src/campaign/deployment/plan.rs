//! The events of one run, derived from the seed alone.

use rand::{prelude::*, rngs::StdRng};

/// A position in the deployment, which one machine holds at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// A member of the bank. The fourth place is empty until the bank is scaled up.
    Member(u8),
    /// The source of all writes.
    Api,
    /// A client that imports the topic into the bank, and is otherwise silent.
    Feeder,
    /// A handler, subscriber and consumer.
    Worker(u8),
    /// A reader of the bank and of the map.
    Reader,
    /// A node that runs a member's program without a ticket.
    Outsider(u8),
    /// A host and a client of the sharded wallet.
    Host(u8),
}

impl Place {
    pub(super) const MEMBERS: [Self; 3] = [Self::Member(0), Self::Member(1), Self::Member(2)];
    pub(super) const HOSTS: [Self; 3] = [Self::Host(0), Self::Host(1), Self::Host(2)];
    pub(super) const OTHERS: [Self; 5] =
        [Self::Api, Self::Feeder, Self::Worker(0), Self::Worker(1), Self::Reader];
}

/// Something that happens to one machine for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineFault {
    /// Its process is killed.
    Kill,
    /// Its disk also loses what is not synced.
    PowerCut,
    /// It is stopped in order.
    Away,
    /// It is cut off from all others.
    CutOff,
    /// It and the machine at this place are cut off from all others.
    Split(Place),
    /// Its links carry half of what the bank logs.
    SlowLink,
    /// Each sync takes this many milliseconds.
    SlowDisk(u64),
    /// Its clock is wrong by this many seconds.
    WrongClock(i64),
}

/// Something that an operator does, as the guide describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Procedure {
    /// Rolls out another build with the same types.
    RollOutFix,
    /// Rolls out a state with a new field.
    RollOutTypes,
    /// Adds a member, and removes it again.
    Scale,
    /// Replaces the dead machine of this member.
    Replace(u8),
    /// Makes a backup, and later restores it on new machines.
    Restore,
    /// Goes on with this member alone, after the others are lost.
    Recover(u8),
    /// Replaces the bank's key.
    Rotate,
    /// Erases the bank's history.
    Scrub,
    /// On confidential machines: allows another image, rolls it out, and shuts the previous one out.
    RollOutImage,
    /// Replaces the dead machine of this host of the wallet.
    ReplaceHost(u8),
    /// Makes a backup of the wallet, and restores it on new hosts.
    RestoreWallet,
}

/// One event of a plan. Times are in seconds, from the end of the founding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeploymentEvent {
    /// This many outsiders start before all other nodes.
    Outsiders(u8),
    /// All machines are confidential, and the bank is in a trust zone. Their clocks are wrong by 30 s at most,
    /// since attested tickets have dates.
    Confidential,
    /// Three more machines hold a sharded service.
    Wallet,
    /// A fault, which overlaps with any other event.
    Fault {
        /// Its start.
        at: u64,
        /// Its duration.
        lasts: u64,
        /// The machine that it hits.
        place: Place,
        /// Its kind.
        fault: MachineFault,
    },
    /// A procedure, which begins when the one before it has ended.
    Procedure(Procedure),
}

/// The events of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeploymentPlan {
    /// The seed of the simulation.
    pub seed: u64,
    /// The events.
    pub events: Vec<DeploymentEvent>,
}

impl DeploymentPlan {
    /// Draws a plan. Each kind of event is in some plans and missing from others, so that none hides another.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        use MachineFault::{Away, CutOff, Kill, PowerCut, SlowDisk, SlowLink, Split, WrongClock};
        use Procedure::{
            Recover, Replace, Restore, RollOutFix, RollOutTypes, Rotate, Scale, Scrub,
        };

        let rng = &mut StdRng::seed_from_u64(seed);
        let places = [&Place::MEMBERS[..], &Place::OTHERS].concat();
        let place = |rng: &mut StdRng| places[rng.random_range(0..places.len())];
        let mut events = Vec::new();

        if rng.random_ratio(1, 4) {
            events.push(DeploymentEvent::Outsiders(rng.random_range(1..=3)));
        }

        let [replaced, survivor] = [(); 2].map(|()| rng.random_range(0..3));
        let mut procedures = [
            RollOutFix,
            RollOutTypes,
            Scale,
            Replace(replaced),
            Restore,
            Recover(survivor),
            Rotate,
            Scrub,
        ];
        procedures.shuffle(rng);
        let chosen = procedures.into_iter().filter(|_| rng.random_ratio(1, 4));
        events.extend(chosen.map(DeploymentEvent::Procedure));

        let skew = [20, 3600, 365 * 86_400][rng.random_range(0..3)];
        let faults = [
            Kill,
            PowerCut,
            Away,
            CutOff,
            Split(place(rng)),
            SlowLink,
            SlowDisk(rng.random_range(0..=1000)),
            WrongClock(rng.random_range(-skew..=skew)),
        ];
        for mut fault in faults {
            for _ in 0..[0, 0, 1, 2][rng.random_range(0..4)] {
                let (at, lasts) = (rng.random_range(0..50), rng.random_range(1..40));
                events.push(DeploymentEvent::Fault { at, lasts, place: place(rng), fault });

                // Two clocks with one error are a majority of three, which a group's time is meant to follow.
                if let WrongClock(seconds) = &mut fault {
                    *seconds = -*seconds;
                }
            }
        }

        if rng.random_ratio(1, 3) {
            events.push(DeploymentEvent::Confidential);
            if rng.random_ratio(1, 2) {
                events.push(DeploymentEvent::Procedure(Procedure::RollOutImage));
            }
        }

        if rng.random_ratio(1, 2) {
            events.push(DeploymentEvent::Wallet);
            let procedures = [Procedure::ReplaceHost(replaced), Procedure::RestoreWallet];
            let chosen = procedures.into_iter().filter(|_| rng.random_ratio(1, 2));
            events.extend(chosen.map(DeploymentEvent::Procedure));

            for fault in faults {
                if rng.random_ratio(1, 2) {
                    let (at, lasts) = (rng.random_range(0..50), rng.random_range(1..40));
                    let place = Place::Host(rng.random_range(0..3));
                    events.push(DeploymentEvent::Fault { at, lasts, place, fault });
                }
            }
        }
        Self { seed, events }
    }

    /// Removes each event without which the plan still `fails`.
    pub(super) fn shrink(mut self, mut fails: impl FnMut(&Self) -> bool) -> Self {
        for at in (0..self.events.len()).rev() {
            let mut shorter = self.clone();
            shorter.events.remove(at);
            if fails(&shorter) {
                self = shorter;
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_shrinks_to_the_events_that_it_needs() {
        let plan = (0..).map(DeploymentPlan::new).find(|plan| plan.events.len() > 8).unwrap();
        let needed = [plan.events[1], plan.events[6]];

        let fails = |plan: &DeploymentPlan| needed.iter().all(|event| plan.events.contains(event));
        assert_eq!(plan.shrink(fails).events, needed);
    }
}
