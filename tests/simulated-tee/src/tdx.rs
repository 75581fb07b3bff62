//! Trust domains of Intel TDX, their processors, and an authority in Intel's place.

use std::sync::LazyLock;

use mosaik::jiff::Timestamp;
use mosaik::{
    tee::{Endorsements, Platform},
    tickets::Tdx,
};
use serde_json::json;
use x509_cert::der::{
    Encode,
    asn1::{OctetStringRef, Uint},
    oid::ObjectIdentifier,
};

use crate::{
    SimulatedMachine,
    authority::{Authority, PrivateKey, Subject, Validity, extension, sequence},
    bytes_of,
};

/// The kind of all simulated processors.
pub const FMSPC: [u8; 6] = [0, 0x80, 0x6f, 5, 0, 0];
const SGX: &str = "1.2.840.113741.1.13.1";
const QE_VENDOR: [u8; 16] = *b"\x93\x9a\x72\x33\xf7\x9c\x4c\xa9\x94\x0a\x0d\xb3\x95\x7f\x06\x07";
const ENCLAVE_SIGNER: [u8; 32] = [0xdc; 32];
/// The first firmware: 16 components of the processor, the certification enclave's, and 16
/// of the TDX module.
const CPU_SVN: [u8; 16] = [2; 16];
const PCE_SVN: u16 = 13;
const TEE_TCB_SVN: [u8; 16] = [3, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
/// The serial number of the first processor's certificate.
const PROCESSOR: u8 = 9;
/// The number of processors.
const PROCESSORS: u8 = 100;

struct Intel {
    root: Authority,
    processors: Authority,
    /// Signs collateral.
    signer: PrivateKey,
}

static INTEL: LazyLock<Intel> = LazyLock::new(|| Intel {
    root: Authority::new("Simulated SGX Root CA", PrivateKey::p256("tdx root")),
    processors: Authority::new("Simulated SGX PCK Platform CA", PrivateKey::p256("tdx processors")),
    signer: PrivateKey::p256("tdx collateral"),
});

/// The certificate of the authority in Intel's place.
#[must_use]
pub fn root() -> Vec<u8> {
    INTEL.root.root()
}

/// A trust domain, and the processor on which it runs.
#[derive(Clone, Debug)]
pub struct Domain {
    /// `MRTD`.
    pub mrtd: [u8; 48],
    /// `RTMR0` to `RTMR3`.
    pub rtmr: [[u8; 48]; 4],
    /// Bit 28 is set in those that are real; bit 0 lets the host look into the domain.
    pub attributes: u64,
    /// SMT, a dynamic platform and cached keys.
    pub settings: [bool; 3],
    /// The number of its processor, below 100. Each has a key and a certificate of its own.
    pub processor: u8,
    /// The number of [updates](TcbEvaluation::updates) that its firmware has.
    pub firmware: u8,
    /// The collateral that its operator supplies.
    pub collateral: Option<TcbEvaluation>,
}

impl Default for Domain {
    fn default() -> Self {
        Self {
            mrtd: bytes_of("mrtd"),
            rtmr: ["0", "1", "2", "3"].map(bytes_of),
            attributes: 1 << 28,
            settings: [false; 3],
            processor: 0,
            firmware: 0,
            collateral: Some(TcbEvaluation::default()),
        }
    }
}

impl Domain {
    fn quote(&self, data: &[u8; 64]) -> Vec<u8> {
        let attestation = PrivateKey::p256("tdx attestation");
        let mut header = [&4_u16.to_le_bytes()[..], &2_u16.to_le_bytes()].concat();
        header.extend(0x81_u32.to_le_bytes());
        header.extend([0; 4]);
        header.extend(QE_VENDOR);
        header.extend([0; 20]);
        let zero = [0; 48];
        let report = [
            &TEE_TCB_SVN[..],
            &zero, // the module
            &zero, // its signer
            &[0; 8],
            &self.attributes.to_le_bytes(),
            &[0xe7, 2, 6, 0, 0, 0, 0, 0],
            &self.mrtd,
            &zero,
            &zero,
            &zero,
            self.rtmr.as_flattened(),
            data,
        ];
        let signed = [header, report.concat()].concat();
        let key = &attestation.point()[1..];
        let enclave_data = [0x5a; 32];
        let enclave = enclave(&sha256(&[key, &enclave_data].concat()));
        let chain = [self.certificate(), INTEL.root.appoint(&INTEL.processors, 2), root()];
        let chain: String = chain.iter().map(|it| pem(it)).collect();
        let certified = [
            &enclave[..],
            &self.processor_key().sign(&enclave),
            &32_u16.to_le_bytes(),
            &enclave_data,
            &5_u16.to_le_bytes(),
            &length(chain.as_bytes()),
            chain.as_bytes(),
        ]
        .concat();
        let kind = 6_u16.to_le_bytes();
        let auth =
            [&attestation.sign(&signed)[..], key, &kind, &length(&certified), &certified].concat();
        [&signed[..], &length(&auth), &auth].concat()
    }

    fn processor_key(&self) -> PrivateKey {
        PrivateKey::p256(&format!("tdx processor {}", self.processor))
    }

    /// The certificate of the processor's key.
    fn certificate(&self) -> Vec<u8> {
        let oid =
            |tail: &str| ObjectIdentifier::new(&format!("{SGX}.{tail}")).unwrap().to_der().unwrap();
        let pair = |tail: &str, value: Vec<u8>| sequence(&[oid(tail), value]);
        let octets = |bytes: &[u8]| OctetStringRef::new(bytes).unwrap().to_der().unwrap();
        let number = |value: u16| Uint::new(&value.to_be_bytes()).unwrap().to_der().unwrap();
        let flag = |value: bool| value.to_der().unwrap();
        let mut tcb: Vec<_> = CPU_SVN
            .iter()
            .enumerate()
            .map(|(place, svn)| pair(&format!("2.{}", place + 1), number(u16::from(*svn))))
            .collect();
        tcb.extend([
            pair("2.17", number(PCE_SVN + u16::from(self.firmware))),
            pair("2.18", octets(&CPU_SVN)),
        ]);
        let [smt, dynamic, cached] = self.settings.map(flag);
        let settings = [pair("7.1", dynamic), pair("7.2", cached), pair("7.3", smt)];
        let content = sequence(&[
            pair("1", octets(&[0xab; 16])),
            pair("2", sequence(&tcb)),
            pair("3", octets(&[0, 0])),
            pair("4", octets(&FMSPC)),
            pair("5", vec![10, 1, 1]),
            pair("6", octets(&[9; 16])),
            pair("7", sequence(&settings)),
        ]);
        let key = self.processor_key();
        let extensions = vec![extension(ObjectIdentifier::new(SGX).unwrap(), false, &content)];
        let subject =
            Subject::new("Simulated SGX PCK Certificate", &key, PROCESSOR + self.processor);
        INTEL.processors.issue(Subject { extensions, ..subject })
    }
}

impl SimulatedMachine for Domain {
    const PLATFORM: Platform = Platform::Tdx;
    type Validator = Tdx;

    fn validator() -> Tdx {
        Tdx::new().require_mrtd(Self::default().mrtd).accept_root(root()).unwrap()
    }

    fn report(&self, data: &[u8; 64]) -> Vec<u8> {
        self.quote(data)
    }

    fn endorsements(&self) -> Endorsements {
        self.collateral.as_ref().map(TcbEvaluation::endorsements).unwrap_or_default()
    }
}

/// The content of collateral. By default the processor is up to date.
#[derive(Clone, Debug)]
pub struct TcbEvaluation {
    /// The validity of all its parts.
    pub validity: Validity,
    /// The `tcbEvaluationDataNumber`.
    pub evaluation: u32,
    /// The dates of the updates of the firmware, oldest first. A processor that lacks one is out of date.
    pub updates: Vec<Timestamp>,
    /// The status of the latest firmware.
    pub status: &'static str,
    /// Flaws of that firmware.
    pub advisories: Vec<&'static str>,
    /// The keys of all processors are revoked.
    pub is_revoked: bool,
    /// The keys of these processors are.
    pub revoked: Vec<u8>,
}

impl Default for TcbEvaluation {
    fn default() -> Self {
        Self {
            validity: Validity::long(),
            evaluation: 20,
            updates: Vec::new(),
            status: "UpToDate",
            advisories: Vec::new(),
            is_revoked: false,
            revoked: Vec::new(),
        }
    }
}

impl TcbEvaluation {
    /// Returns a store that holds the collateral.
    #[must_use]
    pub fn endorsements(&self) -> Endorsements {
        let endorsements = Endorsements::new();
        endorsements.add(&self.collateral()).unwrap();
        endorsements
    }

    /// Returns the signed collateral as JSON.
    #[must_use]
    pub fn collateral(&self) -> Vec<u8> {
        let date = |date: Timestamp| format!("{date:.0}");
        let (issued, next) = (date(self.validity.from), date(self.validity.until));
        let components =
            |versions: &[u8]| versions.iter().map(|svn| json!({ "svn": svn })).collect::<Vec<_>>();
        let released = [self.validity.from].into_iter().chain(self.updates.iter().copied());
        let mut levels = Vec::from_iter(released.zip(PCE_SVN..).map(|(released, svn)| {
            let is_latest = usize::from(svn - PCE_SVN) == self.updates.len();
            json!({
                "tcb": {
                    "sgxtcbcomponents": components(&CPU_SVN), "pcesvn": svn,
                    "tdxtcbcomponents": components(&TEE_TCB_SVN),
                },
                "tcbDate": date(released), "advisoryIDs": self.advisories,
                "tcbStatus": if is_latest { self.status } else { "OutOfDate" },
            })
        }));
        levels.reverse();

        let tcb_info = json!({
            "id": "TDX", "version": 3, "issueDate": issued, "nextUpdate": next,
            "fmspc": hex(&FMSPC), "pceId": "0000", "tcbType": 0,
            "tcbEvaluationDataNumber": self.evaluation,
            "tdxModule": {
                "mrsigner": hex(&[0; 48]), "attributes": hex(&[0; 8]), "attributesMask": hex(&[0xff; 8]),
            },
            "tcbLevels": levels,
        });
        let identity = json!({
            "id": "TD_QE", "version": 2, "issueDate": issued, "nextUpdate": next,
            "tcbEvaluationDataNumber": self.evaluation,
            "miscselect": hex(&[0; 4]), "miscselectMask": hex(&[0xff; 4]),
            "attributes": "11000000000000000000000000000000",
            "attributesMask": "FBFFFFFFFFFFFFFF0000000000000000",
            "mrsigner": hex(&ENCLAVE_SIGNER), "isvprodid": 2,
            "tcbLevels": [{ "tcb": { "isvsvn": 4 }, "tcbDate": issued, "tcbStatus": "UpToDate" }],
        });
        let (tcb_info, identity) = (tcb_info.to_string(), identity.to_string());
        let signer = Subject::new("Simulated SGX TCB Signing", &INTEL.signer, 3);
        let chain = pem(&INTEL.root.issue(signer)) + &pem(&root());
        let revoked =
            (0..PROCESSORS).filter(|number| self.is_revoked || self.revoked.contains(number));
        let revoked = Vec::from_iter(revoked.map(|number| PROCESSOR + number));
        let collateral = json!({
            "pck_crl_issuer_chain": pem(&INTEL.root.appoint(&INTEL.processors, 2)) + &pem(&root()),
            "root_ca_crl": hex(&INTEL.root.revocations(&[], self.validity)),
            "pck_crl": hex(&INTEL.processors.revocations(&revoked, self.validity)),
            "tcb_info_issuer_chain": chain,
            "tcb_info_signature": hex(&INTEL.signer.sign(tcb_info.as_bytes())),
            "tcb_info": tcb_info,
            "qe_identity_issuer_chain": chain,
            "qe_identity_signature": hex(&INTEL.signer.sign(identity.as_bytes())),
            "qe_identity": identity,
        });
        collateral.to_string().into()
    }
}

/// The report of the enclave that makes quotes, which names the key that signs them.
fn enclave(key: &[u8; 32]) -> Vec<u8> {
    let parts: [&[u8]; 14] = [
        &[1; 16],
        &[0; 4],
        &[0; 28],
        &[0x11],
        &[0; 15],
        &[3; 32],
        &[0; 32],
        &ENCLAVE_SIGNER,
        &[0; 96],
        &2_u16.to_le_bytes(),
        &4_u16.to_le_bytes(),
        &[0; 60],
        key,
        &[0; 32],
    ];
    parts.concat()
}

fn sha256(content: &[u8]) -> [u8; 32] {
    use rsa::sha2::{Digest, Sha256};
    Sha256::digest(content).into()
}

fn length(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).unwrap().to_le_bytes()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02X}")).collect()
}

fn pem(der: &[u8]) -> String {
    use x509_cert::der::{Decode, EncodePem, pem::LineEnding};
    x509_cert::Certificate::from_der(der).unwrap().to_pem(LineEnding::LF).unwrap()
}
