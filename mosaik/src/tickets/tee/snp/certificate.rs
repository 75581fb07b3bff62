//! AMD's certificates and revocation lists. The `sev` crate checks only signatures; the rest is here.

use std::sync::{Arc, Once};

use jiff::Timestamp;
use ring::signature::{RSA_PSS_2048_8192_SHA384, UnparsedPublicKey};
use sev::certs::snp::{Certificate as SevCertificate, Verifiable};
use x509_cert::{
    Certificate as X509Certificate,
    crl::CertificateList,
    der::{
        Decode, Encode,
        oid::{AssociatedOid, ObjectIdentifier},
    },
    ext::pkix::BasicConstraints,
    name::Name,
    time::Time,
};

use super::SnpTcb;
use crate::{
    system::clock,
    tickets::tee::{der, refusal::TeeRefusal},
};

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const CHIP_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.3704.1.4");
/// The versions of boot loader, security processor, SNP firmware, microcode and first mutable code.
const TCB: [ObjectIdentifier; 5] = [
    ObjectIdentifier::new_unwrap("1.3.6.1.4.1.3704.1.3.1"),
    ObjectIdentifier::new_unwrap("1.3.6.1.4.1.3704.1.3.2"),
    ObjectIdentifier::new_unwrap("1.3.6.1.4.1.3704.1.3.3"),
    ObjectIdentifier::new_unwrap("1.3.6.1.4.1.3704.1.3.8"),
    ObjectIdentifier::new_unwrap("1.3.6.1.4.1.3704.1.3.9"),
];

/// A certificate in its canonical encoding.
#[derive(Clone, derive_more::Debug)]
#[debug("Certificate({})", parsed.tbs_certificate().subject())]
pub(in crate::tickets::tee) struct Certificate {
    der: Vec<u8>,
    parsed: X509Certificate,
    /// The same for `sev`, which has an older `x509-cert`.
    sev: SevCertificate,
}

impl Certificate {
    pub(in crate::tickets::tee) fn parse(der: &[u8]) -> Result<Self, TeeRefusal> {
        if !der::is_bounded(der) {
            return Err(TeeRefusal::Certificate);
        }

        let parsed = X509Certificate::from_der(der).map_err(|_| TeeRefusal::Certificate)?;
        let is_canonical = parsed.to_der().is_ok_and(|again| again == der)
            && parsed.signature_algorithm() == parsed.tbs_certificate().signature()
            && parsed.signature().unused_bits() == 0;
        if !is_canonical {
            return Err(TeeRefusal::Certificate);
        }

        let sev = SevCertificate::from_der(der).map_err(|_| TeeRefusal::Certificate)?;
        Ok(Self { der: der.to_vec(), parsed, sev })
    }

    pub(super) fn as_der(&self) -> &[u8] {
        &self.der
    }

    pub(super) fn as_sev(&self) -> &SevCertificate {
        &self.sev
    }

    /// Returns the processor's id as reports have it: Turin's 8 bytes are padded. A VLEK has none.
    pub(super) fn chip_id(&self) -> Option<[u8; 64]> {
        let id = self.extension(&CHIP_ID)?;
        let mut padded = [0; 64];
        padded.get_mut(..id.len())?.copy_from_slice(id);
        Some(padded)
    }

    /// Returns the firmware versions for which the key was derived.
    pub(super) fn tcb(&self) -> Option<SnpTcb> {
        let version = |oid: &ObjectIdentifier| u8::from_der(self.extension(oid)?).ok();
        let [bootloader, tee, snp, microcode, fmc] = TCB.each_ref().map(version);
        Some(SnpTcb::new(bootloader?, tee?, snp?, microcode?).with_fmc(fmc.unwrap_or(0)))
    }

    /// Returns the product line of its issuer.
    pub(super) fn product(&self) -> String {
        product(self.parsed.tbs_certificate().issuer())
    }

    pub(in crate::tickets::tee) fn expires_at(&self) -> Timestamp {
        date(self.parsed.tbs_certificate().validity().not_after)
    }

    pub(super) fn is_valid_at(&self, now: Timestamp) -> bool {
        (date(self.parsed.tbs_certificate().validity().not_before)..self.expires_at())
            .contains(&now)
    }

