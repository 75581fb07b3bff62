//! The resource usage of this process, as reported by the kernel.

use std::{process::Command, time::Duration};

use tokio::time::sleep;

/// Bytes of memory that are resident.
pub fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux has /proc");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|rest| rest.trim().trim_end_matches("kB").trim().parse::<u64>().ok());
    kib.expect("the kernel says how much memory is resident") * 1024
}

/// User and system time of this process so far; the kernel counts in hundredths of a second.
pub fn processor_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("Linux has /proc");
    // The fields are counted from behind the name, which may hold spaces.
    let after = stat.rsplit(')').next().expect("it has a name");
    let ticks = after.split_whitespace().skip(11).take(2);
    ticks.map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>() / 100.0
}

/// Runs this program with `args` in a fresh process and returns the two numbers that it prints, such as
/// those of [`watch`].
pub fn of_child(args: &[&str]) -> [f64; 2] {
    let program = std::env::current_exe().expect("this program");
    let output = Command::new(program).args(args).output().expect("it runs");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text.split_whitespace().map(|number| number.parse().expect("a number"));
    std::array::from_fn(|_| numbers.next().expect("it prints two numbers"))
}

/// Waits for `calm`, then measures the idle cost of this process over `watched`.
pub async fn watch(calm: Duration, watched: Duration) -> String {
    sleep(calm).await;
    let before = processor_seconds();
    sleep(watched).await;
    let share = (processor_seconds() - before) / watched.as_secs_f64();
    format!("{} {share}", resident_bytes())
}
