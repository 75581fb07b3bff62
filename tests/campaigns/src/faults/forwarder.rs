//! The forwarder, which carries every packet between members, and drops, delays or repeats it.

mod tcp;

use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    net::{TcpListener, UdpSocket},
    runtime::{Builder, Runtime},
    sync::watch,
    time::sleep,
};

use self::tcp::TcpForwarder;
use super::namespaces::{private_address, public_address};
use crate::Carrier;

/// The longest extra delay of a packet that later ones are to overtake.
const REORDER_MAX_MS: u64 = 30;

/// The faults of single packets, on all links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketNoise {
    pub delay_ms: u64,
    pub loss_percent: u32,
    pub duplication_percent: u32,
    pub reordering_percent: u32,
}

impl PacketNoise {
    /// Draws the delay of each copy of a packet that is delivered: none, one or two.
    fn delays(self, rng: &mut StdRng) -> impl Iterator<Item = Duration> {
        let copies = match rng.random_ratio(self.loss_percent, 100) {
            true => 0,
            false => 1 + u8::from(rng.random_ratio(self.duplication_percent, 100)),
        };
        (0..copies).map(move |_| {
            let is_overtaken = rng.random_ratio(self.reordering_percent, 100);
            let extra_ms = if is_overtaken { rng.random_range(1..=REORDER_MAX_MS) } else { 0 };
            Duration::from_millis(self.delay_ms + extra_ms)
        })
    }
}

#[derive(Debug, Default)]
pub struct ForwardingRules {
    /// The pairs of sender and recipient between which nothing passes.
    pub cuts: BTreeSet<(usize, usize)>,
    pub noise: PacketNoise,
}

/// Forwards on a thread of its own until it is dropped.
#[derive(Debug)]
pub struct Forwarder {
    rules: watch::Sender<ForwardingRules>,
    tcp_bytes: Arc<AtomicU64>,
    _runtime: Runtime,
}

impl Forwarder {
    pub fn start(nodes: usize, seed: u64, carrier: Carrier) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let bind = |node| runtime.block_on(UdpSocket::bind(public_address(node)));
        let sockets = (0..nodes).map(bind).collect::<io::Result<Arc<[_]>>>()?;
        let (rules, mut rng) = (watch::Sender::default(), StdRng::seed_from_u64(seed));
        for to in 0..nodes {
            let links = (0..nodes).map(|_| StdRng::seed_from_u64(rng.random())).collect();
            runtime.spawn(forward(to, sockets.clone(), links, rules.subscribe()));
        }

        let tcp_bytes = Arc::<AtomicU64>::default();
        if carrier == Carrier::Tcp {
            for to in 0..nodes {
                let listener = runtime.block_on(TcpListener::bind(public_address(to)))?;
                let tcp = TcpForwarder { rules: rules.subscribe(), bytes: tcp_bytes.clone() };
                runtime.spawn(tcp.accept(listener, to, nodes, rng.random()));
            }
        }
        Ok(Self { rules, tcp_bytes, _runtime: runtime })
    }

    /// Returns the bytes that TCP connections have carried after their handshakes.
    pub fn tcp_bytes(&self) -> u64 {
        self.tcp_bytes.load(Relaxed)
    }

    pub fn change(&self, change: impl FnOnce(&mut ForwardingRules)) {
        self.rules.send_modify(change);
    }
}

/// Passes on the packets for one member, each from its sender's public address. `links` has a
/// random number generator for each sender. A packet that cannot be sent is lost.
async fn forward(
    to: usize,
    sockets: Arc<[UdpSocket]>,
    mut links: Vec<StdRng>,
    rules: watch::Receiver<ForwardingRules>,
) {
    let (mut buffer, recipient) = (vec![0; 1 << 16], private_address(to));
    while let Ok((length, source)) = sockets[to].recv_from(&mut buffer).await {
        let from = (0..sockets.len()).find(|node| private_address(*node) == source);
        let Some(from) = from.filter(|from| !rules.borrow().cuts.contains(&(*from, to))) else {
            continue;
        };
        let noise = rules.borrow().noise;
        for delay in noise.delays(&mut links[from]) {
            if delay.is_zero() {
                let _ = sockets[from].send_to(&buffer[..length], recipient).await;
                continue;
            }
            let (sockets, packet) = (sockets.clone(), buffer[..length].to_vec());
            tokio::spawn(async move {
                sleep(delay).await;
                let _ = sockets[from].send_to(&packet, recipient).await;
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noise_loses_repeats_delays_and_reorders_by_seed() {
        let noise = PacketNoise {
            delay_ms: 5,
            loss_percent: 10,
            duplication_percent: 10,
            reordering_percent: 10,
        };
        let draw = |seed| -> Vec<Vec<u128>> {
            let mut rng = StdRng::seed_from_u64(seed);
            (0..200).map(|_| noise.delays(&mut rng).map(|it| it.as_millis()).collect()).collect()
        };
        let packets = draw(1);
        assert!([vec![], vec![5], vec![5, 5]].iter().all(|copies| packets.contains(copies)));
        assert!(packets.iter().flatten().any(|delay| *delay > 5));
        assert!(packets == draw(1) && packets != draw(2));
    }
}
