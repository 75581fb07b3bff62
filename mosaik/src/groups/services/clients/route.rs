//! Finds the member to which a client sends its calls.

use tokio::time::sleep;

use super::{
    connection::{ClientConnection, ClientError, MemberContact},
    protocol::{ClientRequest, ClientResponse},
};

/// Finds the leader, or else a follower that reaches it.
pub(super) async fn find(connection: &ClientConnection) -> Result<MemberContact, ClientError> {
    let mut follower = None;
    let leads = |contact: &MemberContact| follower.insert(contact.clone()).leads();
    let found = connection.search(Vec::new(), leads).await;
    let (Err(ClientError::Offline), Some(follower)) = (&found, follower) else {
        return found;
    };

    // Without this, calls would be in doubt although the leader is dead.
    let probe = ClientRequest::Probe { term: follower.status.term };
    match connection.request(follower.peer, &probe, connection.core.limit()).await {
        Ok(ClientResponse::Reached) => Ok(follower),
        _ => found,
    }
}

/// Waits for a later leader than that of `current`, or for a way around a link to it that is silent.
pub(super) async fn wait_for_better(
    connection: &ClientConnection,
    current: &MemberContact,
) -> MemberContact {
    tokio::select! {
        biased;
        successor = wait_for_successor(connection, current) => successor,
        detour = wait_for_detour(connection, current) => detour,
    }
}

async fn wait_for_successor(
    connection: &ClientConnection,
    current: &MemberContact,
) -> MemberContact {
    let succeeds = |contact: &MemberContact| {
        let is_later = contact.status.term > current.status.term
            || contact.status.incarnation != current.status.incarnation;
        contact.leads() && is_later
    };

    loop {
        if let Ok(successor) = connection.search(vec![current.peer], succeeds).await {
            return successor;
        }
        sleep(connection.core.config().consensus().heartbeat_interval).await;
    }
}

async fn wait_for_detour(connection: &ClientConnection, current: &MemberContact) -> MemberContact {
    let interval = connection.core.config().consensus().heartbeat_interval;

    // A member that responds to a greeting only waits for a slow commit.
    loop {
        tokio::select! {
            biased;
            Ok(_) = connection.greet(current.peer) => {}
            other = search_other(connection, current) => return other,
        }
        sleep(interval).await;
    }
}

/// Searches once per heartbeat interval, until the way leads through another member than `current`.
async fn search_other(connection: &ClientConnection, current: &MemberContact) -> MemberContact {
    loop {
        sleep(connection.core.config().consensus().heartbeat_interval).await;
        if let Ok(other) = find(connection).await
            && other.peer != current.peer
        {
            return other;
        }
    }
}
