//! Side lanes over TCP: the choice of the carrier, and who gets in.

use futures::future::join;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::{
    Carrier::{Quic, Tcp},
    *,
};
use crate::transport::{
    hello::{ConnectionTag, LaneSignal},
    tcp::LaneSocket,
};

const PATIENCE: Duration = Duration::from_secs(20);

fn address(transport: &Transport) -> SocketAddr {
    transport.iroh_endpoint().unwrap().bound_sockets()[0]
}

fn endpoint(transport: &Transport) -> &TcpEndpoint {
    transport.0.tcp.as_ref().unwrap()
}

/// Lets a node accept lanes on another port, and returns its address.
fn listen_elsewhere(transport: &Transport, secret_key: &SecretKey) -> SocketAddr {
    let any_port = [SocketAddr::from(([127, 0, 0, 1], 0))];
    let (counts, tasks) = (transport.0.counts.clone(), transport.0.tasks.clone());
    let idle_timeout = transport.0.config.idle_timeout;
    let endpoint = TcpEndpoint::bind(&any_port, secret_key, idle_timeout, counts, tasks).unwrap();

    let address = endpoint.address();
    tokio::spawn(accept::accept_tcp_lanes(transport.clone(), Arc::new(endpoint)));
    address
}

#[tokio::test]
async fn lanes_use_quic_unless_both_nodes_have_the_setting() {
    for carriers in [[Tcp, Quic], [Quic, Tcp]] {
        let (a, b, there, back) = pair_over(carriers).await;
        bulk(&there, &back, 3).await;
        assert!(!there.uses_tcp() && !back.uses_tcp());
        assert_eq!([&a, &b].map(|node| node.0.tcp.is_some()), carriers.map(|it| it == Tcp));
        tokio::join!(a.close(), b.close());
    }
}

#[tokio::test]
async fn closed_or_silent_port_falls_back_to_quic() {
    for is_silent in [false, true] {
        let (a, b, there, back) = pair_over([Tcp; 2]).await;
        endpoint(&b).close();
        let _silent = match is_silent {
            true => Some(TcpListener::bind(address(&b)).await.unwrap()),
            false => None,
        };

        bulk(&there, &back, 300).await;
        assert!(there.has_lane(SideLaneKind::Bulk) && !there.uses_tcp());
        assert_eq!(a.0.counts.tcp_fallbacks(), 1);

        let cause = there.tcp_fallback().unwrap();
        assert!(cause.contains(if is_silent { "no response" } else { "refused" }), "{cause}");
        assert_eq!(back.tcp_fallback(), None);
        tokio::join!(a.close(), b.close());
    }
}

/// Passes one connection from `listener` to `target`, until `block` ends. The sockets stay open.
async fn forward_until<T>(
    listener: &TcpListener,
    target: SocketAddr,
    block: impl Future<Output = T>,
) -> (T, [TcpStream; 2]) {
    let mut block = std::pin::pin!(block);
    let (mut near, _) = tokio::select! {
        accepted = listener.accept() => accepted.unwrap(),
        _ = &mut block => panic!("the lane was not dialled over TCP"),
    };

    let mut far = TcpStream::connect(target).await.unwrap();
    tokio::select! {
        _ = tokio::io::copy_bidirectional(&mut near, &mut far) => panic!("the lane has closed"),
        output = block => (output, [near, far]),
    }
}

/// Connects two nodes, and frees the TCP port of the second for a firewall.
async fn pair_behind_firewall() -> (Transport, Transport, Link, Link) {
    // The idle timeout would close a lane too, so it is longer than the test.
    let [a, b] = [1, 2].map(|seed| {
        let mut parts = parts(seed, 1, "test");
        parts.config.idle_timeout = 100 * PATIENCE;
        node_over(Tcp, parts)
    });
    let (a, b) = tokio::join!(a, b);
    endpoint(&b).close();

    let to = b.addr().borrow().clone();
    let there = a.connect(to).await.unwrap();
    let back = link_of(&b, a.id()).await;
    (a, b, there, back)
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let holds = async {
        while !condition() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, holds).await.expect(what);
}

/// One stream on the bulk lane.
struct BulkStream {
    send: SendStream,
    recv: RecvStream,
    _slot: BulkSlot,
}

impl BulkStream {
    async fn open(from: &Link, to: &Link) -> Self {
        let mut slot = to.reserve_bulk();
        let send = from.open_bulk(slot.id()).await.unwrap();
        let recv = timeout(PATIENCE, slot.stream()).await.expect("the stream arrives").unwrap();
        Self { send, recv, _slot: slot }
    }

