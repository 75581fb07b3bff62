//! The journal as a `#[group_state]`: its first version, and one for each kind of change.

use std::fmt;

use clap::ValueEnum;
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::super::journal::{Extent, JournalMachine, MARK};

/// A change of the journal's types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
pub enum TypeChange {
    /// A new field with a default
    Field,
    /// A new command
    Command,
    /// A field renamed, with an alias
    Rename,
    /// An integer widened, with `compatible_with`
    Widen,
    /// A new variant, with `compatible_with`
    Variant,
    /// Other types, with `migrate`
    Migrate,
    /// A new field, and the switch is held by hand
    ByHand,
    /// A new field without a default: the rollout must stop at its first node
    Required,
}

impl TypeChange {
    /// Returns each change but `Required` for consecutive seeds.
    pub(crate) fn in_turn(seed: u64) -> Self {
        Self::value_variants()[(seed % Self::Required as u64) as usize]
    }

    /// Returns the nodes in order, each with true for the new program: forwards, or half way and
    /// back, or both.
    pub(crate) fn deployments(self, nodes: usize, rng: &mut StdRng) -> Vec<(usize, bool)> {
        let farthest = match self {
            Self::ByHand => nodes,
            // A majority would migrate the group.
            Self::Migrate => (nodes - 1) / 2,
            Self::Required => return vec![(0, true), (0, false)],
            _ => nodes - 1,
        };
        let (goes_back, goes_on) =
            [(false, true), (false, true), (true, false), (true, true)][rng.random_range(0..4)];
        let (mut order, mut all) = (Vec::from_iter(0..nodes), Vec::new());
        if goes_back {
            order.shuffle(rng);
            let half = &order[..rng.random_range(1..=farthest)];
            all.extend(half.iter().map(|node| (*node, true)));
            all.extend(half.iter().rev().map(|node| (*node, false)));
        }
        if goes_on {
            order.shuffle(rng);
            all.extend(order.iter().map(|node| (*node, true)));
        }
        all
    }
}

impl fmt::Display for TypeChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::faults::name(*self))
    }
}

/// One version of the journal.
pub trait JournalVersion: JournalMachine {
    type Entry: Copy + From<u64> + Into<u64> + Serialize + DeserializeOwned + Send + Sync + 'static;
}

/// Evaluates `$body` with `$machine` as the journal after a change, or the first one for `None`.
macro_rules! with_version {
    ($change:expr, |$machine:ident| $body:expr) => {
        $crate::campaign::groups::with_version!($change, $machine, $body,
            Field field, Command command, Rename rename, Widen widen, Variant variant,
            Migrate migrate, ByHand field, Required required)
    };
    ($change:expr, $machine:ident, $body:expr, $($variant:ident $module:ident),*) => {{
        use $crate::campaign::groups::versions;
        match $change {
            None => {
                type $machine = versions::first::Journal;
                $body
            }
            $(Some(versions::TypeChange::$variant) => {
                type $machine = versions::$module::Journal;
                $body
            })*
        }
    }};
}
pub(crate) use with_version;

/// Declares a version: the options of its machine, its type `Entry`, and the conversions between that
/// and a number. `marked` names a further command for the marked entries.
macro_rules! version {
    (
        $module:ident($($options:tt)*), marks: $marks:literal, $(marked: $method:ident $variant:ident,)?
        struct Entry $fields:tt
        |$number:ident| $to_entry:expr, |$entry:ident| $to_number:expr $(, $item:item)?
    ) => {
        pub mod $module {
            use super::*;

            #[mosaik::data]
            #[derive(Clone, Copy, Debug)]
            pub struct Entry $fields

            $($item)?

            impl From<u64> for Entry {
                fn from($number: u64) -> Self {
                    $to_entry
                }
            }

            impl From<Entry> for u64 {
                fn from($entry: Entry) -> Self {
                    $to_number
                }
            }

            #[mosaik::group_state("tests.versioned", quorum = 3, $($options)*)]
            #[derive(Clone, Default)]
            pub struct Journal {
                pub entries: Vec<Entry>,
                pub extent: Extent,
            }

            #[mosaik::group_state]
            impl Journal {
                pub fn append(&mut self, entry: Entry) -> Extent {
                    self.extent = self.extent.with(entry.into());
                    self.entries.push(entry);
                    self.extent
                }

                $(pub fn $method(&mut self, entry: Entry) -> Extent {
                    self.append(entry)
                })?

                pub fn summary(&self) -> Extent {
                    self.extent
                }
            }

            impl JournalVersion for Journal {
                type Entry = Entry;
            }

            impl JournalMachine for Journal {
                const MARKS: bool = $marks;
                const QUERY: JournalQuery = JournalQuery::Summary {};

                fn command(number: u64) -> JournalCommand {
                    let entry = number.into();
                    $(if number & MARK != 0 {
                        return JournalCommand::$variant { entry };
                    })?
                    JournalCommand::Append { entry }
                }

                fn of_response(response: &JournalReply) -> Extent {
                    match response {
                        JournalReply::Append(extent) $(| JournalReply::$variant(extent))? => *extent,
                    }
                }

                fn of_result(JournalAnswer::Summary(extent): &JournalAnswer) -> Extent {
                    *extent
                }

                fn entries(&self) -> Vec<u64> {
                    self.entries.iter().copied().map(u64::from).collect()
                }
            }
        }
    };
}

