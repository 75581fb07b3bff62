//! Reads files, variables and arguments as editors, shells and other systems leave them.

use std::{
    collections::BTreeSet,
    env,
    fmt::Display,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// The variable that makes [`normalize`] keep all bytes. It has no flag, so that older nodes
/// can be given it before their upgrade.
pub(crate) const EXACT: &str = "MOSAIK_EXACT_TEXT";

/// The largest file of a secret, a key or a ticket, in MiB.
pub const KEY_FILE_MIB: u64 = 1;

const BYTE_ORDER_MARK: char = '\u{feff}';
const LINE_END: [char; 2] = ['\r', '\n'];
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Reads a file of a secret, a key or a ticket. See [`read`].
pub(crate) fn read_file(path: &Path) -> io::Result<String> {
    read(File::open(path)?, KEY_FILE_MIB)
}

/// Reads at most `limit_mib` MiB of text in UTF-8, or in UTF-16 with a byte order mark, as
/// PowerShell's `>` writes it. The mark is kept: [`clean`] drops it.
///
/// # Errors
/// Those of `source`, and [`InvalidData`](io::ErrorKind::InvalidData) for more or other bytes.
pub fn read(source: impl Read, limit_mib: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    let limit = limit_mib << 20;
    if source.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(invalid(format!("it is larger than {limit_mib} MiB")));
    }

    let text = match bytes[..] {
        [0xff, 0xfe, ..] => String::from_utf16le(&bytes).ok(),
        [0xfe, 0xff, ..] => String::from_utf16be(&bytes).ok(),
        _ => String::from_utf8(bytes).ok(),
    };
    text.ok_or_else(|| invalid("it is not text; save it as UTF-8"))
}

/// Returns a value without what surrounds it: a byte order mark, white space, and a pair of quotes.
#[must_use]
pub fn clean(text: &str) -> &str {
    let text = text.trim_matches(is_blank);
    let unquoted = QUOTES.iter().find_map(|(open, close)| {
        // The quotes at the ends of `"a","b"` are no pair.
        text.strip_prefix(*open)?.strip_suffix(*close).filter(|inner| !inner.contains(*close))
    });
    unquoted.map_or(text, |inner| inner.trim_matches(is_blank))
}

/// Returns a file's text without the byte order mark and the line end that editors add.
#[must_use]
pub fn content(text: &str) -> &str {
    text.trim_start_matches(BYTE_ORDER_MARK).trim_end_matches(LINE_END)
}

/// Returns the [clean] form of a path, unless something exists under the given one.
#[must_use]
pub fn path(given: &Path) -> PathBuf {
    match given.to_str() {
        Some(text) if given.symlink_metadata().is_err() => PathBuf::from(clean(text)),
        _ => given.to_owned(),
    }
}

/// Reads `true`, `yes`, `on` or `1` and their opposites, in any case.
pub(crate) fn switch(text: &str) -> Result<bool, &'static str> {
    match &*clean(text).to_ascii_lowercase() {
        "0" | "false" | "no" | "off" => Ok(false),
        "1" | "true" | "yes" | "on" => Ok(true),
        _ => Err("expected `true` or `false`"),
    }
}

/// Returns true if this process's environment requires secrets and names byte for byte.
///
/// # Errors
/// If the variable is neither true nor false.
pub fn is_exact() -> io::Result<bool> {
    let value = env::var_os(EXACT).unwrap_or_default();
    match clean(&value.to_string_lossy()) {
        "" => Ok(false),
        text => switch(text).map_err(|error| invalid(format!("{EXACT}: {error}"))),
    }
}

/// Returns the [clean] form of a name or a secret, with line ends as on Unix. Each of its bytes goes
/// into an id, so `warn` gets a description of what was dropped from `source`.
pub(crate) fn normalize(
    source: impl Display,
    text: &str,
    is_exact: bool,
    warn: impl FnOnce(String),
) -> String {
    let cleaned = clean(text).replace("\r\n", "\n");
    if is_exact || cleaned == text {
        return text.to_owned();
    }

    let mut kept = cleaned.chars().peekable();
    let dropped = text.chars().filter(|letter| kept.next_if_eq(letter).is_none());
    let dropped: BTreeSet<_> = dropped.map(describe_dropped).collect();
    warn(format!(
        "{source} has {}, which is dropped. Earlier releases kept it: to stay with their nodes \
         and data, set {EXACT}=true; otherwise remove it from the value",
        Vec::from_iter(dropped).join(" and ")
    ));
    cleaned
}

