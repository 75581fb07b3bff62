//! The servers that a network may have of its own: a relay, and address servers that answer by HTTP
//! or by DNS.

use std::{
    collections::HashMap,
    convert::Infallible,
    fs,
    net::{Ipv6Addr, SocketAddr},
    process::{Command, ExitCode},
    sync::{Mutex, PoisonError},
};

use hickory_proto::{
    op::Message,
    rr::{RData, Record, RecordType, rdata::TXT},
};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, Response, StatusCode, body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use iroh::test_utils::DnsPkarrServer;
use iroh_relay::server::{self, RelayConfig, ServerConfig};
use mosaik::Bytes;
use mosaik_tests::{Process, secs};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream, UdpSocket},
};

use crate::hosts::{Host, Lan};

/// The port of either, on all addresses of its host.
const PORT: u16 = 3340;

/// A server on a host of its own, as a case sees it.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    process: Process,
}

impl Server {
    /// Connects a host to the LAN and starts the server on it: `relay`, `addresses`, `names`, `zone` or `dht`.
    pub fn start(role: &'static str, lan: &Lan) -> Self {
        let host = Host::new(role);
        let address = SocketAddr::new(lan.plug(&host)[0], PORT);
        let process = host.start(role, &[""; 0]);
        assert_eq!(process.line_within(secs(10)).as_deref(), Some("serving"));
        Self { address, process }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Makes it the DNS server of all hosts.
    pub fn answer_dns(&self) {
        fs::write("/run/resolv.conf", format!("nameserver {}\n", self.address.ip())).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["--bind", "/run/resolv.conf", "/etc/resolv.conf"]);
        assert!(mount.status().unwrap().success());
    }

    pub fn stop(mut self) {
        self.process.kill();
    }
}

/// The flags of a node that finds nobody by itself, and can be reached through this relay.
pub fn relayed(relay: &Server) -> Vec<String> {
    ["--mdns=false", "--address-services=false", "--relay", &relay.url("")]
        .map(str::to_owned)
        .to_vec()
}

/// Relays packets until it is killed.
#[tokio::main]
pub async fn relay() -> ExitCode {
    let mut config = ServerConfig::default();
    config.relay = Some(RelayConfig::new(everywhere()));
    let _server = server::Server::spawn(config).await.unwrap();
    println!("serving");
    std::future::pending().await
}

/// The domain for which the address server answers.
pub const DOMAIN: &str = "nodes.example";

/// The records that nodes have published, by path.
type Records = Mutex<HashMap<String, Bytes>>;

/// Stores node records using the pkarr relay protocol; readers verify the signatures. Unlike iroh's
/// test server, it also serves reads over HTTP.
#[tokio::main]
pub async fn addresses() -> ExitCode {
    let records: &Records = Box::leak(Box::default());
    let listener = TcpListener::bind(everywhere()).await.unwrap();
    println!("serving");
    loop {
        let (client, _) = listener.accept().await.unwrap();
        let serve = service_fn(move |request| answer(records, request));
        let http = hyper::server::conn::http1::Builder::new();
        // A client that breaks off harms nobody.
        tokio::spawn(http.serve_connection(TokioIo::new(client), serve));
    }
}

async fn answer(
    records: &Records,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    const LARGEST: usize = 2048;
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let body = Limited::new(request.into_body(), LARGEST).collect().await;
    let mut records = records.lock().unwrap_or_else(PoisonError::into_inner);
    let (status, body) = match (method, body) {
        (Method::PUT, Ok(record)) => {
            records.insert(path, record.to_bytes());
            (StatusCode::NO_CONTENT, Bytes::new())
        }
        (Method::GET, _) => match records.get(&path) {
            Some(record) => (StatusCode::OK, record.clone()),
            None => (StatusCode::NOT_FOUND, Bytes::new()),
        },
        _ => (StatusCode::BAD_REQUEST, Bytes::new()),
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    Ok(response)
}

/// Runs iroh's pkarr and DNS servers. They listen on loopback only, so requests are forwarded to them.
#[tokio::main]
pub async fn names() -> ExitCode {
    let servers = DnsPkarrServer::run_with_origin(DOMAIN.to_owned()).await.unwrap();
    let pkarr = servers.pkarr_url().socket_addrs(|| None).unwrap()[0];
    let dns = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 53)).await.unwrap();
    let listener = TcpListener::bind(everywhere()).await.unwrap();
    println!("serving");
    let forward_pkarr = async {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut server = TcpStream::connect(pkarr).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
        }
    };
    tokio::select! {
        code = forward_pkarr => code,
        never = forward_dns(dns, &servers) => never,
    }
}

/// Forwards queries through a resolver, because the DNS server does not expose its port.
async fn forward_dns(socket: UdpSocket, servers: &DnsPkarrServer) -> ! {
    let mut buffer = [0; 2000];
    loop {
        let (length, client) = socket.recv_from(&mut buffer).await.unwrap();
        let mut response = Message::from_vec(&buffer[..length]).unwrap().into_response();
        for query in response.queries.iter().filter(|it| it.query_type() == RecordType::TXT) {
            // A new resolver has nothing in its cache.
            let resolver = servers.dns_resolver();
            let texts = resolver.lookup_txt(query.name().to_ascii(), secs(2)).await;
            for text in texts.into_iter().flatten() {
                let data = RData::TXT(TXT::try_from(text.to_string()).unwrap());
                response.answers.push(Record::from_rdata(query.name().clone(), 1, data));
            }
        }
        socket.send_to(&response.to_vec().unwrap(), client).await.unwrap();
    }
}

/// The file that [`zone`] serves, with a name and an IPv4 address on each line.
pub const ZONE: &str = "/run/zone";

/// A DNS server, like that of a container engine.
pub fn zone() -> ExitCode {
    let socket = std::net::UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 53)).unwrap();
    println!("serving");
    let mut buffer = [0; 2000];
    loop {
        let (length, client) = socket.recv_from(&mut buffer).unwrap();
        let mut response = Message::from_vec(&buffer[..length]).unwrap().into_response();
        let zone = fs::read_to_string(ZONE).unwrap_or_default();
        for query in response.queries.iter().filter(|it| it.query_type() == RecordType::A) {
            for address in zone.lines().filter_map(|it| it.strip_prefix(&query.name().to_ascii())) {
                let data = RData::A(address.trim().parse().unwrap());
                response.answers.push(Record::from_rdata(query.name().clone(), 1, data));
            }
        }
        socket.send_to(&response.to_vec().unwrap(), client).unwrap();
    }
}

/// A DHT of one node.
pub fn dht() -> ExitCode {
    let _node = mainline::Dht::builder().server_mode().no_bootstrap().port(PORT).build().unwrap();
    println!("serving");
    loop {
        std::thread::park();
    }
}

fn everywhere() -> SocketAddr {
    // IPv4 comes to it as well.
    (Ipv6Addr::UNSPECIFIED, PORT).into()
}
