//! Recognizes a stored member that 0.1.2 may have run last. That release let a list become a set, and
//! kept the stored format as it was.

/// The signs of later releases, which refuse that change.
pub(crate) struct StoredSigns {
    /// 0.1.4 marks the file of formats.
    pub(crate) has_marker: bool,
    /// 0.1.3 marks the stop of a state machine, and stores the build of its snapshot.
    pub(crate) has_results: bool,
    /// A leader of 0.1.3 marks the commands that it has checked. Only the log's first counts, since a
    /// follower of 0.1.2 stores later ones too.
    pub(crate) began_with_checked_command: bool,
}

impl StoredSigns {
    pub(crate) const fn may_hide_sets(&self) -> bool {
        !(self.has_marker || self.has_results || self.began_with_checked_command)
    }
}