/// Names a character that [`normalize`] drops.
fn describe_dropped(letter: char) -> &'static str {
    match letter {
        BYTE_ORDER_MARK => "a byte order mark",
        '\r' => "a carriage return",
        '\n' => "a line end",
        _ if is_blank(letter) => "white space",
        _ => "quotes",
    }
}

/// Returns a secret as `normalize` does.
///
/// # Errors
/// If it is empty, or looks like UTF-16 without a byte order mark.
pub fn secret(
    source: impl Display,
    text: &str,
    is_exact: bool,
    warn: impl FnOnce(String),
) -> io::Result<String> {
    match normalize(source, text, is_exact, warn) {
        secret if secret.is_empty() => Err(invalid("it is empty")),
        secret if secret.contains('\0') && !is_exact => Err(invalid(format!(
            "it has zero bytes, as UTF-16 does; save it as UTF-8, or set {EXACT}=true"
        ))),
        secret => Ok(secret),
    }
}

/// Reads the [secret] in a file, without the line end that editors add. With `keeps_mark`, a byte
/// order mark counts as part of the secret: it is kept if `is_exact`, and else causes a warning.
pub(crate) fn read_secret(
    path: &Path,
    keeps_mark: bool,
    is_exact: impl FnOnce() -> io::Result<bool>,
    warn: impl FnOnce(String),
) -> io::Result<String> {
    let text = read_file(path)?;
    let text = if keeps_mark { text.trim_end_matches(LINE_END) } else { content(&text) };
    secret(path.display(), text, is_exact()?, warn)
}

/// Reads the [secret] in a file, and logs what is dropped from it. An error names the file.
pub(crate) fn secret_file(given: &Path) -> io::Result<String> {
    let path = path(given);
    let warn = |warning| tracing::warn!("{warning}");
    read_secret(&path, false, is_exact, warn).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
    })
}

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

fn is_blank(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, BYTE_ORDER_MARK | '\u{200b}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    /// Returns the secret in a file with these bytes, and the warning.
    fn saved(bytes: &[u8], is_exact: bool) -> io::Result<(String, String)> {
        let mut warning = String::new();
        let secret = secret("it", &read(bytes, 1)?, is_exact, |text| warning = text)?;
        Ok((secret, warning))
    }

    #[test]
    fn saved_forms_give_one_secret_and_name_what_is_dropped() {
        for (bytes, dropped) in [
            (b"a b\n".to_vec(), "a line end"),
            (b" a b\t".to_vec(), "white space"),
            ("a b\u{a0}".into(), "white space"),
            (b"'a b'\r".to_vec(), "a carriage return and quotes"),
            ("“a b”".into(), "quotes"),
            ("\u{feff}a b".into(), "a byte order mark"),
            (utf16("\u{feff}a b", u16::to_le_bytes), "a byte order mark"),
            (utf16("\u{feff}a b", u16::to_be_bytes), "a byte order mark"),
        ] {
            let (secret, warning) = saved(&bytes, false).unwrap();
            assert_eq!(secret, "a b");
            assert!(warning.starts_with(&format!("it has {dropped}, which")), "{warning}");
        }
        assert_eq!(saved(b"a\r\nb", false).unwrap().0, "a\nb");
    }

    #[test]
    fn clean_and_exact_secrets_keep_their_bytes() {
        for (text, is_exact) in [("\"a", false), ("'a','b'", false), ("\u{feff}'a' \0", true)] {
            assert_eq!(saved(text.as_bytes(), is_exact).unwrap(), (text.into(), String::new()));
        }
    }

    #[test]
    fn unusable_secret_is_refused_with_its_cause() {
        for (bytes, cause) in [
            (b"\"\" \n".to_vec(), "empty"),
            (utf16("ab", u16::to_le_bytes), "UTF-16"),
            (b"caf\xe9".to_vec(), "not text"),
            (b"\xff\xfea".to_vec(), "not text"),
            (vec![b'a'; (1 << 20) + 1], "larger than 1 MiB"),
        ] {
            let error = saved(&bytes, false).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn path_is_cleaned_unless_it_exists() {
        let root = tempfile::tempdir().unwrap();
        let given = root.path().join("data ");
        assert_eq!(path(&given), root.path().join("data"));
        std::fs::create_dir(&given).unwrap();
        assert_eq!(path(&given), given);
    }
}
