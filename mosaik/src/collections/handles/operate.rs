//! The operator's methods of all collections: backups, and the retirement of nodes.

/// Implements the methods for a collection. Takes its generics, and their names, in brackets.
macro_rules! operations {
    ([$($generics:tt)*] $name:ident [$($args:ident),*]) => {
        /// On a field of a replicated struct, these act on the whole struct.
        impl<$($generics)*> $name<$($args,)* true> {
            /// Replaces the contents of a new collection with a backup.
            ///
            /// # Errors
            /// See [`Group::restore`](crate::groups::Group::restore).
            pub async fn restore(
                &self,
                reader: impl tokio::io::AsyncRead + Unpin,
            ) -> Result<(), crate::groups::BackupError> {
                crate::groups::commands::backup::restore(self.port.store().member(), reader, &|_, _| {}).await
            }

            /// Makes a collection that has lost its quorum go on with the reachable writers. Acknowledged
            /// writes can be lost.
            ///
            /// # Errors
            /// See [`Group::recover`](crate::groups::Group::recover).
            pub async fn recover(&self) -> Result<(), crate::groups::OperateError> {
                self.port.store().member().operate(crate::groups::Operation::Recover).await
            }

            /// Sets the group's time back to its members' clocks, after those were ahead.
            ///
            /// # Errors
            /// See [`Group::reset_time`](crate::groups::Group::reset_time).
            pub async fn reset_time(&self) -> Result<std::time::Duration, crate::groups::OperateError> {
                crate::groups::commands::time_reset::reset(self.port.store().member(), None).await
            }

            /// Erases removed and overwritten entries from the members' files.
            ///
            /// # Errors
            /// See [`Group::scrub`](crate::groups::Group::scrub).
            pub async fn scrub(
                &self,
                responses: crate::groups::KeptResponses,
            ) -> Result<crate::groups::ScrubReport, crate::groups::OperateError> {
                crate::groups::commands::scrub::scrub(self.port.store().member(), responses).await
            }

            /// Lets a collection that [upgrades by hand](crate::groups::Upgrade::ByHand) switch to this
            /// program's types.
            ///
            /// # Errors
            /// See [`Group::upgrade`](crate::groups::Group::upgrade).
            pub async fn upgrade(&self) -> Result<(), crate::groups::OperateError> {
                self.port.store().member().operate(crate::groups::Operation::Upgrade).await
            }

            /// Removes another node from the collection. Only the leading writer can, so call it on
            /// each.
            ///
            /// # Errors
            /// See [`Group::evict`](crate::groups::Group::evict).
            pub async fn evict(&self, peer: crate::id::PeerId) -> Result<(), crate::groups::OperateError> {
                self.port.store().member().operate(crate::groups::Operation::Evict(peer)).await
            }
        }

        /// On a field of a replicated struct, these act on the whole struct.
        impl<$($generics)*, const IS_WRITER: bool> $name<$($args,)* IS_WRITER> {
            /// Writes a backup with all acknowledged writes, and returns its version.
            ///
            /// # Errors
            /// See [`Group::backup`](crate::groups::Group::backup).
            pub async fn backup(
                &self,
                writer: impl tokio::io::AsyncWrite + Unpin,
            ) -> Result<crate::collections::Version, crate::groups::BackupError> {
                let backup = crate::groups::commands::backup::write(self.port.store().member(), writer, crate::groups::Consistency::Strong);
                backup.await.map(crate::collections::Version)
            }

            /// Writes a backup of this node's copy, even without a quorum, and returns its version.
            ///
            /// # Errors
            /// See [`Group::backup_local`](crate::groups::Group::backup_local).
            pub async fn backup_local(
                &self,
                writer: impl tokio::io::AsyncWrite + Unpin,
            ) -> Result<crate::collections::Version, crate::groups::BackupError> {
                let backup = crate::groups::commands::backup::write(self.port.store().member(), writer, crate::groups::Consistency::Weak);
                backup.await.map(crate::collections::Version)
            }

            /// Leaves the collection for good, which ends all its handles on this node and deletes
            /// this node's copy from the disk, even if that is the last one.
            ///
            /// # Errors
            /// See [`Group::leave`](crate::groups::Group::leave).
            pub async fn leave(&self) -> Result<(), crate::groups::OperateError> {
                self.port.store().member().operate(crate::groups::Operation::Leave).await
            }

            /// Returns the error with which the collection has ended on this node, if it has. Reads
            /// then show an empty or outdated state.
            #[must_use]
            pub fn failure(&self) -> Option<crate::groups::GroupFailure> {
                self.port.store().member().failure()
            }

            /// Returns the time since this node's copy was last known to be current; see
            /// [`Group::staleness`](crate::groups::Group::staleness). A reader that tails a member learns
            /// that with each change, and every 2 s without one.
            #[must_use]
            pub fn staleness(&self) -> std::time::Duration {
                crate::groups::member::staleness::staleness(self.port.store().member())
            }

            /// Returns the version in which the collection works, and the writers that hold its switch
            /// back. It is `None` until this node has joined.
            #[must_use]
            pub fn upgrade_status(&self) -> Option<crate::groups::UpgradeStatus> {
                self.port.store().member().formats().status()
            }

            /// Returns the reason why this node cannot keep the collection on disk, if there is one.
            #[must_use]
            pub fn storage_error(&self) -> Option<crate::groups::StorageError> {
                self.port.store().member().storage_error()
            }
        }
    };
}

pub(crate) use operations;
