//! Attestation reports of AMD SEV-SNP, and the form in which they travel.

use serde::{Deserialize, Serialize};
use sev::{
    Generation, certs::snp::Verifiable, firmware::guest::AttestationReport, parser::ByteParser,
};

use super::{SnpTcb, certificate::Certificate};
use crate::tickets::tee::{
    EndorsementRequest, Endorsements, Evidence, EvidenceError, Measurement, refusal::TeeRefusal,
    statement::decode_strictly,
};

/// The length of a report.
const LENGTH: usize = 1184;
/// ECDSA on the curve P-384 with SHA-384.
const SIGNATURE_ALGORITHM: u32 = 1;
/// The bytes of each half of the signature that are not padding.
const SCALAR: usize = 48;
/// The kinds of signing keys: the processor's (VCEK) and a cloud operator's (VLEK).
const CHIP_KEY: u32 = 0;
const CLOUD_KEY: u32 = 1;

/// Names of certificates in the table that the host puts beside a report.
const ASK: [u8; 16] = *b"\x4a\xb7\xb3\x79\xbb\xac\x4f\xe4\xa0\x2f\x05\xae\xf3\x27\xc7\x82";
const VCEK: [u8; 16] = *b"\x63\xda\x75\x8d\xe6\x64\x45\x64\xad\xc5\xf4\xb9\x3b\xe8\xac\xcd";
const VLEK: [u8; 16] = *b"\xa8\x07\x4b\xc2\xa2\x5a\x48\x3e\xaa\xe6\x39\xc0\x45\xa0\xb8\xa1";

/// A report in its canonical encoding.
#[derive(Clone, Debug)]
pub(super) struct SnpReport(pub(super) AttestationReport);

impl SnpReport {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, TeeRefusal> {
        if bytes.len() != LENGTH {
            return Err(TeeRefusal::Malformed);
        }
        let report = AttestationReport::from_bytes(bytes).map_err(|_| TeeRefusal::Malformed)?;

        // The library verifies what it writes, which need not be what it has read.
        let is_whole = report.to_bytes().is_ok_and(|again| again.as_ref() == bytes);
        let r = report.signature.r();
        let s = report.signature.s();
        let is_signed_once = r[SCALAR..].iter().chain(&s[SCALAR..]).all(|byte| *byte == 0);
        if !is_whole || !is_signed_once || report.sig_algo != SIGNATURE_ALGORITHM {
            return Err(TeeRefusal::Malformed);
        }
        Ok(Self(report))
    }

    pub(super) fn measurement(&self) -> Measurement {
        self.0.measurement.into()
    }

    /// The firmware whose key has signed the report.
    pub(super) fn tcb(&self) -> SnpTcb {
        let [bootloader, tee, snp, microcode] = self.tcb_versions();
        SnpTcb::new(bootloader, tee, snp, microcode).with_fmc(self.0.reported_tcb.fmc.unwrap_or(0))
    }

    /// A part that the processor does not have counts as version 0.
    fn tcb_versions(&self) -> [u8; 4] {
        let tcb = self.0.reported_tcb;
        [tcb.bootloader.unwrap_or(0), tcb.tee, tcb.snp, tcb.microcode.unwrap_or(0)]
    }

    pub(super) fn is_by_cloud_key(&self) -> bool {
        self.0.key_info.signing_key() == CLOUD_KEY
    }

    /// Returns the processor's product line, which reports state from version 3 on.
    fn product(&self) -> Option<&'static str> {
        Some(match Generation::identify_cpu(self.0.cpuid_fam_id?, self.0.cpuid_mod_id?).ok()? {
            Generation::Milan => "Milan",
            Generation::Genoa => "Genoa",
            Generation::Turin => "Turin",
            _ => "Venice",
        })
    }

    /// Checks that a certificate is for the processor and the firmware that the report states.
    pub(super) fn check_signer(&self, signer: &Certificate) -> Result<(), TeeRefusal> {
        let is_of_chip = match (self.0.key_info.signing_key(), signer.chip_id()) {
            // A host may mask the id; the signature still proves the key.
            (CHIP_KEY, Some(id)) => self.0.chip_id == id || self.0.chip_id == [0; 64],
            (CLOUD_KEY, None) => true,
            _ => false,
        };
        if !is_of_chip {
            return Err(TeeRefusal::OtherChip);
        }

        if signer.tcb() != Some(self.tcb()) {
            return Err(TeeRefusal::OtherTcb);
        }
        if self.product().is_some_and(|product| product != signer.product()) {
            return Err(TeeRefusal::OtherProduct);
        }
        Ok(())
    }

    pub(super) fn is_signed_by(&self, signer: &Certificate) -> bool {
        (signer.as_sev(), &self.0).verify().is_ok()
    }

    /// Looks up the certificate of the signing key, and requests a VCEK that is missing.
    pub(super) fn signer_in(&self, endorsements: &Endorsements) -> Option<Certificate> {
        let found = endorsements.snp_certificate(|signer| self.check_signer(signer).is_ok());
        if found.is_none() {
            self.request_signer(endorsements);
        }
        found
    }

    /// Has the next refresh fetch the VCEK. A VLEK cannot be fetched.
    pub(super) fn request_signer(&self, endorsements: &Endorsements) {
        if self.is_by_cloud_key() {
            return;
        }

        let tcb = self.0.reported_tcb;
        let id_length = if tcb.fmc.is_some() { 8 } else { 64 };
        endorsements.request(EndorsementRequest::SnpCertificate {
            product: self.product(),
            chip_id: self.0.chip_id[..id_length].to_vec(),
            tcb: self.tcb_versions(),
            fmc: tcb.fmc,
        });
    }
}

