//! The hosts of a rollout, with their DNS server and DHT.

use std::{fs, net::IpAddr, process::Command, thread, time::Duration};

use mosaik::SecretKey;
use mosaik_tests::{Process, secs};

use super::plan::{Kept, Plan, Source};
use crate::{
    hosts::{Host, Ip, Lan},
    servers::{Server, ZONE},
};

const NAME: &str = "service.example";
const PORT: u16 = 4700;
const SECRET_FILE: &str = "/run/secret";
const KEY_FILE: &str = "/run/key";
/// The time for which Kubernetes caches a name.
const DNS_CACHE: Duration = secs(30);

pub struct Sites {
    plan: Plan,
    hosts: [Host; 3],
    /// One for all hosts, or one each, so that multicast finds nobody.
    lans: Vec<Lan>,
    addresses: [IpAddr; 3],
    dht: Option<Server>,
    _dns: Server,
}

impl Sites {
    pub fn new(plan: Plan) -> Self {
        let router = Host::new("router");
        let servers = Lan::new(&router, 9, Ip::V4);
        let dns = Server::start("zone", &servers);
        dns.answer_dns();
        let dht = (plan.source == Source::Dht).then(|| Server::start("dht", &servers));
        fs::write(SECRET_FILE, "the secret of the rollouts").unwrap();
        fs::write(KEY_FILE, "07".repeat(32)).unwrap();
        assert!(Command::new("chmod").args(["600", KEY_FILE]).status().unwrap().success());

        let is_one_lan = matches!(plan.source, Source::Multicast | Source::OfflineMulticast);
        let numbers = if is_one_lan { 1..2 } else { 1..4 };
        let lans = Vec::from_iter(numbers.map(|number| Lan::new(&router, number, Ip::V4)));
        let hosts = ["first", "second", "third"].map(Host::new);
        let addresses = std::array::from_fn(|at| lans[at % lans.len()].plug(&hosts[at])[0]);
        publish(addresses);
        Self { plan, hosts, lans, addresses, dht, _dns: dns }
    }

    /// Gives a host a new address, which the DNS shows at once or after its cache has expired.
    pub fn move_host(&mut self, at: usize) {
        Lan::unplug(&self.hosts[at]);
        self.addresses[at] = self.lans[at % self.lans.len()].plug(&self.hosts[at])[0];

        let addresses = self.addresses;
        if self.plan.source != Source::StaleName {
            return publish(addresses);
        }
        thread::spawn(move || {
            thread::sleep(DNS_CACHE);
            publish(addresses);
        });
    }

    /// Starts the service with the flags that the guide gives for the plan's source.
    pub fn start(&self, at: usize) -> Process {
        self.start_with(at, &[])
    }

    pub fn start_with(&self, at: usize, further_flags: &[&str]) -> Process {
        let bind = format!("--bind=0.0.0.0:{PORT}");
        let bootstrap = |node: usize| format!("--bootstrap={}:{PORT}", self.addresses[node]);
        let mut flags = match self.plan.source {
            Source::OneAddress if at == 0 => vec![bind],
            Source::OneAddress => vec![bind, bootstrap(0)],
            Source::OneId if at == 0 => vec![bind, format!("--secret-key-file={KEY_FILE}")],
            Source::OneId => {
                let id = SecretKey::from_bytes(&[7; 32]).public();
                vec![bind, format!("--bootstrap={id}@{}:{PORT}", self.addresses[0])]
            }
            Source::TwoAddresses => vec![bind, bootstrap(0), bootstrap(1)],
            Source::Name | Source::StaleName => vec![bind, format!("--bootstrap={NAME}:{PORT}")],
            Source::Dht => vec![format!("--network-secret-file={SECRET_FILE}")],
            Source::Multicast => Vec::new(),
            Source::OfflineMulticast => vec!["--offline".into()],
        };
        flags.extend(self.dht.iter().map(|dht| format!("--dht-node={}", dht.address())));

        flags.extend(further_flags.iter().map(ToString::to_string));

        let host = &self.hosts[at];
        if self.plan.kept != Kept::Nothing {
            flags.push(format!("--data-dir={}/data", host.temp_dir()));
        }
        if self.plan.kept != Kept::Map {
            flags.push("--storage=memory".into());
        }
        host.start("service", &flags)
    }
}

fn publish(addresses: [IpAddr; 3]) {
    fs::write(ZONE, addresses.map(|address| format!("{NAME}. {address}\n")).concat()).unwrap();
}
