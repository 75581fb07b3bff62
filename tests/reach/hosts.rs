//! Hosts, and the LANs that join them.

use std::{
    cell::Cell,
    ffi::OsStr,
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::Path,
    process::{Command, Output},
};

use mosaik_tests::Process;

use crate::{ROLE, machine::Missing};

/// The versions of IP that a LAN has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ip {
    V4,
    V6,
    Both,
}

impl Ip {
    /// For each version whether it is IPv4.
    fn families(self) -> &'static [bool] {
        match self {
            Self::V4 => &[true],
            Self::V6 => &[false],
            Self::Both => &[true, false],
        }
    }
}

/// A host: a network namespace.
#[derive(Clone, Debug)]
pub struct Host(&'static str);

impl Host {
    /// A host without a network. Like a router it forwards what is not for itself.
    pub fn new(name: &'static str) -> Self {
        let host = Self(name);
        run(Command::new("ip").args(["netns", "add", name]));
        host.ip("link set dev lo up");
        // Addresses can be used at once.
        host.set("ipv6/conf/default/accept_dad", 0);
        host.set("ipv6/conf/all/forwarding", 1);
        host.set("ipv4/ip_forward", 1);
        fs::create_dir_all(host.temp_dir()).unwrap();
        host
    }

    /// A host that has no IPv6, not even loopback.
    pub fn without_ipv6(self) -> Self {
        self.set("ipv6/conf/all/disable_ipv6", 1);
        self.set("ipv6/conf/default/disable_ipv6", 1);
        self
    }

    /// Runs `ip` on this host.
    pub fn ip(&self, arguments: &str) {
        run(Command::new("ip").args(["-n", self.0]).args(arguments.split(' ')));
    }

    /// Writes a setting of the kernel's, such as `ipv4/ip_forward`.
    pub fn set(&self, name: &str, value: u8) {
        run(self.command("sh").args(["-c", &format!("echo {value} > /proc/sys/net/{name}")]));
    }

    /// Everything that leaves this host by `eth0` gets its address, as behind the router of a home.
    pub fn masquerade(&self) -> Result<(), Missing> {
        let rules = "add table ip home
            add chain ip home out { type nat hook postrouting priority 100; }
            add rule ip home out oifname eth0 masquerade";
        self.nft(rules)
    }

    /// Forwards a UDP port of `eth0` to a host behind this router.
    pub fn forward(&self, port: u16, to: &str) -> Result<(), Missing> {
        self.nft(&format!(
            "add table ip home
            add chain ip home in {{ type nat hook prerouting priority -100; }}
            add rule ip home in iifname eth0 udp dport {port} dnat to {to}"
        ))
    }

    /// Drops all that arrives by TCP.
    pub fn block_tcp(&self) -> Result<(), Missing> {
        self.nft(
            "add table inet firewall
            add chain inet firewall in { type filter hook input priority 0; }
            add rule inet firewall in meta l4proto tcp drop",
        )
    }

    fn nft(&self, rules: &str) -> Result<(), Missing> {
        let tried = self.command("nft").arg(rules).output();
        let why = match tried {
            Ok(output) if output.status.success() => return Ok(()),
            Ok(output) => format!("no NAT or firewall here: {}", text(&output)),
            Err(error) => format!("no NAT or firewall here: `nft` cannot be run: {error}"),
        };
        Err(Missing(why))
    }

    /// Starts a process of this program on the host.
    pub fn start(&self, role: &str, arguments: &[impl AsRef<OsStr>]) -> Process {
        let mut command = self.command(std::env::current_exe().unwrap());
        // Keep the developer's environment settings out of this host.
        let foreign = std::env::vars_os().map(|(name, _)| name).filter(|name| {
            let name = name.to_string_lossy().to_lowercase();
            name.ends_with("_proxy") || (name.starts_with("mosaik_") && name != "mosaik_log")
        });
        for name in foreign {
            command.env_remove(name);
        }
        command.args(arguments).env(ROLE, role).env("TMPDIR", self.temp_dir());
        Process::start(&mut command).unwrap()
    }

    /// A directory of its own: nodes on one machine find each other through a common one.
    pub fn temp_dir(&self) -> String {
        format!("/run/hosts/{}", self.0)
    }

    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.0)).arg(program.as_ref());
        command
    }
}

/// A LAN: a switch in a router.
#[derive(Debug)]
pub struct Lan {
    router: Host,
    number: u8,
    ip: Ip,
    /// The number of assigned addresses, including the router's.
    taken: Cell<u8>,
}

impl Lan {
    /// The LAN with this number; each number is used once in a case.
    pub fn new(router: &Host, number: u8, ip: Ip) -> Self {
        let lan = Self { router: router.clone(), number, ip, taken: Cell::new(0) };
        router.ip(&format!("link add lan{number} type bridge mcast_snooping 0"));
        lan.join(router, &format!("lan{number}"));
        lan
    }

    /// Connects a host through `eth0` with a default route via the router, and returns its
    /// addresses.
    pub fn plug(&self, host: &Host) -> Vec<IpAddr> {
        let addresses = self.connect(host, "eth0");
        for address in &addresses {
            let router = self.address(address.is_ipv4(), 1);
            let family = if address.is_ipv4() { "-4" } else { "-6" };
            host.ip(&format!("{family} route add default via {router}"));
        }
        addresses
    }

    /// Lets nothing through between two LANs of the router, or lets it through again.
    pub fn set_cut(&self, other: &Self, is_cut: bool) {
        let what = if is_cut { "add" } else { "del" };
        for (from, to) in [(self, other), (other, self)] {
            for (from, to) in from.subnets().into_iter().zip(to.subnets()) {
                let family = if from.contains(':') { "-6" } else { "-4" };
                let rule = format!("{family} rule {what} from {from} to {to} priority 1 blackhole");
                self.router.ip(&rule);
            }
        }
    }

    fn subnets(&self) -> Vec<String> {
        let subnet =
            |is_v4: &bool| format!("{}/{}", self.address(*is_v4, 0), if *is_v4 { 24 } else { 64 });
        self.ip.families().iter().map(subnet).collect()
    }

    /// Connects a host through a new interface, and returns its addresses.
    pub fn connect(&self, host: &Host, interface: &str) -> Vec<IpAddr> {
        let port = format!("{}{}", host.0, self.number);
        self.router
            .ip(&format!("link add {port} type veth peer name {interface} netns {}", host.0));
        self.router.ip(&format!("link set dev {port} master lan{} up", self.number));
        self.join(host, interface)
    }

    /// Pulls the host's plug: its addresses and routes go with it.
    pub fn unplug(host: &Host) {
        host.ip("link del dev eth0");
    }

    fn join(&self, host: &Host, interface: &str) -> Vec<IpAddr> {
        self.taken.set(self.taken.get() + 1);
        let families = self.ip.families().iter();
        let addresses: Vec<_> =
            families.map(|is_v4| self.address(*is_v4, self.taken.get())).collect();
        for address in &addresses {
            let prefix = if address.is_ipv4() { 24 } else { 64 };
            host.ip(&format!("addr add {address}/{prefix} dev {interface}"));
        }
        host.ip(&format!("link set dev {interface} up"));
        addresses
    }

    fn address(&self, is_v4: bool, host: u8) -> IpAddr {
        if is_v4 {
            Ipv4Addr::new(10, 78, self.number, host).into()
        } else {
            Ipv6Addr::new(0xfd78, 0, 0, self.number.into(), 0, 0, 0, host.into()).into()
        }
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", text(&output));
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).trim().to_owned()
}
