//! The CPU time and the context switches of a cell's processes.

use std::{fs, io, process};

use anyhow::{Result, ensure};

use crate::server;

#[derive(Clone, Copy, Default)]
pub struct Usage {
    pub cpu_micros: f64,
    pub switches: f64,
}

impl Usage {
    /// Returns the total of this process and its servers since they started.
    pub fn now() -> Result<Self> {
        let mut total = Self::default();
        for &pid in server::running().iter().chain(&[process::id()]) {
            total.cpu_micros += cpu_micros(pid)?;
            total.switches += switches(pid)?;
        }
        Ok(total)
    }

    /// Returns the share of one of the `operations` that ran since `before`.
    pub fn per_operation(self, before: Self, operations: u64) -> Self {
        Self {
            cpu_micros: (self.cpu_micros - before.cpu_micros) / operations as f64,
            switches: (self.switches - before.switches) / operations as f64,
        }
    }
}

fn cpu_micros(pid: u32) -> Result<f64> {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });

    // SAFETY: it writes only to `clock`.
    let error = unsafe { libc::clock_getcpuclockid(pid as libc::pid_t, &raw mut clock) };
    ensure!(error == 0, io::Error::from_raw_os_error(error));
    // SAFETY: it writes only to `time`.
    let status = unsafe { libc::clock_gettime(clock, &raw mut time) };
    ensure!(status == 0, io::Error::last_os_error());

    Ok(time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3)
}

/// Sums the voluntary and the forced switches. Those of a thread that has ended are missing.
fn switches(pid: u32) -> Result<f64> {
    let mut total = 0.0;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let status = fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
        for (_, count) in status.lines().filter_map(|line| line.split_once("ctxt_switches:")) {
            total += count.trim().parse::<f64>()?;
        }
    }
    Ok(total)
}