/// The evidence in a ticket.
#[derive(Serialize, Deserialize)]
pub(super) struct SnpEvidence {
    pub(super) report: Vec<u8>,
    /// The certificate of the key that has signed it.
    pub(super) signer: Option<Vec<u8>>,
    /// That of the authority which has issued it.
    pub(super) issuer: Option<Vec<u8>>,
}

/// Packs the evidence of this machine for a ticket.
pub(in crate::tickets::tee) fn pack(
    evidence: &Evidence,
    endorsements: &Endorsements,
) -> Result<Vec<u8>, EvidenceError> {
    let unusable = |reason: &str| EvidenceError::Unusable(reason.to_owned());
    let report = SnpReport::parse(&evidence.report)
        .map_err(|_| unusable("its report has a format that is not known"))?;
    let table =
        |name| entry(&evidence.certificates, name).and_then(|der| Certificate::parse(der).ok());

    // The host's table is stale after a firmware update, and may lack the issuer.
    let signer = table(if report.is_by_cloud_key() { VLEK } else { VCEK });
    let signer = match signer {
        Some(signer) if report.check_signer(&signer).is_ok() => Some(signer),
        // Several certificates match a VLEK or a masked id. Only the node itself tries them all: a peer must not
        // be able to cause that work.
        stale => endorsements
            .snp_certificate(|candidate| {
                report.check_signer(candidate).is_ok() && report.is_signed_by(candidate)
            })
            .or_else(|| report.signer_in(endorsements))
            .or(stale),
    };
    if signer.is_none() {
        tracing::warn!(
            "the node's ticket lacks the processor's certificate: add it to the endorsements, here or at each peer"
        );
    }

    let is_issuer =
        |issuer: &Certificate| signer.as_ref().is_some_and(|signer| signer.names_as_issuer(issuer));
    let issuer = table(ASK).filter(is_issuer).or_else(|| endorsements.snp_certificate(is_issuer));

    let packed = SnpEvidence {
        report: evidence.report.to_vec(),
        signer: signer.map(|signer| signer.as_der().to_vec()),
        issuer: issuer.map(|issuer| issuer.as_der().to_vec()),
    };
    let packed = crate::schema::encode(&packed);
    packed.map(Into::into).map_err(|error| unusable(&error.to_string()))
}

/// The report in packed evidence.
pub(in crate::tickets::tee) fn unpack(packed: &[u8]) -> Option<Vec<u8>> {
    decode_strictly(packed).ok().map(|packed: SnpEvidence| packed.report)
}

/// A certificate of the table: names of 16 bytes, each with the place and the length of its certificate,
/// until a name of zeros.
fn entry(table: &[u8], name: [u8; 16]) -> Option<&[u8]> {
    let mut entries = table.as_chunks::<24>().0.iter().take_while(|entry| entry[..16] != [0; 16]);
    let entry = entries.find(|entry| entry[..16] == name)?;
    let number = |bytes: &[u8]| usize::try_from(u32::from_le_bytes(bytes.try_into().ok()?)).ok();
    let start = number(&entry[16..20])?;
    let length = number(&entry[20..24])?;
    table.get(start..start.checked_add(length)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_found_in_the_table_of_the_host() {
        let line = |name: [u8; 16], start: u32, length: u32| {
            [&name[..], &start.to_le_bytes(), &length.to_le_bytes()].concat()
        };
        let end = line([0; 16], 0, 0);
        let table = [line(ASK, 72, 3), line(VCEK, 75, 2), end.clone(), b"askvc".to_vec()].concat();
        assert_eq!(entry(&table, ASK), Some(&b"ask"[..]));
        assert_eq!(entry(&table, VCEK), Some(&b"vc"[..]));
        assert_eq!(entry(&table, VLEK), None);
        for (start, length) in [(u32::MAX, 1), (1, u32::MAX), (70, 10)] {
            assert_eq!(entry(&[line(VCEK, start, length), end.clone()].concat(), VCEK), None);
        }
        assert_eq!(entry(&[], VCEK), None);
    }
}
