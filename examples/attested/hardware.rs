//! The zone on real hardware: peers must have the measurements of this machine.

use std::{fs, path::PathBuf};

use anyhow::{Context, bail, ensure};
use mosaik::{
    Network, clap,
    tee::{Endorsements, Platform, snp::SnpTcb},
    tickets::{Cca, Snp, Tdx, TrustZone},
};

#[derive(clap::Args)]
pub struct HardwareArgs {
    /// A directory with Intel's collateral, or AMD's revocation list, and its certificates if the host supplies none.
    #[arg(long, global = true, value_name = "DIR")]
    endorsements: Option<PathBuf>,
    /// States that the SEV-SNP host launches with the hashes of the kernel and its initial file system.
    #[arg(long, global = true)]
    snp_measures_image: bool,
    /// The oldest firmware of SEV-SNP to admit.
    #[arg(long, global = true, num_args = 4, value_names = ["BOOTLOADER", "TEE", "SNP", "MICROCODE"])]
    snp_min_tcb: Vec<u8>,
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
            Platform::Snp => zone.require(self.snp()?.with_endorsements(endorsements)),
            Platform::Cca => zone.require(self.cca()?),
            other => bail!("unsupported platform: {other}"),
        })
    }

    fn snp(&self) -> anyhow::Result<Snp> {
        ensure!(
            self.snp_measures_image,
            "the measurement may cover only the firmware: if it covers the image, pass --snp-measures-image"
        );
        let [bootloader, tee, snp, microcode] = self.snp_min_tcb[..] else {
            bail!("name the oldest firmware to admit with --snp-min-tcb")
        };

        let validator = Snp::from_local()?.measurement_covers_image().require_revocation_lists();
        Ok(validator.min_tcb(SnpTcb::new(bootloader, tee, snp, microcode)))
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
