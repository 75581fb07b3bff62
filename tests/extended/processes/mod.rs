//! Nodes in processes of their own, which are killed, stopped or measured.

mod embedded;
mod expiry;
mod groups;
mod local_discovery;
mod loss;
#[cfg(target_os = "linux")]
mod majority;
mod memory;
mod pipelines;
mod roles;
mod short_lived;
mod shutdown;
mod silence;
mod transfer;
mod upgrade_steps;
