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

const SAME_VERSION: &str = "run the same version here";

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
        match translations(&config.formats, agreed) {
            Ok(translations) => {
                Self { agreed: agreed.id(), translations, refusal: None, misfit: None }
            }
            Err(difference) => Self::refusing(&config.formats.own, agreed, &difference),
        }
    }

    /// Creates the format of a client whose types have no way to the agreed ones.
    fn refusing(own: &Format, agreed: &Format, difference: &str) -> Self {
        let version = own.version();
        let (refusal, misfit) = if version > agreed.version() {
            let misfit = format!(
                "has not migrated from version {} to this client's version {version} yet; {difference}",
                agreed.version()
            );
            (CallOutcome::NotYet(format!("version {version}").into()), misfit)
        } else {
            let misfit = format!("works in {agreed}; {difference}");
            (CallOutcome::Outdated(format!("it {misfit}").into()), misfit)
        };

        Self {
            agreed: agreed.id(),
            translations: None,
            refusal: Some(refusal),
            misfit: Some(misfit),
        }
    }

    pub(super) fn down(&self) -> Option<Translation> {
        self.translations.as_ref().map(|(down, _)| down.clone())
    }

    pub(super) fn up(&self) -> Option<Translation> {
        self.translations.as_ref().map(|(_, up)| up.clone())
    }

    /// Returns true if a call may be refused without being sent, which a switch would change.
    pub(super) fn may_refuse(&self) -> bool {
        self.refusal.is_some() || self.down().is_some_and(|down| down.first_limit().is_some())
    }
}

/// The error says what would work.
fn translations(
    declared: &DeclaredFormats,
    agreed: &Arc<Format>,
) -> Result<Option<(Translation, Translation)>, String> {
    let mut own = Format::clone(&declared.own);
    if !DeclaredFormats::shares_commands(&own, agreed) {
        if !(own.is_of_machine() && agreed.is_of_machine() && declared.bind(agreed).is_ok()) {
            return Err(SAME_VERSION.to_owned());
        }
        // A migration that changes only the state does not concern a client.
        own.parts[0].layouts[2] = agreed.parts[0].layouts[2].clone();
    }

    let is_newer = own.version() > agreed.version();
    let up = declared.translation(&own, agreed);
    let up = up.map_err(|refusal| describe(refusal, is_newer, "here", "in the group"))?;
    let down = declared.translation(agreed, &own);
    let down = down.map_err(|refusal| describe(refusal, is_newer, "in the group", "here"))?;
    Ok(down.zip(up))
}

/// `is_newer` is true if the client's version is above the agreed one.
fn describe(
    refusal: FormatRefusal,
    is_newer: bool,
    ours: &'static str,
    theirs: &'static str,
) -> String {
    match refusal {
        FormatRefusal::Unreadable(RoleIncompatibility(role, cause)) if is_newer => {
            format!(
                "in the {role}, {} is {} {ours} and {} {theirs}",
                cause.path, cause.reader, cause.writer
            )
        }
        refusal => refusal.describe(ours, theirs).unwrap_or_else(|| SAME_VERSION.to_owned()),
    }
}
