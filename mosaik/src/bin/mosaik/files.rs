//! Reads secrets, tickets and values from files.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use anyhow::{Context, ensure};

/// The largest file of a key or a ticket, and of a value, in MiB.
const MAX_KEY_MIB: u64 = 1;
const MAX_VALUE_MIB: u64 = 64;

/// Returns the text of a key or a ticket.
pub fn read(path: &Path) -> anyhow::Result<String> {
    read_text(path, MAX_KEY_MIB, "key or ticket")
}

/// Replaces each `@FILE` by the text of that file, and `-` by standard input.
pub fn expand(values: &mut [String]) -> anyhow::Result<()> {
    let inputs = values.iter().filter(|it| matches!(it.as_str(), "-" | "@-")).count();
    ensure!(inputs <= 1, "only one argument can come from standard input");
    for value in values {
        if let Some(path) = value.strip_prefix('@').or((value == "-").then_some("-")) {
            let text = read_text(Path::new(path), MAX_VALUE_MIB, "value");
            *value = text.with_context(|| {
                format!("`{value}` names a file; as a text, write it '\"{value}\"'")
            })?;
        }
    }
    Ok(())
}

/// Returns the text of a file, or of standard input for `-`, without a byte order mark and without
/// the line end that editors append.
fn read_text(path: &Path, max_mib: u64, what: &str) -> anyhow::Result<String> {
    let (mut bytes, limit) = (Vec::new(), max_mib << 20);
    let read = match path == Path::new("-") {
        true => io::stdin().take(limit + 1).read_to_end(&mut bytes),
        false => File::open(path).and_then(|it| it.take(limit + 1).read_to_end(&mut bytes)),
    };
    let name = path.display();
    let length = read.with_context(|| format!("cannot read {name}"))?;
    ensure!(length as u64 <= limit, "{name} is larger than {max_mib} MiB, so it is no {what}");
    let text = match &bytes[..] {
        // PowerShell's `>` writes UTF-16.
        [0xff, 0xfe, rest @ ..] => {
            let units = rest.as_chunks::<2>().0.iter().map(|unit| u16::from_le_bytes(*unit));
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        _ => String::from_utf8(bytes).ok(),
    };
    let text: String = text.with_context(|| format!("{name} is not text"))?;
    let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    ensure!(!text.is_empty(), "{name} is empty");
    Ok(text.to_owned())
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let digit = |digit: u8| char::from(digit).to_digit(16);
    pairs.iter().map(|[high, low]| u8::try_from(digit(*high)? << 4 | digit(*low)?).ok()).collect()
}
