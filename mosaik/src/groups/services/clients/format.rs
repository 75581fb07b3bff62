//! The way between a client's types and the agreed ones.
//!
//! Unlike a member, a client holds no state, so it may go on after its group has switched to newer types.

use std::sync::Arc;

use crate::groups::{
    CallOutcome, GroupConfig,
    replica::format::{
        DeclaredFormats, Format, FormatId, FormatRefusal, RoleIncompatibility, Translation,
    },
};

#[derive(Debug)]
pub(super) struct ClientFormat {
    pub(super) agreed: FormatId,
    /// To the agreed format, and back; `None` if it is the client's own, or if there is no way.
    pub(super) translations: Option<(Translation, Translation)>,
    /// The outcome of every call, if there is no way.
    pub(super) refusal: Option<CallOutcome>,
    /// The cause of that, as it follows the group's name.
    pub(super) misfit: Option<String>,
}

impl ClientFormat {
    pub(super) fn new(config: &GroupConfig, agreed: &Arc<Format>) -> Self {
        let declared = &config.formats;
        let own = &config.formats.own;
        let translations = translations(declared, agreed);
        let refusal = translations.as_ref().err().map(|difference| match own.version() {
            version if version > agreed.version() => (
                CallOutcome::NotYet(format!("version {version}").into()),
                format!("has not migrated from version {} to this client's version {version} yet; {difference}", agreed.version()),
            ),
            _ => {
                let misfit = format!("works in {agreed}; {difference}");
                (CallOutcome::Outdated(format!("it {misfit}").into()), misfit)
            }
        });
        let (refusal, misfit) = refusal.unzip();
        Self { agreed: agreed.id(), translations: translations.ok().flatten(), refusal, misfit }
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
    agreed: &Arc<Format>,
) -> Result<Option<(Translation, Translation)>, String> {
    let advice = || "run the same version here".to_owned();
    let mut own = Format::clone(&declared.own);
    if !DeclaredFormats::shares_commands(&own, agreed) {
        if !(own.is_of_machine() && agreed.is_of_machine() && declared.bind(agreed).is_ok()) {
            return Err(advice());
        }
        // A migration that changes only the state does not concern a client.
        own.parts[0].layouts[2] = agreed.parts[0].layouts[2].clone();
    }
    let describe = |refusal, ours, theirs| match refusal {
        FormatRefusal::Unreadable(RoleIncompatibility(role, it))
            if own.version() > agreed.version() =>
        {
            format!("in the {role}, {} is {} {ours} and {} {theirs}", it.path, it.reader, it.writer)
        }
        refusal => refusal.describe(ours, theirs).unwrap_or_else(advice),
    };
    let up = declared.translation(&own, agreed);
    let up = up.map_err(|it| describe(it, "here", "in the group"))?;
    let down = declared.translation(agreed, &own);
    let down = down.map_err(|it| describe(it, "in the group", "here"))?;
    Ok(down.zip(up))
}