    /// Sends a series of numbers, and checks that it arrives.
    async fn transfer(&mut self, count: u32) {
        let sent = Bytes::from_iter((0..count).flat_map(u32::to_be_bytes));
        let sending = async { self.send.write_all_chunks(&mut [sent.clone()]).await.unwrap() };
        let receiving = async {
            let mut arrived = Vec::new();
            while arrived.len() < sent.len() {
                arrived.extend_from_slice(&self.recv.read_chunk().await.unwrap().unwrap());
            }
            assert!(arrived == sent);
        };
        timeout(PATIENCE, join(sending, receiving)).await.expect("the numbers arrive");
    }
}

#[tokio::test]
async fn streams_of_a_lane_that_falls_silent_go_on_over_quic() {
    for dialler_sends in [true, false] {
        let (a, b, there, back) = pair_behind_firewall().await;
        let (from, to) = if dialler_sends { (&there, &back) } else { (&back, &there) };

        let firewall = TcpListener::bind(address(&b)).await.unwrap();
        let behind = listen_elsewhere(&b, &parts(2, 1, "test").secret_key);
        let (mut open, _sockets) =
            forward_until(&firewall, behind, BulkStream::open(from, to)).await;
        assert!(there.uses_tcp() && back.uses_tcp());

        // More than the replay buffer holds.
        let (_opened_in_silence, ()) =
            join(BulkStream::open(from, to), open.transfer(3_000_000)).await;
        assert!(!there.uses_tcp() && !back.uses_tcp());
        tokio::join!(a.close(), b.close());
    }
}

#[tokio::test]
async fn lane_that_only_one_end_sees_reset_goes_on_over_quic() {
    for reset_end in 0..2 {
        let (a, b, there, back) = pair_behind_firewall().await;
        let firewall = TcpListener::bind(address(&b)).await.unwrap();
        let behind = listen_elsewhere(&b, &parts(2, 1, "test").secret_key);
        let (mut open, sockets) =
            forward_until(&firewall, behind, BulkStream::open(&back, &there)).await;

        let mut sockets = Vec::from(sockets);
        drop(sockets.remove(reset_end));
        until("both ends give up TCP", || !there.uses_tcp() && !back.uses_tcp()).await;

        open.transfer(1000).await;
        tokio::join!(a.close(), b.close());
    }
}

#[tokio::test]
async fn lanes_move_to_quic_together_and_return_to_tcp() {
    let (a, b, there, back) = pair_over([Tcp; 2]).await;
    let mut streams =
        [BulkStream::open(&there, &back).await, BulkStream::open(&back, &there).await];
    let [forth, hither] = &mut streams;

    // The log lane carries nothing, so it moves only because the bulk lane does.
    there.lane(SideLaneKind::Log).await.unwrap();
    there.tcp_lanes().next().unwrap().socket().silence();
    let transfers = async {
        let lanes = || there.tcp_lanes().chain(back.tcp_lanes());
        for on_tcp in [0, 4] {
            while lanes().filter(|lane| lane.socket().uses_tcp()).count() != on_tcp {
                join(forth.transfer(10_000), hither.transfer(10_000)).await;
            }
            assert_eq!(there.tcp_fallback().is_some(), on_tcp == 0);
        }
        join(forth.transfer(10_000), hither.transfer(10_000)).await;
    };
    timeout(PATIENCE, transfers).await.expect("the lane moves to QUIC and back");
    tokio::join!(a.close(), b.close());
}

#[tokio::test]
async fn lane_that_closes_without_a_socket_closes_at_both_ends_and_fails_its_slots() {
    let (a, b, there, back) = pair_over([Tcp; 2]).await;
    bulk(&there, &back, 1).await;

    let mut slot = back.reserve_bulk();
    there.silence_tcp_lanes();
    let _lost = there.open_bulk(slot.id()).await.unwrap();
    there.break_lane(SideLaneKind::Bulk);
    assert!(timeout(PATIENCE, slot.stream()).await.expect("the slot stops waiting").is_err());

    bulk(&back, &there, 3).await;
    tokio::join!(a.close(), b.close());
}

#[tokio::test]
async fn streams_of_a_silent_lane_end_for_the_reason_of_the_link() {
    let (a, b, there, back) = pair_over([Tcp; 2]).await;
    let mut open = BulkStream::open(&there, &back).await;

    there.silence_tcp_lanes();
    a.close().await;
    let end = timeout(PATIENCE, open.recv.read_chunk()).await.expect("the stream ends");
    assert_eq!(end, Err(StreamError::Lost(CloseReason::GracefulShutdown)));
    b.close().await;
}

