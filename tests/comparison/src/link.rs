//! A round trip of 1 ms between any two sockets on 127.0.0.1, for kernels with or without netem.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    net::UdpSocket,
    os::fd::AsRawFd,
    process::Command,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

pub const ROUND_TRIP: Duration = Duration::from_millis(1);

/// Routes each packet that a socket sends into the device, and delivers each that comes out of it.
const ROUTING: &str = "
    ip link set lo up
    ip link set tun0 mtu 65535 up
    echo 1 >/proc/sys/net/ipv4/conf/tun0/accept_local
    echo 1 >/proc/sys/net/ipv4/conf/tun0/route_localnet
    ip route add 127.0.0.1 dev tun0 src 127.0.0.1 table 1
    ip rule add pref 1 iif lo lookup 1
    ip rule add pref 2 lookup local
    ip rule del pref 0";

/// Delays each packet in a TUN device until the process ends. Needs a new network namespace.
pub fn delay_loopback() -> Result<()> {
    let has_routes = fs::read_to_string("/proc/net/fib_trie")?.contains("LOCAL");
    ensure!(!has_routes, "this network namespace is in use");
    let mut reader = open_tun().context("/dev/net/tun")?;
    ensure!(Command::new("sh").args(["-ec", ROUTING]).status()?.success(), "routing has failed");
    let (mut writer, (queue, packets)) = (reader.try_clone()?, mpsc::channel());
    // If either thread fails, the case gets no response.
    thread::spawn(move || -> Result<()> {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let len = reader.read(&mut buffer)?;
            queue.send((Instant::now() + ROUND_TRIP / 2, buffer[..len].to_vec()))?;
        }
    });
    thread::spawn(move || {
        // SAFETY: it takes only a number. By default, a sleep may last 50 µs longer.
        unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1_usize) };
        packets.into_iter().try_for_each(|(due, packet)| {
            thread::sleep(due - Instant::now());
            writer.write_all(&packet)
        })
    });
    Ok(())
}

fn open_tun() -> Result<File> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: zeros are a valid `ifreq`, which outlives the call. The kernel names the device.
    let status = unsafe {
        let mut request: libc::ifreq = std::mem::zeroed();
        request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as _;
        libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request)
    };
    ensure!(status == 0, io::Error::last_os_error());
    Ok(device)
}

/// Measures the link, since waking its threads adds to the delay.
pub fn median_round_trip() -> Result<Duration> {
    let (socket, mut times) = (UdpSocket::bind("127.0.0.1:0")?, [Duration::ZERO; 101]);
    socket.set_read_timeout(Some(Duration::from_secs(5)))?;
    for time in &mut times {
        let sent = Instant::now();
        socket.send_to(&[0], socket.local_addr()?)?;
        socket.recv(&mut [0])?;
        *time = 2 * sent.elapsed();
    }
    times.sort();
    Ok(times[50])
}
