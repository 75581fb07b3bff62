//! Lets members with different versions of a group's types apply one log.
//!
#![doc = include_str!("protocol.md")]

mod declared;
pub(crate) mod description;
pub(crate) mod earlier;
mod member;
mod switch;
pub(crate) mod translate;
mod values;

pub(crate) use declared::{DeclaredFormats, FormatBinding, FormatRefusal};
pub(crate) use description::{Format, FormatId, FormatPart, MAX_FORMAT_BYTES};
pub(crate) use member::{FormatClaim, LogFormats, MemberFormats};
pub use member::{NotYet, UpgradeStatus};
pub use switch::{HoldReason, UpgradeHold};
pub(crate) use switch::{SwitchDecision, SwitchView};
pub(crate) use translate::{
    ConvertResult, ResponseTranslation, RoleIncompatibility, Translate, Translation, Translator,
    translate_machine,
};
pub(crate) use values::{MachineValues, ValueCheck};