#[tokio::test]
async fn acceptor_sends_nothing_on_a_lane_that_the_dialler_has_given_up() {
    let (a, b, there, back) = pair_over([Tcp; 2]).await;
    let side = SideLaneKind::Bulk;
    let token = back.0.tokens.issue(side, &back.0);
    let given_up = endpoint(&a).connect(address(&b), b.id(), side, token).await.unwrap();
    until("the lane opens at the acceptor", || back.uses_tcp()).await;

    let give_up = async { given_up.socket().end() };
    timeout(PATIENCE, join(bulk(&back, &there, 3), give_up)).await.expect("a new lane opens");
    tokio::join!(a.close(), b.close());
}

#[tokio::test]
async fn lane_that_both_sides_have_wanted_comes_back_over_tcp() {
    let (a, b, there, back) = pair_over([Tcp; 2]).await;
    for _ in 0..2 {
        tokio::join!(bulk(&there, &back, 1), bulk(&back, &there, 1));
        assert!(there.uses_tcp());

        back.break_lane(SideLaneKind::Bulk);
        until("the lane closes", || !there.has_lane(SideLaneKind::Bulk)).await;
    }
    tokio::join!(a.close(), b.close());
}

#[tokio::test]
async fn lane_needs_the_keys_of_both_nodes_and_the_token() {
    let (a, b, _there, back) = pair_over([Tcp; 2]).await;
    let other = node_over(Tcp, parts(3, 1, "test")).await;
    let side = SideLaneKind::Bulk;
    let token = || back.0.tokens.issue(side, &back.0);
    let is_admitted = async |from: &Transport, to: &Transport, token| {
        let dial = endpoint(from).connect(address(&b), to.id(), side, token);
        timeout(PATIENCE, dial).await.expect("b responds").is_ok()
    };

    assert!(!is_admitted(&a, &b, [7; 16]).await, "a wrong token");
    assert!(!is_admitted(&other, &b, token()).await, "the token of another peer");
    assert!(!is_admitted(&a, &other, token()).await, "another node has the address");

    let token = token();
    assert!(is_admitted(&a, &b, token).await);
    until("the lane closes", || !back.has_lane(side)).await;
    assert!(!is_admitted(&a, &b, token).await, "a used token");
    tokio::join!(a.close(), b.close(), other.close());
}

/// Returns true if `to` goes on with its bulk lane over a socket that shows this token and offset.
async fn resumes(
    carrier: Carrier,
    [from, to]: [&Transport; 2],
    token: ConnectionTag,
    offset: u64,
) -> bool {
    let side = SideLaneKind::Bulk;
    let mut socket = match carrier {
        Tcp => endpoint(from).connect_socket(address(to), to.id(), side, token).await.unwrap(),
        Quic => {
            let to = to.addr().borrow().clone();
            let connection = from.dial_lane(to, LaneKind::Side(side)).await.unwrap();
            let (mut send, recv) = connection.open_bi().await.unwrap();
            send.write_all_chunks(&mut [Bytes::copy_from_slice(&token)]).await.unwrap();
            LaneSocket::quic(connection, send, recv)
        }
    };

    let exchange = async {
        socket.io.write_u64(offset).await?;
        socket.io.flush().await?;
        socket.io.read_u64().await
    };
    timeout(PATIENCE, exchange).await.expect("the node responds").is_ok()
}

#[tokio::test]
async fn resumption_needs_the_peer_the_token_and_a_written_offset() {
    for carrier in [Tcp, Quic] {
        let (a, b, _there, back) = pair_over([Tcp; 2]).await;
        let other = node_over(Tcp, parts(3, 1, "test")).await;
        let to = b.addr().borrow().clone();
        let _admitted = other.connect(to).await.unwrap();

        // Its link does not know this lane, so nothing is reported, and offset 0 stays valid.
        let token = back.0.tokens.issue(SideLaneKind::Bulk, &back.0);
        let _lane =
            endpoint(&a).connect(address(&b), b.id(), SideLaneKind::Bulk, token).await.unwrap();
        until("the lane opens", || back.uses_tcp()).await;

        assert!(!resumes(carrier, [&other, &b], token, 0).await, "another peer");
        assert!(!resumes(carrier, [&a, &b], [7; 16], 0).await, "a wrong token");
        assert!(!resumes(carrier, [&a, &b], token, 1 << 20).await, "a wrong offset");
        assert!(resumes(carrier, [&a, &b], token, 0).await);
        tokio::join!(a.close(), b.close(), other.close());
    }
}

