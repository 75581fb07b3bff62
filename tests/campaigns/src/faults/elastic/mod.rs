//! The workload of an elastic group and its checker, as plain values.
//!
//! An elastic group is not linearizable across a split. So each write puts a unique *token* into an
//! object or takes one out, and the checker accounts for every token at the end of the run.

mod checker;
mod model;

pub use self::{
    checker::TokenHistory,
    model::{ElasticSpec, MemberTiming, ObjectKind, TokenAction, TokenEvent, TokenOutcome},
};
