//! The zone on real hardware: peers must have the measurements of this machine.

use std::{fs, path::PathBuf};

use anyhow::{Context, bail};
use mosaik::{
    Network, clap,
    tee::{Endorsements, Platform},
    tickets::{Cca, Snp, Tdx, TrustZone},
};

#[derive(clap::Args)]
pub struct HardwareArgs {
    /// A directory with Intel's collateral, or AMD's certificates if the host supplies none.
    #[arg(long, global = true, value_name = "DIR")]
    endorsements: Option<PathBuf>,
    /// A file with the 33-byte id of a CCA platform, followed by its key as an uncompressed point. Repeatable.
    #[arg(long, global = true, value_name = "FILE")]
    cca_platform: Vec<PathBuf>,
}

impl HardwareArgs {
    pub fn endorsements(&self) -> anyhow::Result<Endorsements> {
        Ok(self.endorsements.as_ref().map(Endorsements::open).transpose()?.unwrap_or_default())
    }

    pub async fn zone(&self, network: &Network) -> anyhow::Result<TrustZone> {
        let own =
            network.tee().measurements().await.context("without hardware, try `--simulate`")?;
        let zone = TrustZone::new("billing");
        let endorsements = self.endorsements()?;

        Ok(match own.platform() {
            Platform::Tdx => zone.require(Tdx::from_local()?.with_endorsements(endorsements)),
            Platform::Snp => zone.require(Snp::from_local()?.with_endorsements(endorsements)),
            Platform::Cca => zone.require(self.cca()?),
            other => bail!("unsupported platform: {other}"),
        })
    }

    fn cca(&self) -> anyhow::Result<Cca> {
        self.cca_platform.iter().try_fold(Cca::from_local()?, |cca, file| {
            let content = fs::read(file).with_context(|| file.display().to_string())?;
            let (id, key) =
                content.split_first_chunk().context("a platform id must be 33 bytes long")?;
            Ok(cca.accept_platform(*id, key))
        })
    }
}
