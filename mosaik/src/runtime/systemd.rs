//! Notifies systemd of a program's readiness, by the protocol of `sd_notify(3)`.

use std::{
    env,
    ffi::OsStr,
    io,
    os::unix::net::{SocketAddr, UnixDatagram},
    time::Duration,
};

use futures::future::select_all;

use crate::{Network, network::Readiness};

/// The most characters of a status; the rest is cut.
const STATUS_CHARS: usize = 500;
/// The pause before a message that was not sent is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// Sends to the service manager. The socket is not connected, since systemd binds its own anew when it is reloaded.
pub(super) struct Notifier {
    socket: UnixDatagram,
    address: SocketAddr,
}

impl Notifier {
    /// Returns `None` unless the program runs as a service of `Type=notify`.
    pub(super) fn from_env() -> Option<Self> {
        let address = env::var_os("NOTIFY_SOCKET").filter(|address| !address.is_empty())?;
        match Self::open(&address) {
            Ok(notifier) => Some(notifier),
            Err(error) => {
                tracing::warn!(%error, "systemd cannot be notified at {}; \
                    check NOTIFY_SOCKET", address.display());
                None
            }
        }
    }

    fn open(address: &OsStr) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, address: parse(address)? })
    }

    /// Reports each change of the networks' readiness. Never returns.
    pub(super) fn follow(self, networks: &[Network]) -> impl Future<Output = ()> + use<> {
        let all: Vec<_> = networks
            .iter()
            .map(|network| (network.readiness().clone(), network.shutdown_state().clone()))
            .collect();

        async move {
            let mut changes: Vec<_> =
                all.iter().map(|(readiness, _)| readiness.changes()).collect();
            let mut has_failed = false;
            loop {
                // A node that was superseded stops alone, and the others go on.
                let running = all.iter().filter(|(_, shutdown)| !shutdown.is_announced());
                let running: Vec<_> = running.map(|(readiness, _)| readiness).collect();
                let sent = self.socket.send_to_addr(message(&running).as_bytes(), &self.address);
                if let Err(error) = &sent
                    && !has_failed
                {
                    tracing::warn!(%error, "systemd cannot be notified, and the node keeps trying; \
                        check NOTIFY_SOCKET, and the unit's `Type=notify`");
                }
                has_failed = sent.is_err();
                if has_failed {
                    tokio::time::sleep(RETRY).await;
                    continue;
                }

                // Cannot fail: `all` owns the senders.
                let _ = select_all(changes.iter_mut().map(|receiver| Box::pin(receiver.changed())))
                    .await;
            }
        }
    }
}

fn message(running: &[&Readiness]) -> String {
    let reasons: Vec<_> = running.iter().flat_map(|readiness| readiness.reasons()).collect();
    match (running, reasons.join("; ")) {
        ([], _) => "STOPPING=1\nSTATUS=leaving".to_owned(),
        _ if reasons.is_empty() => "READY=1\nSTATUS=ready".to_owned(),
        (_, text) => format!("STATUS={:.STATUS_CHARS$}", text.replace('\n', " ")),
    }
}

/// Reads a path, or an abstract name with `@` in front.
fn parse(address: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = address.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_is_repeated_until_it_is_sent() {
        crate::testing::simulate(1, async |simulation| {
            let nodes = simulation.nodes(1).await;
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("notify");
            let notifier = Notifier::open(path.as_os_str()).unwrap();
            tokio::spawn(notifier.follow(&nodes));
            tokio::time::sleep(60 * RETRY).await;

            let systemd = UnixDatagram::bind(&path).unwrap();
            systemd.set_nonblocking(true).unwrap();
            tokio::time::sleep(2 * RETRY).await;

            let mut message = [0; 100];
            let length = systemd.recv(&mut message).unwrap();
            assert_eq!(&message[..length], b"READY=1\nSTATUS=ready");
        });
    }
}
