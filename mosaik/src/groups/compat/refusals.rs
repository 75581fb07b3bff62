//! Encodes a refusal as the message of a panic. Stored responses hold such messages, and
//! readers compare them, so the texts must never change.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::groups::types::skip::{CommandRefusal, SkipCause};

impl CommandRefusal {
    const ALL: [Self; 5] =
        [Self::Full, Self::KeepsPanicking, Self::NotAllowed, Self::KeptTooLong, Self::Frozen];

    pub(crate) const fn message(self) -> &'static str {
        match self {
            Self::Full => "the collection has reached its `state_limit`; nothing was written",
            Self::KeepsPanicking => {
                "it was not run, since this node's calls of the method keep panicking"
            }
            Self::NotAllowed => "the method requires a ticket that this node lacks",
            Self::KeptTooLong => {
                "`keep_for` exceeds the group's `once_max_keep`; nothing was applied"
            }
            Self::Frozen => {
                "the group is frozen by its final backup; use the restored one, or run `mosaik groups resume`"
            }
        }
    }
}

impl Serialize for SkipCause {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(match self {
            Self::Panic(message) => message,
            Self::Refusal(refusal) => refusal.message(),
        })
    }
}

impl<'de> Deserialize<'de> for SkipCause {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let message = Box::<str>::deserialize(input)?;
        let refusal = CommandRefusal::ALL.into_iter().find(|known| *known.message() == *message);
        Ok(refusal.map_or(Self::Panic(message), Self::Refusal))
    }
}
