//! The lock file of [`assert_compatible!`](crate::testing::assert_compatible): the types that a
//! program has deployed, and the check that today's can replace them.

mod declaration;
mod entry;
mod verdict;

use std::{env, fs, io, path::Path};

pub use self::declaration::*;
use self::{entry::LockEntry, verdict::compare};
use crate::util::outline::Outline;

const VARIABLE: &str = "MOSAIK_UPDATE_LOCK";
const COMMENT: &str = "# The types that nodes exchange, for `mosaik::testing::assert_compatible!`.\n\
    # To update this file, run that test with MOSAIK_UPDATE_LOCK=1.\n";
/// The first line that is no comment. The number rises if an existing line changes its meaning.
const FORMAT: &str = "format 1";

#[doc(hidden)]
#[macro_export]
macro_rules! __assert_compatible {
    ($file:expr, $declarations:tt $(,)?) => {
        $crate::private::lock::assert(
            &$crate::private::std::path::Path::new($crate::private::core::env!(
                "CARGO_MANIFEST_DIR"
            ))
            .join($file),
            &$crate::__lock_declarations!($declarations),
        )
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __lock_declarations {
    ([$($declaration:ty $(as $kind:ident)?),+ $(,)?]) => {
        [$($crate::private::lock::declaration_of::<$declaration, _>(
            $crate::private::core::marker::PhantomData $(::<$crate::private::lock::kind::$kind>)?
        )),+]
    };
}

/// Runs [`check`] with the request of the environment.
///
/// # Panics
/// If the check fails.
#[track_caller]
pub fn assert(file: &Path, declarations: &[LockDeclaration]) {
    let request = env::var_os(VARIABLE).unwrap_or_default();
    match check(file, declarations, &request.to_string_lossy()) {
        Ok(changes) => eprint!("{changes}"),
        Err(failure) => panic!("{}: {failure}", file.display()),
    }
}

/// Compares the declarations with a file. `request` is the value of `MOSAIK_UPDATE_LOCK`. Returns the
/// changes that were written, one in each line.
///
/// # Errors
/// The message for the user, unless the file matches the declarations or was rewritten.
pub fn check(
    file: &Path,
    declarations: &[LockDeclaration],
    request: &str,
) -> Result<String, String> {
    let (may_write, is_forced) = match request {
        "" | "0" => (false, false),
        "1" => (true, false),
        "force" => (true, true),
        other => return Err(format!("{VARIABLE} is `1` or `force`, not `{other}`")),
    };

    let declarations = sorted(declarations)?;
    let locked = read_locked(file, may_write, is_forced)?;

    let verdicts = compare(&locked, &declarations);
    let list = |is_wanted: fn(&Result<String, String>) -> bool| -> String {
        let wanted = verdicts.iter().filter(|verdict| is_wanted(verdict));
        wanted.map(|(Ok(text) | Err(text))| format!("- {text}\n")).collect()
    };
    let changes = list(|_| true);
    let refusals = list(Result::is_err);

    if !refusals.is_empty() && !is_forced {
        return Err(format!(
            "these changes cannot be rolled out:\n{refusals}If no node and no stored data has the \
             locked types, accept them with {VARIABLE}=force."
        ));
    }
    if changes.is_empty() {
        return Ok(changes);
    }
    // A file that falls behind would miss a later change of the parts that are new now.
    if !may_write {
        return Err(format!(
            "these changes can be rolled out, and are not in the file yet:\n{changes}Run this test \
             with {VARIABLE}=1, and commit the file."
        ));
    }

    let entries =
        declarations.iter().map(|declaration| format!("\n{}", declaration.entry.outline()));
    let text = format!("{COMMENT}{FORMAT}\n{}", entries.collect::<String>());
    fs::write(file, text).map_err(|error| format!("the file cannot be written: {error}"))?;
    Ok(changes)
}

/// Reads the file's entries. A missing file counts as empty if it may be written, and a damaged one
/// if the update is forced.
fn read_locked(file: &Path, may_write: bool, is_forced: bool) -> Result<Vec<LockEntry>, String> {
    let bytes = match fs::read(file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.to_string()),
        Err(_) if may_write => return Ok(Vec::new()),
        Err(_) => {
            return Err(format!(
                "the file is missing; run this test with {VARIABLE}=1, and commit the file"
            ));
        }
    };

    match parse(&bytes) {
        Ok(locked) => Ok(locked),
        Err(_) if is_forced => Ok(Vec::new()),
        Err(damage) => Err(format!(
            "{damage}; restore the file from version control, or replace it unchecked with \
             {VARIABLE}=force"
        )),
    }
}

/// Sorts the declarations as the file does. Two that say the same, such as the two sides of a stream,
/// become one.
fn sorted(declarations: &[LockDeclaration]) -> Result<Vec<&LockDeclaration>, String> {
    let mut sorted = Vec::from_iter(declarations);
    sorted.sort_by_key(|listed| (&listed.entry.kind, &listed.entry.name, listed.entry.id));

    let mut unique: Vec<&LockDeclaration> = Vec::new();
    for declaration in sorted {
        let entry = &declaration.entry;
        if entry.parts.is_empty() {
            return Err(format!(
                "the types of {entry} have no schema or are too large, so they cannot be checked; \
                 remove it from the list"
            ));
        }
        match unique.iter().find(|known| known.entry.is_same_declaration(entry)) {
            None => unique.push(declaration),
            Some(known) if known.entry.has_same_types(entry) => {}
            Some(_) => {
                return Err(format!("{entry} is listed twice, with different types; remove one"));
            }
        }
    }
    Ok(unique)
}

fn parse(bytes: &[u8]) -> Result<Vec<LockEntry>, Box<dyn std::error::Error>> {
    match &Outline::parse(str::from_utf8(bytes)?)?[..] {
        [format, entries @ ..] if format.text == FORMAT => {
            Ok(entries.iter().map(LockEntry::read).collect::<Result<_, _>>()?)
        }
        _ => Err(format!("it does not begin with `{FORMAT}`").into()),
    }
}
