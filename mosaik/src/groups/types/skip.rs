//! The reasons for which a committed call changes nothing.

/// The reason why a call was skipped. `compat` has its encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SkipCause {
    /// The state machine has panicked with this message.
    Panic(Box<str>),
    Refusal(CommandRefusal),
}

/// The reason why a group does not run a command. The first three numbers are part of the disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandRefusal {
    Full = 0,
    KeepsPanicking = 1,
    NotAllowed = 2,
    KeptTooLong,
    Frozen,
}
