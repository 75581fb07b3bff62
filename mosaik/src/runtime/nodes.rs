//! The nodes of a program, one in each network that it joins.

use std::{future::Future, mem};

use futures::{
    FutureExt,
    future::join_all,
    stream::{FuturesUnordered, StreamExt},
};
use tokio::time::timeout_at;

use super::settings::{Folder, ProgramSettings};
use crate::{Network, network::Error as NetworkError};

/// A node failed to start. The nodes started before it have been shut down.
#[derive(Debug, thiserror::Error)]
#[error("the node of `{network}` could not be started")]
pub(super) struct NodeStartError {
    network: String,
    source: NetworkError,
}

/// Starts a node in each network.
pub(super) async fn start(mut settings: ProgramSettings) -> Result<Vec<Network>, NodeStartError> {
    let mut networks = Vec::with_capacity(settings.networks.len());
    for own in mem::take(&mut settings.networks) {
        let started = match settings.builder(&own).managed().build().await {
            Ok(network) => {
                #[cfg(feature = "prometheus")]
                {
                    // All networks share the port that was chosen for 0.
                    settings.prometheus_addr = network.prometheus_addr();
                }
                networks.push(network);
                own.folder.as_ref().map_or(Ok(()), Folder::keep_owner)
            }
            Err(error) => Err(error),
        };

        if let Err(source) = started {
            leave(&networks).await;
            return Err(NodeStartError { network: own.shown_name(), source });
        }
    }
    Ok(networks)
}

/// Drains all networks at once. It begins when the future is first polled, and ends within the
/// shutdown delay and timeout even if their runtime is blocked.
pub(super) fn drain(networks: &[Network]) -> impl Future<Output = ()> + use<> {
    let drained = networks.iter().map(|network| {
        let drained = network.drain();
        let shutdown = network.shutdown_state().clone();
        async move { timeout_at(shutdown.end() + shutdown.delay(), drained).await }
    });
    join_all(drained).map(drop)
}

/// Leaves all networks at once, and waits until the end of the shutdown timeout at most. It begins
/// when the future is first polled.
pub(super) fn leave(networks: &[Network]) -> impl Future<Output = ()> + use<> {
    let left = networks.iter().map(|network| {
        let name = network.name().to_owned();
        let left = network.leave();
        let shutdown = network.shutdown_state().clone();
        async move {
            if timeout_at(shutdown.start_leaving(), left).await.is_err() {
                tracing::warn!(
                    "the node did not leave \"{name}\" within its --shutdown-timeout; \
                    raise it, or end long calls when `drain_guard().started()` resolves"
                );
            }
        }
    });
    join_all(left).map(drop)
}

/// Waits until no node is left. A node that stops by itself is reported while others go on; the error is
/// that of the last one.
pub(super) fn closed(
    networks: &[Network],
) -> impl Future<Output = Result<(), NetworkError>> + use<> {
    let mut open: FuturesUnordered<_> = networks
        .iter()
        .map(|network| {
            let name = network.name().to_owned();
            let closed = network.closed();
            async move { (name, closed.await) }
        })
        .collect();

    async move {
        while let Some((name, closed)) = open.next().await {
            match closed {
                Err(error) if open.is_empty() => return Err(error),
                Err(error) => {
                    tracing::error!(
                        "the node of \"{name}\" has stopped, the others go on: {error}"
                    );
                }
                Ok(()) => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{ffi::OsString, fs, path::Path};

    use iroh::SecretKey;

    use super::*;
    use crate::{
        discovery,
        network::NetworkBuilder,
        runtime::{flags::MosaikFlags, parameters::NetworkCount, program::Program},
    };

    fn node(name: &str) -> NetworkBuilder {
        Network::builder(name).offline().bind("127.0.0.1:0".parse().unwrap())
    }

    async fn start_in(directory: &Path) -> Result<Vec<Network>, NodeStartError> {
        let flags = MosaikFlags {
            network: vec!["several-a".to_owned(), "several-b".to_owned()],
            bind: vec!["127.0.0.1:0".parse().unwrap()],
            data_dir: Some(directory.to_owned()),
            ..MosaikFlags::default()
        };
        let program = Program::new("app").offline(true);
        let env = |_: &str| None::<OsString>;
        start(ProgramSettings::resolve(&program, flags, NetworkCount::Several, env).unwrap()).await
    }

    #[tokio::test]
    async fn nodes_keep_their_ids_and_leave_together() {
        let directory = tempfile::tempdir().unwrap();
        // The directory was that of a program in one network.
        let only = node("several-a").data_dir(directory.path()).build().await.unwrap();
        let first = only.local().id();
        only.shutdown().await;
        let mut others = Vec::new();
        for _ in 0..2 {
            let networks = start_in(directory.path()).await.unwrap();
            assert_eq!((networks[0].name(), networks[0].local().id()), ("several-a", first));
            others.push(networks[1].local().id());
            leave(&networks).await;
            closed(&networks).await.unwrap();
        }
        assert_eq!(others[0], others[1]);
        assert_ne!(others[0], first);
    }

    #[test]
    fn shutdown_ends_within_its_limit_although_the_runtime_is_blocked() {
        let runtime =
            || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (blocked, watchdog) = (runtime(), runtime());
        let node = node("blocked").with_shutdown_timeout(std::time::Duration::from_millis(100));
        let networks = [blocked.block_on(node.build()).unwrap()];
        let ended = drain(&networks).then(|()| leave(&networks));
        let limit = std::time::Duration::from_secs(30);
        watchdog.block_on(async { tokio::time::timeout(limit, ended).await }).unwrap();
    }

    #[tokio::test]
    async fn leaving_has_time_although_the_limit_has_passed_since_the_drain() {
        let limit = std::time::Duration::from_secs(60);
        let networks = [node("late").with_shutdown_timeout(limit).build().await.unwrap()];
        drain(&networks).await;
        tokio::time::pause();
        tokio::time::advance(2 * limit).await;
        tokio::time::resume();
        leave(&networks).await;
        assert!(networks[0].closed().now_or_never().is_some());
    }

    #[tokio::test]
    async fn if_one_cannot_start_the_others_leave() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("networks"), "no directory").unwrap();
        let error = start_in(directory.path()).await.unwrap_err();
        assert_eq!(error.to_string(), "the node of `several-b` could not be started");
        // The node of the other one has freed it.
        let free = node("several-a").data_dir(directory.path()).build().await.unwrap();
        free.shutdown().await;
    }

    #[tokio::test]
    async fn superseded_node_ends_without_the_others() {
        let meeting = node("several-a").build().await.unwrap();
        let twin = || {
            let meet = discovery::Config::builder().with_bootstrap(meeting.local().addr());
            node("several-a").with_secret_key(SecretKey::from_bytes(&[7; 32])).with_discovery(meet)
        };
        let networks = [twin().build().await.unwrap(), node("several-b").build().await.unwrap()];
        let mut closed = Box::pin(closed(&networks));
        let other = twin().build().await.unwrap();
        let ended = networks[0].closed().await;
        std::assert_matches!(ended, Err(NetworkError::Superseded));
        assert!((&mut closed).now_or_never().is_none(), "the other network goes on");
        leave(&networks[1..]).await;
        closed.await.unwrap();
        leave(&[meeting, other]).await;
    }
}
