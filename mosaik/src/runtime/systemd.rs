//! Notifies systemd of a program's readiness, by the protocol of `sd_notify(3)`.

use std::{
    env,
    ffi::OsStr,
    io,
    os::unix::net::{SocketAddr, UnixDatagram},
};

use futures::future::select_all;

use crate::{Network, network::Readiness};

/// The most characters of a status; the rest is cut.
const STATUS_CHARS: usize = 500;

/// The socket on which the service manager listens.
pub(super) struct Notifier(UnixDatagram);

impl Notifier {
    /// Returns `None` unless the program runs as a service of `Type=notify`.
    pub(super) fn from_env() -> Option<Self> {
        let address = env::var_os("NOTIFY_SOCKET").filter(|address| !address.is_empty())?;
        match Self::connect(&address) {
            Ok(notifier) => Some(notifier),
            Err(error) => {
                tracing::warn!(%error, "systemd cannot be notified at {}; \
                    check NOTIFY_SOCKET", address.display());
                None
            }
        }
    }

    fn connect(address: &OsStr) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.connect_addr(&parse(address)?)?;
        socket.set_nonblocking(true)?;
        Ok(Self(socket))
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
            loop {
                // A node that was superseded stops alone, and the others go on.
                let running = all.iter().filter(|(_, shutdown)| !shutdown.is_announced());
                let running: Vec<_> = running.map(|(readiness, _)| readiness).collect();
                if let Err(error) = self.0.send(message(&running).as_bytes()) {
                    tracing::warn!(%error, "systemd cannot be notified; \
                        check NOTIFY_SOCKET, and the unit's `Type=notify`");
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
