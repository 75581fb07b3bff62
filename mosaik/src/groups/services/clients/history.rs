//! Tells a client when its group goes on with another history.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use super::{ClientHandle, connection::MemberContact, route};
use crate::groups::GroupFailure;

/// The pause between two requests to the group.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One continuous history of a group, from [`Client::history`](crate::groups::Client::history).
///
/// It ends when the group is restored from a backup, recovered, reformed or founded anew. The group may then
/// lack commands that it has acknowledged. A change of the leader or of the members does not end it.
#[derive(derive_more::Debug)]
#[debug("GroupHistory({:?})", member.status.incarnation)]
pub struct GroupHistory {
    client: Arc<ClientHandle>,
    member: MemberContact,
}

impl GroupHistory {
    /// Waits for a member that serves.
    #[expect(clippy::result_large_err, reason = "it is returned once, when the node ends")]
    pub(crate) async fn of(client: Arc<ClientHandle>) -> Result<Self, GroupFailure> {
        let connection = &client.connection;
        let found = connection.core.tasks().until_cancelled(async {
            loop {
                match route::find(connection).await {
                    Ok(member) => return member,
                    Err(_) => sleep(POLL_INTERVAL).await,
                }
            }
        });

        let member = found.await.ok_or_else(|| connection.core.end_reason())?;
        Ok(Self { client, member })
    }

    /// Resolves when the group serves with another history, or when this node stops. Meanwhile it sends one
    /// small request a second.
    pub async fn ended(mut self) {
        let incarnation = self.member.status.incarnation;
        while self.member.status.incarnation == incarnation {
            let connection = &self.client.connection;
            let greeted = connection.core.tasks().until_cancelled(async {
                sleep(POLL_INTERVAL).await;
                connection.greet(self.member.peer).await
            });

            self.member = match greeted.await {
                Some(Ok(member)) => member,
                _ => match Self::of(self.client.clone()).await {
                    Ok(found) => found.member,
                    Err(_) => return,
                },
            };
        }
    }
}
