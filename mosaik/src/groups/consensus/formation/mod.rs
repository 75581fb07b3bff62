#![doc = include_str!("protocol.md")]

mod config;
mod core;
mod effect;
mod founding;
mod input;
mod joining;
mod member_phase;
mod message;
mod peers;
mod phase;
mod reforming;
mod retention;
mod rivals;
mod status;

#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;

pub(crate) use self::{
    config::{Config, wanted_voters},
    core::Formation,
    effect::{DiscardReason, Effect, FormationEvent, FormationProposal, LogRetention},
    founding::NO_CAPACITY,
    input::{FormationView, HandoverOutcome, Input, LoggedMembership, Veto},
    message::Message,
    reforming::RECOVERY,
    status::{FormationStatus, FoundingQuorum, QuorumStatus, Stage},
};
