//! The kinds of confidential virtual machines.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{discovery::credential::TicketClass, id::UniqueId};

/// A technology by which a virtual machine proves which program it runs, and keeps its memory from the
/// host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Platform {
    /// Intel Trust Domain Extensions.
    Tdx = 1,
    /// AMD Secure Encrypted Virtualization with Secure Nested Paging.
    Snp = 2,
    /// ARM Confidential Compute Architecture.
    Cca = 3,
}

impl Platform {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Tdx, Self::Snp, Self::Cca];

    /// The class of the tickets that its evidence makes.
    #[must_use]
    pub const fn ticket_class(self) -> TicketClass {
        match self {
            Self::Tdx => UniqueId::hash_str("mosaik tdx"),
            Self::Snp => UniqueId::hash_str("mosaik snp"),
            Self::Cca => UniqueId::hash_str("mosaik cca"),
        }
    }

    /// Returns the name of its provider in the kernel's configfs-tsm interface.
    #[must_use]
    pub const fn provider(self) -> &'static str {
        match self {
            Self::Tdx => "tdx_guest",
            Self::Snp => "sev_guest",
            Self::Cca => "arm_cca_guest",
        }
    }

    pub(super) fn of_provider(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|platform| platform.provider() == name)
    }

    /// The feature of this crate that reads its evidence, and whether this program has it.
    pub(super) const fn feature(self) -> (&'static str, bool) {
        match self {
            Self::Tdx => ("tdx", cfg!(feature = "tdx")),
            Self::Snp => ("snp", cfg!(feature = "snp")),
            Self::Cca => ("cca", cfg!(feature = "cca")),
        }
    }
}

/// The name that the manufacturer uses.
impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tdx => "Intel TDX",
            Self::Snp => "AMD SEV-SNP",
            Self::Cca => "ARM CCA",
        })
    }
}
