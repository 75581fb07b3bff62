//! Reads certificates and collateral as people save them.

use std::{borrow::Cow, io};

use x509_cert::{Certificate, der::Decode};

/// The first byte of a DER sequence.
const SEQUENCE: u8 = 0x30;

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes.
pub(super) fn text(content: &[u8]) -> Cow<'_, str> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units).into()
    };
    match content {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8_lossy(rest),
    }
}

/// Returns the DER objects in a file of PEM or DER.
pub(super) fn objects(content: &[u8]) -> Vec<Vec<u8>> {
    if content.first() == Some(&SEQUENCE) {
        return vec![content.to_vec()];
    }
    let blocks = pem::parse_many(text(content).as_bytes()).unwrap_or_default();
    blocks.into_iter().map(pem::Pem::into_contents).collect()
}

/// Returns the self-issued certificate in a file, which may hold a whole chain.
pub(super) fn root(content: &[u8]) -> io::Result<Vec<u8>> {
    let is_root = |der: &Vec<u8>| {
        Certificate::from_der(der)
            .is_ok_and(|it| it.tbs_certificate.issuer == it.tbs_certificate.subject)
    };
    objects(content).into_iter().find(is_root).ok_or_else(no_root)
}

pub(super) fn no_root() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "expected a self-signed certificate, as PEM or DER")
}
