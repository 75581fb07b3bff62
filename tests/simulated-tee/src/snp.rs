//! Virtual machines of AMD SEV-SNP, their processors, and an authority in AMD's place.

use std::sync::LazyLock;

use mosaik::{
    tee::{Platform, snp::SnpTcb},
    tickets::Snp,
};
use x509_cert::{der::oid::ObjectIdentifier, ext::Extension};

use crate::{
    SimulatedMachine, Validity,
    authority::{Authority, PrivateKey, Subject, extension, extension_of},
    bytes_of,
};

const AMD: &str = "1.3.6.1.4.1.3704.1";
/// The serial number of the processor's certificate.
const PROCESSOR: u8 = 7;
const ISSUER: u8 = 2;
const VLEK: [u8; 16] = *b"\xa8\x07\x4b\xc2\xa2\x5a\x48\x3e\xaa\xe6\x39\xc0\x45\xa0\xb8\xa1";
const ASK: [u8; 16] = *b"\x4a\xb7\xb3\x79\xbb\xac\x4f\xe4\xa0\x2f\x05\xae\xf3\x27\xc7\x82";
const VCEK: [u8; 16] = *b"\x63\xda\x75\x8d\xe6\x64\x45\x64\xad\xc5\xf4\xb9\x3b\xe8\xac\xcd";

struct Amd {
    root: Authority,
    processors: Authority,
    root_certificate: Vec<u8>,
    processors_certificate: Vec<u8>,
}

/// Keys of RSA take a while.
static AUTHORITIES: LazyLock<Amd> = LazyLock::new(|| {
    let root = Authority::new("ARK-Milan", PrivateKey::rsa("snp root"));
    let processors = Authority::new("SEV-Milan", PrivateKey::rsa("snp processors"));
    let (root_certificate, processors_certificate) =
        (root.root(), root.appoint(&processors, ISSUER));
    Amd { root, processors, root_certificate, processors_certificate }
});

/// The certificate of the authority in AMD's place.
#[must_use]
pub fn root() -> Vec<u8> {
    AUTHORITIES.root_certificate.clone()
}

/// Returns the certificate of the authority that issues those of processors.
#[must_use]
pub fn issuer() -> Vec<u8> {
    AUTHORITIES.processors_certificate.clone()
}

/// Returns a list of the issuer that revokes the processor's key.
#[must_use]
pub fn issuer_revocations(validity: Validity) -> Vec<u8> {
    AUTHORITIES.processors.revocations(&[PROCESSOR], validity)
}

/// Returns a list of the root, which revokes the issuer or nothing.
#[must_use]
pub fn root_revocations(revokes_issuer: bool, validity: Validity) -> Vec<u8> {
    AUTHORITIES.root.revocations(if revokes_issuer { &[ISSUER] } else { &[] }, validity)
}

/// A virtual machine, and the processor on which it runs.
#[derive(Clone, Debug)]
pub struct Guest {
    /// The launch measurement.
    pub measurement: [u8; 48],
    /// The data that the host set at launch.
    pub host_data: [u8; 32],
    /// Bit 17 is always set; bit 18 lets the host move the machine, bit 19 look into it.
    pub policy: u64,
    /// The privilege level that has asked for the report.
    pub vmpl: u32,
    /// The versions of the processor's firmware.
    pub tcb: SnpTcb,
    /// The versions that its certificate is for.
    pub certified_tcb: SnpTcb,
    /// The processor.
    pub chip: u8,
    /// The processor that the certificate is for.
    pub certified_chip: u8,
    /// The family and the model of the processor.
    pub cpu: [u8; 2],
    /// True if a key of the cloud's operator (VLEK) signs.
    pub has_cloud_key: bool,
    /// True if the host supplies certificates.
    pub has_table: bool,
    /// The validity of the certificate.
    pub validity: Validity,
}

