//! Reads secrets, tickets and values from files.

use std::{
    convert::Infallible,
    fmt::Display,
    fs::File,
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use clap::builder::{PathBufValueParser, TypedValueParser};
use mosaik::private::command::text::{self, KEY_FILE_MIB};

use crate::output::Output;

/// The largest file of a value, in MiB.
const MAX_VALUE_MIB: u64 = 64;

/// Returns the text of a key or a ticket.
pub fn read(path: &Path) -> anyhow::Result<String> {
    Ok(text::clean(&read_text(path, KEY_FILE_MIB)?).to_owned())
}

/// Parses an argument that is a name.
pub fn name(text: &str) -> Result<String, Infallible> {
    Ok(text::clean(text).to_owned())
}

/// Returns the parser of an argument that is a path.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path| text::path(&path))
}

/// Returns the secret in a file.
pub fn read_secret(path: &Path, out: &Output) -> anyhow::Result<String> {
    secret(path.display(), &read_text(path, KEY_FILE_MIB)?, out)
}

/// Returns the secret in a text from `source`, with a note on what is dropped from it.
pub fn secret(source: impl Display, text: &str, out: &Output) -> anyhow::Result<String> {
    let secret = text::secret(&source, text, text::is_exact()?, |warning| out.note(warning));
    secret.with_context(|| format!("cannot read {source}"))
}

/// Replaces each `@FILE` by the text of that file, and `-` by standard input.
pub fn expand(values: &mut [String]) -> anyhow::Result<()> {
    let inputs = values.iter().filter(|value| matches!(value.as_str(), "-" | "@-")).count();
    ensure!(inputs <= 1, "only one argument can come from standard input");

    for value in values {
        if let Some(path) = value.strip_prefix('@').or((value == "-").then_some("-")) {
            let text = read_text(Path::new(path), MAX_VALUE_MIB);
            *value = text.with_context(|| {
                format!("`{value}` names a file; as a text, write it '\"{value}\"'")
            })?;
        }
    }
    Ok(())
}

/// Returns the text of a file, or of standard input for `-`, without a byte order mark and without
/// the line end that editors append.
fn read_text(path: &Path, max_mib: u64) -> anyhow::Result<String> {
    let path = text::path(path);
    let text = match path == Path::new("-") {
        true => text::read(io::stdin(), max_mib),
        false => File::open(&path).and_then(|file| text::read(file, max_mib)),
    };
    let name = path.display();
    let text = text.with_context(|| format!("cannot read {name}"))?;

    let text = text::content(&text);
    ensure!(!text.is_empty(), "{name} is empty");
    Ok(text.to_owned())
}
