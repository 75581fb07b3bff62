//! The timers that a state machine declares.

use std::time::Duration;

use jiff::Timestamp;

use crate::groups::StateMachine;

/// A method with `#[timer]`.
#[derive(derive_more::Debug)]
#[debug("Timer({name})")]
pub struct Timer<M: StateMachine> {
    /// The method's name.
    pub name: &'static str,
    /// The command that runs the method.
    pub command: M::Command,
    /// The moments at which it is due.
    pub due: TimerDue<M>,
}

/// The argument of `#[timer]`.
#[derive(Debug)]
pub enum TimerDue<M> {
    /// Returns the next deadline.
    At(fn(&M) -> Option<Timestamp>),
    /// The period.
    Every(Duration),
}
