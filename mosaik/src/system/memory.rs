//! The memory that the process takes, and the most that it may take. Both are known only on Linux.

use std::{
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use serde::{Deserialize, Serialize};

/// The lowest limit that a node of this process was given.
static STATED_LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);

/// Lowers the limit of the process.
pub(crate) fn state_limit(bytes: u64) {
    STATED_LIMIT.fetch_min(bytes, Relaxed);
}

/// The memory of a node's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemoryReport {
    /// Its resident bytes, without the cached files that the kernel can drop.
    pub bytes: u64,
    /// The lowest of the machine's memory, the limits of the process's container and control groups, and the
    /// [stated one](crate::network::NetworkBuilder::with_memory_limit). Other processes may take a part of it.
    pub limit: u64,
}

impl MemoryReport {
    /// Returns `None` where the system does not tell.
    pub(crate) fn of_process() -> Option<Self> {
        Self::read(&|path| std::fs::read_to_string(path).ok(), STATED_LIMIT.load(Relaxed))
    }

    fn read(read: &dyn Fn(&Path) -> Option<String>, stated: u64) -> Option<Self> {
        let bytes = kibibytes(&read("/proc/self/status".as_ref())?, "RssAnon:")?;
        let machine = kibibytes(&read("/proc/meminfo".as_ref())?, "MemTotal:")?;
        let groups = read("/proc/self/cgroup".as_ref()).unwrap_or_default();
        let limits = groups.lines().filter_map(|line| group_limit(line, read));
        Some(Self { bytes, limit: limits.fold(machine.min(stated), u64::min) })
    }

    /// Returns true from 80 % of the limit.
    #[must_use]
    pub const fn is_near_limit(&self) -> bool {
        self.bytes >= self.limit - self.limit / 5
    }

    /// Returns true if this many more bytes would not bring the process near its limit.
    pub(crate) fn has_room_for(self, bytes: u64) -> bool {
        !Self { bytes: self.bytes + bytes, ..self }.is_near_limit()
    }
}

/// Returns the bytes in the line of a file in `/proc` that begins with `name`.
fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the lowest limit of the control group in a line of `/proc/self/cgroup`, and of those above it. A
/// container may see only its own group, as the root.
fn group_limit(line: &str, read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
    let (root, files) = match controllers {
        // Above `memory.high` the kernel slows the process down until it misses its heartbeats.
        "" => ("/sys/fs/cgroup", ["memory.max", "memory.high"]),
        // `memory.stat` has the limits of groups above the container's too.
        "memory" => ("/sys/fs/cgroup/memory", ["memory.limit_in_bytes", "memory.stat"]),
        _ => return None,
    };

    let groups = Path::new(group.trim_start_matches('/')).ancestors();
    let paths = groups.flat_map(|group| files.map(|file| Path::new(root).join(group).join(file)));
    paths.filter_map(|path| limit_in(&read(&path)?)).min()
}

/// Reads a control group's file, which is one number or a list of named ones.
fn limit_in(text: &str) -> Option<u64> {
    let named = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    named.unwrap_or(text).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, limits: &[(&str, &str)]) -> u64 {
        let files = [
            ("/proc/self/status", "VmRSS:\t 9 kB\nRssAnon:\t       4 kB\n"),
            ("/proc/meminfo", "MemTotal:       1000 kB\nMemFree: 5 kB\n"),
            ("/proc/self/cgroup", groups),
        ];
        let read = |path: &Path| {
            let found = files.iter().chain(limits).find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        };
        let report = MemoryReport::read(&read, u64::MAX).unwrap();
        assert_eq!(MemoryReport::read(&read, 100).unwrap().limit, 100);
        assert_eq!(report.bytes, 4096);
        report.limit
    }

    #[test]
    fn limit_is_the_lowest_of_the_machine_and_the_control_groups() {
        assert_eq!(limit("0::/\n", &[("/sys/fs/cgroup/memory.max", "max\n")]), 1_024_000);
        assert_eq!(limit("0::/\n", &[("/sys/fs/cgroup/memory.max", "5000\n")]), 5000);

        let nested = [
            ("/sys/fs/cgroup/pod/node/memory.max", "9000\n"),
            ("/sys/fs/cgroup/pod/memory.max", "7000\n"),
        ];
        assert_eq!(limit("0::/pod/node\n", &nested), 7000);

        let first_version = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n";
        let at_root = |bytes| [("/sys/fs/cgroup/memory/memory.limit_in_bytes", bytes)];
        assert_eq!(limit(first_version, &at_root("6000\n")), 6000);
        assert_eq!(limit(first_version, &at_root("9223372036854771712\n")), 1_024_000);

        assert_eq!(limit("0::/\n", &[("/sys/fs/cgroup/memory.high", "4000\n")]), 4000);
        let above =
            [("/sys/fs/cgroup/memory/memory.stat", "rss 1\nhierarchical_memory_limit 3000\n")];
        assert_eq!(limit(first_version, &above), 3000);
    }

    #[test]
    fn room_ends_where_the_warning_begins() {
        let report = MemoryReport { bytes: 500, limit: 1000 };
        assert_eq!([299, 300].map(|bytes| report.has_room_for(bytes)), [true, false]);
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn this_process_takes_a_part_of_its_limit() {
        let report = MemoryReport::of_process().unwrap();
        assert!((1..report.limit).contains(&report.bytes), "{report:?}");
    }
}