#[tokio::test]
async fn dial_that_arrives_after_its_timeout_leaves_the_next_lane_alone() {
    let (a, b, there, back) = pair_over([Tcp; 2]).await;
    let side = SideLaneKind::Bulk;
    let token = back.0.tokens.issue(side, &back.0);
    there.signal(LaneSignal::TcpClosed { token }).await.unwrap();
    let mut open = BulkStream::open(&there, &back).await;
    assert_ne!(there.tcp_lanes().next().unwrap().token(), token);

    assert!(endpoint(&a).connect(address(&b), b.id(), side, token).await.is_err());
    open.transfer(10).await;
    tokio::join!(a.close(), b.close());
}

#[tokio::test]
async fn lane_that_opens_after_its_link_has_closed_is_closed() {
    let (a, b, there, back) = pair_over([Tcp; 2]).await;
    let lane = there.lane(SideLaneKind::Bulk).await.unwrap();

    let (c, d, _, closed) = pair_over([Tcp; 2]).await;
    closed.close(CloseReason::Idle);
    timeout(PATIENCE, closed.serve_lane(SideLaneKind::Bulk, &d, lane.clone())).await.unwrap();
    assert!(lane.is_closed() && !back.is_closed());
    tokio::join!(a.close(), b.close(), c.close(), d.close());
}

#[tokio::test]
async fn departure_leaves_time_for_a_fallback_only_if_both_nodes_have_the_setting() {
    for (carrier, may_fall_back) in [(Tcp, true), (Quic, false)] {
        let (a, b, there, _back) = pair_over([Tcp, carrier]).await;
        let window = a.departure_window(Duration::ZERO);
        let round_trips = there.rtt().unwrap_or_default() * DEPARTURE_ROUND_TRIPS;
        assert_eq!(window.saturating_sub(round_trips) > fallback::FALLBACK_TIME / 2, may_fall_back);
        tokio::join!(a.close(), b.close());
    }
}

#[tokio::test]
async fn silent_connections_are_limited_in_number_and_time() {
    let is_closed = async |socket: &mut TcpStream| {
        matches!(timeout(PATIENCE, socket.read(&mut [0])).await, Ok(Ok(0) | Err(_)))
    };

    let mut few = parts(1, 1, "test");
    few.config = Config::default().with_max_handshakes(1).with_hello_timeout(Duration::MAX);
    let crowded = node_over(Tcp, few).await;
    let mut first = TcpStream::connect(address(&crowded)).await.unwrap();
    let mut second = TcpStream::connect(address(&crowded)).await.unwrap();
    assert!(tokio::select! {
        is_closed = is_closed(&mut first) => is_closed,
        is_closed = is_closed(&mut second) => is_closed,
    });

    let mut brief = parts(2, 1, "test");
    brief.config.hello_timeout = Duration::from_millis(50);
    let impatient = node_over(Tcp, brief).await;
    assert!(is_closed(&mut TcpStream::connect(address(&impatient)).await.unwrap()).await);
    tokio::join!(crowded.close(), impatient.close());
}

#[tokio::test]
async fn peer_far_beyond_its_streams_loses_the_lane() {
    let (a, b, there, back) = pair_over([Tcp; 2]).await;
    let lane = there.lane(SideLaneKind::Bulk).await.unwrap();

    let mut unfinished = Vec::new();
    let flood = async {
        loop {
            let mut send = lane.open_uni().await?;
            send.write_all_chunks(&mut [Bytes::from_static(&[1])]).await?;
            unfinished.push(send);
            tokio::task::yield_now().await;
        }
    };
    let Err::<std::convert::Infallible, OpenError>(_) = timeout(PATIENCE, flood).await.unwrap();
    assert!(unfinished.len() > 1000);

    bulk(&there, &back, 3).await;
    tokio::join!(a.close(), b.close());
}

#[tokio::test]
async fn taken_tcp_port_fails_the_start() {
    let (taken, udp) = loop {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(udp) = std::net::UdpSocket::bind(taken.local_addr().unwrap()) {
            break (taken, udp);
        }
    };
    drop(udp);

    let (parts, address) = (parts(1, 1, "test"), taken.local_addr().unwrap());
    let options = EndpointOptions { bind: [address].into(), ..options(&parts, Tcp) };
    let error = Transport::bind(parts, options).await.unwrap_err().to_string();
    assert!(error.contains(&format!("{address} for TCP lanes")), "{error}");
}