impl Default for Guest {
    fn default() -> Self {
        let tcb = SnpTcb::new(3, 0, 8, 115);
        Self {
            measurement: bytes_of("measurement"),
            host_data: [0; 32],
            policy: 1 << 17 | 1 << 16,
            vmpl: 0,
            tcb,
            certified_tcb: tcb,
            chip: 7,
            certified_chip: 7,
            cpu: [0x19, 1],
            has_cloud_key: false,
            has_table: true,
            validity: Validity::long(),
        }
    }
}

impl Guest {
    fn attestation(&self, data: &[u8; 64]) -> Vec<u8> {
        let SnpTcb { bootloader, tee, snp, microcode, .. } = self.tcb;
        let tcb = [bootloader, tee, 0, 0, 0, 0, snp, microcode];
        let mut report = vec![0; 1184];
        let mut put = |place: usize, part: &[u8]| {
            report[place..place + part.len()].copy_from_slice(part);
        };
        put(0x00, &3_u32.to_le_bytes());
        put(0x08, &self.policy.to_le_bytes());
        put(0x30, &self.vmpl.to_le_bytes());
        put(0x34, &1_u32.to_le_bytes());
        put(0x48, &[u8::from(self.has_cloud_key) << 2]);
        put(0x50, data);
        put(0x90, &self.measurement);
        put(0xc0, &self.host_data);
        for place in [0x38, 0x180, 0x1e0, 0x1f0] {
            put(place, &tcb);
        }
        put(0x188, &self.cpu);
        put(0x1a0, &[self.chip; 64]);
        let signature = PrivateKey::p384("snp processor").sign(&report[..0x2a0]);
        let (r, s) = signature.split_at(48);
        let turned = |number: &[u8]| number.iter().rev().copied().collect::<Vec<_>>();
        report[0x2a0..0x2d0].copy_from_slice(&turned(r));
        report[0x2e8..0x318].copy_from_slice(&turned(s));
        report
    }

    /// The certificate of the processor's key.
    #[must_use]
    pub fn certificate(&self) -> Vec<u8> {
        let SnpTcb { bootloader, tee, snp, microcode, .. } = self.certified_tcb;
        let versions = [(1, bootloader), (2, tee), (3, snp), (8, microcode)];
        let version =
            |(place, version): (u8, u8)| extension_of(&format!("{AMD}.3.{place}"), &version);
        let mut extensions: Vec<Extension> = versions.into_iter().map(version).collect();
        let chip = ObjectIdentifier::new(&format!("{AMD}.4")).unwrap();
        if !self.has_cloud_key {
            extensions.push(extension(chip, false, &[self.certified_chip; 64]));
        }
        let key = PrivateKey::p384("snp processor");
        let subject = Subject::new("SEV-VCEK", &key, PROCESSOR);
        AUTHORITIES.processors.issue(Subject { extensions, validity: self.validity, ..subject })
    }

    /// The table that the host puts beside the report.
    fn table(&self) -> Vec<u8> {
        let (certificate, issuer) = (self.certificate(), &AUTHORITIES.processors_certificate);
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap();
        let start = 3 * 24;
        let line = |name: [u8; 16], start: u32, length: u32| {
            [&name[..], &start.to_le_bytes(), &length.to_le_bytes()].concat()
        };
        let lines = [
            line(if self.has_cloud_key { VLEK } else { VCEK }, start, length(&certificate)),
            line(ASK, start + length(&certificate), length(issuer)),
            line([0; 16], 0, 0),
        ];
        [&lines.concat()[..], &certificate, issuer].concat()
    }
}

impl SimulatedMachine for Guest {
    const PLATFORM: Platform = Platform::Snp;
    type Validator = Snp;

    fn validator() -> Snp {
        let snp = Snp::new().require_measurement(Self::default().measurement);
        let snp = snp.measurement_covers_image().allow_any_tcb().allow_missing_revocation_lists();
        snp.accept_root(root()).unwrap()
    }

    fn report(&self, data: &[u8; 64]) -> Vec<u8> {
        self.attestation(data)
    }

    fn certificates(&self) -> Vec<u8> {
        if self.has_table { self.table() } else { Vec::new() }
    }
}