#[mosaik::data]
#[derive(Clone, Copy, Debug)]
pub enum EntryKind {
    Plain,
}

fn client(number: u64) -> u32 {
    ((number & !MARK) >> 32) as u32
}

fn number(client: u32, sequence: impl Into<u64>, is_marked: bool) -> u64 {
    u64::from(client) << 32 | sequence.into() | if is_marked { MARK } else { 0 }
}

version! {
    first(), marks: false,
    struct Entry { client: u32, sequence: u32, kind: EntryKind }
    |it| Self { client: client(it), sequence: it as u32, kind: EntryKind::Plain },
    |it| number(it.client, it.sequence, false)
}

version! {
    field(), marks: true,
    struct Entry { client: u32, #[serde(default)] is_marked: bool, sequence: u32, kind: EntryKind }
    |it| Self { client: client(it), is_marked: it >= MARK, sequence: it as u32, kind: EntryKind::Plain },
    |it| number(it.client, it.sequence, it.is_marked)
}

version! {
    command(), marks: true, marked: append_marked AppendMarked,
    struct Entry { client: u32, sequence: u32, kind: EntryKind }
    |it| Self { client: (it >> 32) as u32, sequence: it as u32, kind: EntryKind::Plain },
    |it| number(it.client, it.sequence, false)
}

version! {
    rename(), marks: false,
    struct Entry { #[serde(alias = "sequence")] count: u32, client: u32, kind: EntryKind }
    |it| Self { count: it as u32, client: client(it), kind: EntryKind::Plain },
    |it| number(it.client, it.count, false)
}

version! {
    widen(version = 1, compatible_with = 0), marks: true,
    struct Entry { client: u32, sequence: u64, kind: EntryKind }
    |it| Self { client: client(it), sequence: number(0, it as u32, it >= MARK), kind: EntryKind::Plain },
    |it| number(it.client, it.sequence, false)
}

version! {
    variant(version = 1, compatible_with = 0), marks: true,
    struct Entry { client: u32, sequence: u32, kind: EntryKind }
    |it| {
        let kind = if it >= MARK { EntryKind::Marked } else { EntryKind::Plain };
        Self { client: client(it), sequence: it as u32, kind }
    },
    |it| number(it.client, it.sequence, matches!(it.kind, EntryKind::Marked)),
    #[mosaik::data]
    #[derive(Clone, Copy, Debug)]
    pub enum EntryKind { Marked, Plain }
}

version! {
    migrate(version = 1, migrate = |old: first::Journal| Journal {
        entries: old.entries().into_iter().map(Entry::from).collect(),
        extent: old.extent,
    }), marks: true,
    struct Entry { bytes: [u8; 8] }
    |it| Self { bytes: it.to_le_bytes() },
    |it| u64::from_le_bytes(it.bytes)
}

version! {
    required(), marks: true,
    struct Entry { client: u32, sequence: u32, kind: EntryKind, is_marked: bool }
    |it| Self { client: client(it), sequence: it as u32, kind: EntryKind::Plain, is_marked: it >= MARK },
    |it| number(it.client, it.sequence, it.is_marked)
}
