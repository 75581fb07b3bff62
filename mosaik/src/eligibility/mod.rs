//! The peers that a producer, consumer, handler or caller works with: which are eligible and for
//! how long, which are preferred, and conditions on how many there are.

mod conditions;
mod preference;
mod requirements;
mod review;
mod roster;
mod waiters;

pub use self::{
    conditions::{Conditions, When},
    preference::Preference,
};
pub(crate) use self::{
    preference::Preferences,
    requirements::{Require, Requirements},
    review::{ReviewTimer, end_of_access},
    roster::Roster,
    waiters::{Waiters, WakerBatch},
};