    pub(super) fn names_as_issuer(&self, issuer: &Self) -> bool {
        self.parsed.tbs_certificate().issuer() == issuer.parsed.tbs_certificate().subject()
    }

    /// Verifies that `issuer` is an authority and has signed this certificate.
    pub(super) fn verify(&self, issuer: &Self) -> Result<(), TeeRefusal> {
        let constraints = issuer.extension(&BasicConstraints::OID).map(BasicConstraints::from_der);
        let is_authority = matches!(constraints, Some(Ok(BasicConstraints { ca: true, .. })));
        if !self.names_as_issuer(issuer) || !is_authority {
            return Err(TeeRefusal::Certificate);
        }
        (&issuer.sev, &self.sev).verify().map_err(|_| TeeRefusal::Signature)
    }

    fn extension(&self, oid: &ObjectIdentifier) -> Option<&[u8]> {
        let mut extensions = self.parsed.tbs_certificate().extensions().into_iter().flatten();
        Some(extensions.find(|extension| extension.extn_id == *oid)?.extn_value.as_bytes())
    }
}

/// The certificates that an authority has revoked.
#[derive(Clone)]
pub(in crate::tickets::tee) struct RevocationList {
    parsed: CertificateList,
    signature_warning: Arc<Once>,
}

impl RevocationList {
    pub(in crate::tickets::tee) fn parse(der: &[u8]) -> Option<Self> {
        let parsed = CertificateList::from_der(der).ok()?;
        Some(Self { parsed, signature_warning: Arc::new(Once::new()) })
    }

    pub(in crate::tickets::tee) fn product(&self) -> String {
        product(&self.parsed.tbs_cert_list.issuer)
    }

    pub(in crate::tickets::tee) fn issued_at(&self) -> Timestamp {
        date(self.parsed.tbs_cert_list.this_update)
    }

    pub(in crate::tickets::tee) fn expires_at(&self) -> Timestamp {
        self.parsed.tbs_cert_list.next_update.map_or(Timestamp::MAX, date)
    }

    /// Returns true once the list has failed a verification.
    pub(in crate::tickets::tee) fn is_damaged(&self) -> bool {
        self.signature_warning.is_completed()
    }

    /// Returns true if `issuer` has signed the list. Warns once if the list only claims so.
    pub(in crate::tickets::tee) fn is_signed_by(&self, issuer: &Certificate) -> bool {
        let list = &self.parsed.tbs_cert_list;
        let issuer = issuer.parsed.tbs_certificate();
        if list.issuer != *issuer.subject() {
            return false;
        }

        let key = issuer.subject_public_key_info().subject_public_key.raw_bytes();
        let key = UnparsedPublicKey::new(&RSA_PSS_2048_8192_SHA384, key);
        let signature = self.parsed.signature.raw_bytes();
        let is_signed = list.to_der().is_ok_and(|signed| key.verify(&signed, signature).is_ok());
        if !is_signed {
            self.signature_warning.call_once(|| {
                tracing::warn!(
                    "a revocation list of {} from {} has a wrong signature and revokes nothing: \
                     fetch it again",
                    list.issuer,
                    self.issued_at()
                );
            });
        }
        is_signed
    }

    pub(super) fn revokes(&self, certificate: &Certificate) -> bool {
        let mut revoked = self.parsed.tbs_cert_list.revoked_certificates.iter().flatten();
        let serial = certificate.parsed.tbs_certificate().serial_number();
        revoked.any(|entry| entry.serial_number == *serial)
    }
}

/// Returns `Milan` for the authorities `ARK-Milan`, `SEV-Milan` and `SEV-VLEK-Milan`.
fn product(authority: &Name) -> String {
    let name = authority.iter().find(|part| part.oid == COMMON_NAME).map(|part| part.value.value());
    let name = String::from_utf8_lossy(name.unwrap_or_default());
    name.rsplit('-').next().unwrap_or_default().to_owned()
}

fn date(time: Time) -> Timestamp {
    clock::after(Timestamp::UNIX_EPOCH, time.to_unix_duration())
}
