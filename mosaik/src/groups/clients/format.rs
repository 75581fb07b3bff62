//! The way between a client's types and the agreed ones.
//!
//! Unlike a member, a client holds no state, so it may go on after its group has switched to newer types.

use std::sync::Arc;

use crate::groups::{
    CallOutcome, GroupConfig,
    format::{DeclaredFormats, Format, FormatId, Translation},
};

#[derive(Debug)]
pub(super) struct ClientFormat {
    pub(super) agreed: FormatId,
    /// To the agreed format, and back; `None` if it is the client's own, or if there is no way.
    pub(super) translations: Option<(Translation, Translation)>,
    /// The outcome of every call, if there is no way.
    pub(super) refusal: Option<CallOutcome>,
}

impl ClientFormat {
    pub(super) fn new(config: &GroupConfig, agreed: &Arc<Format>) -> Self {
        let (declared, own) = (&config.formats, &config.formats.own);
        let translations = translations(declared, agreed);
        let refusal =
            translations.as_ref().err().map(|difference| match own.version() > agreed.version() {
                true => CallOutcome::NotYet(format!("version {}", own.version()).into()),
                false => {
                    CallOutcome::Outdated(format!("it works in {agreed}; {difference}").into())
                }
            });
        Self { agreed: agreed.id(), translations: translations.ok().flatten(), refusal }
    }

    pub(super) fn down(&self) -> Option<Translation> {
        self.translations.as_ref().map(|(down, _)| down.clone())
    }

    pub(super) fn up(&self) -> Option<Translation> {
        self.translations.as_ref().map(|(_, up)| up.clone())
    }

    /// Returns true if a call may be refused without being sent, which a switch would change.
    pub(super) fn may_refuse(&self) -> bool {
        self.refusal.is_some() || self.down().is_some_and(|it| it.first_limit().is_some())
    }
}

/// The error says what would work.
fn translations(
    declared: &DeclaredFormats,
    agreed: &Format,
) -> Result<Option<(Translation, Translation)>, String> {
    let advice = || "run the same version here".to_owned();
    if !DeclaredFormats::shares_commands(&declared.own, agreed) {
        return Err(advice());
    }
    let up = declared.translation(&declared.own, agreed);
    let up = up.map_err(|it| it.describe("here", "in the group").unwrap_or_else(advice))?;
    let down = declared.translation(agreed, &declared.own);
    let down = down.map_err(|it| it.describe("in the group", "here").unwrap_or_else(advice))?;
    Ok(down.zip(up))
}
