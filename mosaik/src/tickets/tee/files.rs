//! Reads certificates and collateral as people save them.

use std::io;

use x509_cert::{Certificate, der::Decode};

use crate::system::text;

/// The first byte of a DER sequence.
const SEQUENCE: u8 = 0x30;
const PEM_BEGIN: &str = "-----BEGIN ";

/// Returns the clean text of a file. The comments around PEM blocks may be in any encoding.
pub(super) fn text(content: &[u8]) -> String {
    let text = text::read(content, 1).unwrap_or_else(|_| String::from_utf8_lossy(content).into());
    text::clean(&text).to_owned()
}

/// Returns the DER objects in a file of PEM or DER; none if a block is damaged or cut off.
pub(super) fn objects(content: &[u8]) -> Vec<Vec<u8>> {
    if content.first() == Some(&SEQUENCE) {
        return vec![content.to_vec()];
    }

    let text = text(content);
    // The parser ignores a last block that has no end.
    let blocks = pem::parse_many(&text).ok();
    let blocks = blocks.filter(|blocks| blocks.len() == text.matches(PEM_BEGIN).count());
    blocks.into_iter().flatten().map(pem::Pem::into_contents).collect()
}

/// Returns true if a file's name or content is that of an endorsement of an enabled platform.
/// Hidden files, such as macOS adds, never do.
pub(super) fn resembles_endorsement(name: &str, content: &[u8]) -> bool {
    let name = name.to_lowercase();
    let text = text(content);
    let has_extension =
        |all: &[&str]| name.rsplit_once('.').is_some_and(|(_, extension)| all.contains(&extension));
    let is_intel = has_extension(&["json"]) || text.starts_with('{');
    let is_amd = name.starts_with("snp-")
        || has_extension(&["cer", "crl", "crt", "der", "pem"])
        || matches!(content, [SEQUENCE, 0x81..=0x83, ..])
        || text.contains(PEM_BEGIN);
    !name.starts_with('.') && (cfg!(feature = "tdx") && is_intel || cfg!(feature = "snp") && is_amd)
}

/// Returns the self-issued certificate in a file, which may hold a whole chain.
pub(super) fn root(content: &[u8]) -> io::Result<Vec<u8>> {
    let is_root = |der: &Vec<u8>| {
        Certificate::from_der(der).is_ok_and(|parsed| {
            parsed.tbs_certificate().issuer() == parsed.tbs_certificate().subject()
        })
    };
    objects(content).into_iter().find(is_root).ok_or_else(no_root)
}

pub(super) fn no_root() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "expected a self-signed certificate, as PEM or DER")
}
