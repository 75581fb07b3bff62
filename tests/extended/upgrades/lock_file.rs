//! The lock file: its verdict on each kind of change to each kind of declaration, and its upkeep.

#![allow(dead_code, reason = "the declarations are only described")]

use std::{collections::BTreeMap, env, fs, path::PathBuf, process::Command};

use mosaik::{
    __lock_declarations as list,
    collections::{Map, Set},
    private::lock::{LockDeclaration, check},
};
use tempfile::TempDir;

struct Lock {
    file: PathBuf,
    _folder: TempDir,
}

impl Lock {
    fn missing() -> Self {
        let folder = TempDir::new().unwrap();
        Self { file: folder.path().join("schemas.lock"), _folder: folder }
    }

    #[track_caller]
    fn of(declarations: &[LockDeclaration]) -> Self {
        let lock = Self::missing();
        lock.run(declarations, "1").unwrap();
        assert_eq!(lock.run(declarations, ""), Ok(String::new()));
        lock
    }

    fn run(&self, declarations: &[LockDeclaration], request: &str) -> Result<String, String> {
        check(&self.file, declarations, request)
    }

    fn text(&self) -> String {
        fs::read_to_string(&self.file).unwrap()
    }
}

/// A verdict, with a part of its message.
#[derive(Clone, Copy, Debug)]
enum Expected<'a> {
    Rolls(&'a str),
    Refused(&'a str),
}

use Expected::{Refused, Rolls};

const ANY_ORDER: Expected = Rolls("deploy in any order");
const CONSUMERS_FIRST: Expected = Rolls("deploy consumers before producers");
const PRODUCERS_FIRST: Expected = Rolls("deploy producers before consumers");
const HANDLERS_FIRST: Expected = Rolls("deploy handlers before callers");
const CALLERS_FIRST: Expected = Rolls("deploy callers before handlers");

/// Checks the verdict on a change, and that only a request that suits it writes the file.
#[track_caller]
fn assert_change(old: &[LockDeclaration], new: &[LockDeclaration], expected: Expected) {
    let (lock, (heading, part, request)) = match expected {
        Rolls(part) => (Lock::of(old), ("can be rolled out", part, "1")),
        Refused(part) => (Lock::of(old), ("cannot be rolled out", part, "force")),
    };
    let (before, message) = (lock.text(), lock.run(new, "").unwrap_err());
    assert!(message.contains(heading) && message.contains(part), "not {expected:?}: {message}");
    if let Refused(_) = expected {
        assert_eq!(lock.run(new, "1"), Err(message));
    }
    assert_eq!(lock.text(), before);
    assert!(lock.run(new, request).unwrap().contains(part));
    assert_eq!(lock.text(), Lock::of(new).text());
}

/// The declarations that carry one version of `Order`: a stream, a request, a response, a group's state,
/// a command, a map's value, and a field of a struct.
type Carriers = [LockDeclaration; 7];

/// Declares a version of `Order` and of its `Unit`, and returns the [`Carriers`].
macro_rules! order {
    ($(#[$attribute:meta])* {$($fields:tt)*} $({$($variants:tt)*})?) => {{
        #[mosaik::stream("orders")]
        #[derive(Clone, Default)]
        $(#[$attribute])*
        struct Order { $($fields)* }

        $(#[mosaik::data]
        #[derive(Clone, Default)]
        enum Unit { #[default] $($variants)* })?

        #[mosaik::function("place")]
        async fn place(order: Order);

        #[mosaik::function("find")]
        async fn find() -> Order;

        #[mosaik::group_state("book", quorum = 1)]
        #[derive(Clone)]
        struct Book { last: Order }

        #[mosaik::group_state]
        impl Book {}

        #[mosaik::group_state("desk", quorum = 1)]
        #[derive(Clone)]
        struct Desk;

        #[mosaik::group_state]
        impl Desk {
            pub fn place(&mut self, order: Order) { let _ = order; }
        }

        mosaik::collection!(Orders = Map<u64, Order>, "orders");

        #[mosaik::replicated("shop")]
        struct Shop { orders: Vec<Order> }

        list!([Order, place, find, Book, Desk, Orders, Shop])
    }};
}

#[track_caller]
fn assert_changes(old: &Carriers, new: &Carriers, expected: [Expected; 7]) {
    for (at, expected) in expected.into_iter().enumerate() {
        assert_change(&old[at..=at], &new[at..=at], expected);
    }
}

fn plain() -> Carriers {
    order!({ id: u32, unit: Unit } { Piece, Box })
}

fn noted() -> Carriers {
    order!({ note: Option<String>, id: u32, #[serde(default)] count: u8, unit: Unit } { Piece, Box })
}

#[test]
fn optional_field_is_added_in_any_order() {
    assert_changes(&plain(), &noted(), [ANY_ORDER; 7]);
}

#[test]
fn optional_field_is_removed_only_where_nothing_stores_it() {
    let held = Refused("note` is in use in the lock file and missing now");
    assert_changes(&noted(), &plain(), [ANY_ORDER, ANY_ORDER, ANY_ORDER, held, held, held, held]);
}

#[test]
fn fields_and_variants_are_reordered_in_any_order() {
    assert_changes(&plain(), &order!({ unit: Unit, id: u32 } { Box, Piece }), [ANY_ORDER; 7]);
}

#[test]
fn rename_needs_an_alias_which_the_file_keeps() {
    let aliased = order!(
        { #[serde(alias = "id")] number: u32, unit: Unit } { Piece, #[serde(alias = "Box")] Crate }
    );
    assert_changes(&plain(), &aliased, [ANY_ORDER; 7]);
    assert_changes(&aliased, &plain(), [ANY_ORDER; 7]);
    let renamed = order!({ id: u32, unit: Unit } { Piece, Crate });
    assert_changes(&plain(), &renamed, [Refused("with `Crate` now and with `Box` in the lock"); 7]);
}

#[test]
fn field_that_replaces_another_is_taken_for_a_rename() {
    let replaced = order!(
        { remark: Option<String>, id: u32, #[serde(default)] count: u8, unit: Unit } { Piece, Box }
    );
    assert_changes(&noted(), &replaced, [Refused("give it `#[serde(alias"); 7]);
}

/// Checks a change after which `wide` has values that [`plain`] lacks, and the change back.
#[track_caller]
fn assert_widens(wide: &Carriers, path: &str) {
    let versioned = Refused("raise `version`, set `compatible_with`");
    let (any, held) = (ANY_ORDER, Refused(path));
    let forwards = [CONSUMERS_FIRST, HANDLERS_FIRST, CALLERS_FIRST, versioned, any, any, any];
    assert_changes(&plain(), wide, forwards);
    let back = [PRODUCERS_FIRST, CALLERS_FIRST, HANDLERS_FIRST, held, held, held, held];
    assert_changes(wide, &plain(), back);
    assert_change(&plain()[..1], &wide[..1], Rolls(path));
}

#[test]
fn added_variant_reaches_its_readers_first() {
    assert_widens(&order!({ id: u32, unit: Unit } { Piece, Box, Pallet }), "unit.Pallet`");
}

#[test]
fn wider_integer_reaches_its_readers_first() {
    assert_widens(&order!({ id: u64, unit: Unit } { Piece, Box }), "id`");
}

#[test]
fn required_field_is_refused_either_way() {
    let required = order!({ id: u32, unit: Unit, owner: String } { Piece, Box });
    let added = "owner` is a string now and no field in the lock file; a field that only one side \
        has must be an `Option`";
    assert_changes(&plain(), &required, [Refused(added); 7]);
    let removed = "owner` is no field now and a string in the lock file";
    assert_changes(&required, &plain(), [Refused(removed); 7]);
}

#[test]
fn other_type_is_refused() {
    let text = order!({ id: String, unit: Unit } { Piece, Box });
    let message = "id` is a string now and u32 in the lock file; keep the type and add a field";
    assert_changes(&plain(), &text, [Refused(message); 7]);
}

#[test]
fn reader_that_denies_unknown_fields_is_replaced_first() {
    let strict = order!(#[serde(deny_unknown_fields)] { id: u32, unit: Unit } { Piece, Box });
    let held = Refused("remove `#[serde(deny_unknown_fields)]` first");
    let expected = [CONSUMERS_FIRST, HANDLERS_FIRST, CALLERS_FIRST, held, held, held, held];
    assert_changes(&strict, &noted(), expected);
}

#[test]
fn keys_and_elements_keep_their_types() {
    let (narrow, wide) =
        (order!({ parts: BTreeMap<u32, u8> }), order!({ parts: BTreeMap<u64, u8> }));
    assert_changes(&narrow, &wide, [Refused("keep the type of a map's key"); 7]);

    mosaik::collection!(Narrow = Map<u32, u8>, "parts");
    mosaik::collection!(Wide = Map<u64, u8>, "parts");
    mosaik::collection!(NarrowSet = Set<u32>, "parts");
    mosaik::collection!(WideSet = Set<u64>, "parts");
    assert_change(&list!([Narrow]), &list!([Wide]), Refused("in the key, "));
    assert_change(&list!([NarrowSet]), &list!([WideSet]), Refused("in the element, "));
    assert_change(&list!([Narrow]), &list!([NarrowSet]), Refused("set \"parts\" is new"));
}

macro_rules! function {
    ($($signature:tt)*) => {{
        #[mosaik::function("divide")]
        async fn divide $($signature)*;
        list!([divide])
    }};
}

#[test]
fn function_gains_only_optional_parameters() {
    let one = function!((a: u32) -> u32);
    let optional = function!((a: u32, b: Option<u32>) -> u32);
    assert_change(&one, &optional, Rolls("deploy handlers before callers"));
    assert_change(&optional, &one, Rolls("deploy callers before handlers"));
    assert_change(&one, &function!((a: u32, b: u32) -> u32), Refused("in the request, "));
    let failing = function!((a: u32) -> Result<u32, String>);
    assert_change(&one, &failing, Refused("in the error, "));
    let streaming = function!((a: u32) -> impl mosaik::futures::Stream<Item = u32>);
    assert_change(&one, &streaming, Refused("needs another name"));
    assert_change(&one, &function!((a: u64) -> u64), Rolls("no order suits all values"));
}

macro_rules! till {
    ($name:ident [$($options:tt)*] $total:ty {$($methods:tt)*}) => {
        #[mosaik::group_state("till", quorum = 3, $($options)*)]
        #[derive(Clone, Default)]
        struct $name { total: $total }

        #[mosaik::group_state]
        impl $name { $($methods)* }
    };
}

till!(Till [] u32 { pub fn add(&mut self, _amount: u32) {} });

#[test]
fn group_gains_commands_and_optional_parameters() {
    till!(Clearing [] u32 { pub fn clear(&mut self) {} pub fn add(&mut self, _amount: u32) {} });
    till!(Noting [] u32 { pub fn add(&mut self, _amount: u32, _note: Option<String>) {} });
    assert_change(&list!([Till]), &list!([Clearing]), ANY_ORDER);
    assert_change(&list!([Till]), &list!([Noting]), ANY_ORDER);
    assert_change(&list!([Clearing]), &list!([Till]), Refused("Clear` is in use in the lock"));
}

#[test]
fn service_keeps_the_type_of_its_key_and_splits_only_by_a_restore() {
    till!(Four [shards = 4, key = u32] u32 { #[key(_at)] pub fn add(&mut self, _at: u32) {} });
    till!(Eight [shards = 8, key = u32] u32 { #[key(_at)] pub fn add(&mut self, _at: u32) {} });
    till!(WideKey [shards = 4, key = u64] u32 { #[key(_at)] pub fn add(&mut self, _at: u64) {} });
    till!(Noting [shards = 4, key = u32] u32 { #[key(_at)] pub fn add(&mut self, _at: u32, _note: Option<u8>) {} });
    till!(Six [shards = 6, key = u32] u32 { #[key(_at)] pub fn add(&mut self, _at: u32) {} });
    till!(Whole [] u32 { pub fn add(&mut self, _at: u32) {} });
    assert_change(&list!([Whole]), &list!([Four]), Rolls("make a backup with --final"));
    assert_change(&list!([Four]), &list!([Eight]), Rolls("make a backup with --final"));
    for other in [list!([Six]), list!([WideKey]), list!([Till])] {
        assert_change(&list!([Four]), &other, Refused("would be in the wrong shards"));
    }
    assert_change(&list!([Four]), &list!([Noting]), ANY_ORDER);
}

#[test]
fn renamed_command_and_parameter_need_aliases() {
    till!(Renamed [] u32 { pub fn deposit(&mut self, _amount: u32) {} });
    till!(Aliased [] u32 {
        #[serde(alias = "add")]
        pub fn deposit(&mut self, #[serde(alias = "_amount")] _cents: u32, #[serde(default)] _fee: u8) {}
    });
    assert_change(&list!([Till]), &list!([Renamed]), Refused("give it `#[serde(alias"));
    assert_change(&list!([Till]), &list!([Aliased]), ANY_ORDER);
}

#[test]
fn verdict_names_what_clients_would_lose() {
    till!(Narrow [] u32 { pub fn total(&self) -> u32 { 0 } });
    till!(Text [] u32 { pub fn total(&self) -> String { String::new() } });
    till!(Silent [] u32 {});
    let broken = "a query fails for clients with the other version: in the answer";
    assert_change(&list!([Narrow]), &list!([Text]), Refused(broken));
    assert_change(&list!([Narrow]), &list!([Silent]), Rolls("For old clients, new nodes lack"));
    let first = Rolls("Replace its clients and readers before that, since they lack the field");
    assert_change(&plain()[5..6], &noted()[5..6], first);
}

#[test]
fn higher_version_needs_compatible_with_or_migrate() {
    till!(Raised [version = 1] u32 { pub fn add(&mut self, _amount: u32) {} });
    till!(Wide [version = 1, compatible_with = 0] u64 { pub fn add(&mut self, _amount: u32) {} });
    till!(Text [version = 2, migrate = |_: Till| Text::default()] String {});
    till!(Unraised [version = 0, migrate = |_: Till| Unraised::default()] String {});
    let till = list!([Till]);
    assert_change(&till, &list!([Raised]), Refused("needs `compatible_with = 0` or `migrate`"));
    assert_change(&till, &list!([Wide]), ANY_ORDER);
    assert_change(&list!([Wide]), &till, Refused("version 1"));
    assert_change(&till, &list!([Text]), Rolls("it migrates from version 0"));
    assert_change(&list!([Wide]), &list!([Text]), Refused("`compatible_with = 1` or `migrate`"));
    assert_change(&till, &list!([Unraised]), Refused("must lead to a higher version"));
}

macro_rules! world {
    ([$($options:tt)*] $($fields:tt)*) => {{
        #[mosaik::replicated("world", $($options)*)]
        struct World { $($fields)* }
        list!([World])
    }};
}

#[test]
fn struct_gains_fields_and_keeps_their_kinds() {
    let one = world!([] players: Set<u64>);
    let two = world!([] motd: String, players: Set<u64>);
    assert_change(&one, &two, ANY_ORDER);
    assert_change(&two, &one, Refused("`motd` is in use in the lock file"));
    assert_change(&one, &world!([] players: Vec<u64>), Refused("`players` is `vec` now and `set`"));
    assert_change(&one, &world!([version = 1] players: Set<u64>), Refused("`migrate`"));
}

#[test]
fn struct_and_collection_migrate_from_the_locked_types() {
    #[mosaik::replicated("world")]
    struct Previous {
        motd: u8,
    }
    let migrated = world!([version = 1, migrate = |_: Previous| World::default()] motd: String);
    assert_change(&list!([Previous]), &migrated, Rolls("it migrates from version 0"));
    assert_change(&world!([] motd: bool), &migrated, Refused("is u8 now and bool in the lock"));

    mosaik::collection!(Narrow = Map<u8, u8>, "parts");
    mosaik::collection!(
        Wide = Map<u64, u8>, "parts", version: 1,
        migrate: Map<u8, u8> => |old| old.map(|key, value| (u64::from(*key), *value)),
    );
    assert_change(&list!([Narrow]), &list!([Wide]), Rolls("it migrates from version 0"));
    assert_change(&list!([Wide]), &list!([Narrow]), Refused("version 1"));
}

#[mosaik::stream("prices", datum = u64)]
struct Prices;

#[mosaik::stream("quotes", datum = u64)]
struct Quotes;

#[test]
fn declarations_come_and_go_but_keep_their_ids() {
    assert_change(&list!([Prices]), &list!([Prices, Quotes]), Rolls("\"quotes\": it is new"));
    assert_change(&list!([Prices, Quotes]), &list!([Prices]), Rolls("\"quotes\": it is gone"));
    assert_change(&list!([Prices]), &list!([Till]), Rolls("\"prices\": it is gone"));
    assert_change(&list!([Prices]), &list!([Quotes]), Refused("stream \"quotes\" is new"));

    let [first, second] = [
        {
            #[mosaik::stream(datum = u64, id = mosaik::unique_id!("first"))]
            struct Rates;

            list!([Rates])
        },
        {
            #[mosaik::stream(datum = u64, id = mosaik::unique_id!("second"))]
            struct Rates;

            list!([Rates])
        },
    ];
    assert_change(&first, &second, Refused("Under another id"));
}

#[test]
fn list_may_repeat_a_declaration_but_not_contradict_it() {
    #[mosaik::stream("prices", datum = u64, only = "consumer")]
    struct PricesIn;

    #[mosaik::stream("prices", datum = String)]
    struct Texts;

    assert_eq!(Lock::of(&list!([Prices, PricesIn])).text(), Lock::of(&list!([Prices])).text());
    let message = Lock::missing().run(&list!([Prices, Texts]), "force").unwrap_err();
    assert!(message.contains("listed twice"), "{message}");
}

#[test]
fn generic_declarations_and_second_names_are_listed() {
    #[mosaik::data]
    struct Price(u32);

    #[mosaik::stream("batches")]
    struct Batch<T>(Vec<T>);

    #[mosaik::stream("latest", datum = Price)]
    struct Latest;

    impl Latest {
        /// The generated code leaves this name to the user.
        fn declaration() {}
    }

    #[mosaik::stream(datum = u8, id = <u8 as mosaik::Datum>::derived_stream_id())]
    struct Numbers;

    #[mosaik::function(id = std::any::type_name::<(double, u8, u16)>())]
    async fn double(request: u8) -> u16;

    mosaik::collection!(Any<T: mosaik::collections::Key> = Set<T>, "any");
    let list = list!([Batch<u8>, Batch<u16>, Latest, Numbers, double, Any<u8>]);
    let text = Lock::of(&list).text();
    let titles: Vec<_> = text.lines().filter(|line| line.ends_with('"')).collect();
    let expected = r#"function "double" set "any" stream "Numbers" stream "batches" stream "batches" stream "latest""#;
    assert_eq!(titles.join(" "), expected);
}

#[test]
fn stream_without_a_schema_is_not_taken_for_checked() {
    struct Opaque;

    impl mosaik::Datum for Opaque {
        type EncodeError = std::convert::Infallible;
        type DecodeError = std::convert::Infallible;

        fn encode(&self) -> Result<mosaik::Bytes, Self::EncodeError> {
            Ok(mosaik::Bytes::new())
        }

        fn decode(_: &[u8]) -> Result<Self, Self::DecodeError> {
            Ok(Self)
        }
    }

    #[mosaik::stream("opaque", datum = Opaque)]
    struct Named;

    for list in [list!([Opaque]), list!([Named])] {
        assert!(Lock::missing().run(&list, "1").unwrap_err().contains("have no schema"));
    }
}

/// Has every form that the file can hold.
mod forms {
    use std::collections::{BTreeMap, BTreeSet};

    #[mosaik::data]
    #[derive(Clone)]
    pub struct Tree(Vec<Tree>);

    #[mosaik::data]
    #[derive(Clone)]
    pub struct Map(u8, bool);

    #[mosaik::data]
    #[derive(Clone)]
    #[serde(deny_unknown_fields, rename = "Set")]
    pub struct Chain {
        next: Option<Box<Chain>>,
    }

    #[mosaik::data]
    #[derive(Clone)]
    pub enum Shape {
        #[serde(alias = "Dot")]
        Point,
        Circle(f32),
        Line(i8, i128),
        Empty {},
        Text {
            #[serde(rename = "größe in %")]
            size: char,
        },
        #[serde(other)]
        Unknown,
    }

    fn seven() -> u16 {
        7
    }

    /// It is also the state of a group.
    #[mosaik::stream("all \"forms\"")]
    #[mosaik::group_state("forms", quorum = 1, version = 3, serde = false)]
    #[derive(Clone)]
    pub struct Forms {
        #[serde(default = "seven", alias = "amount")]
        count: u16,
        lists: (Vec<String>, BTreeSet<u8>, BTreeMap<u64, ()>),
        tuples: ([u8; 32], [u8; 0], (f64,)),
        results: (Result<u8, Map>, Result<Tree, Chain>),
        shape: Option<Shape>,
    }

    #[mosaik::group_state]
    impl Forms {}
}

/// Refuses every value, so that the tracer does not get past it.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "u8")]
struct Picky(u8);

impl TryFrom<u8> for Picky {
    type Error = &'static str;

    fn try_from(_: u8) -> Result<Self, Self::Error> {
        Err("no")
    }
}

#[test]
fn file_is_sorted_and_readable() {
    #[mosaik::replicated("world")]
    struct World {
        scores: Map<String, u64>,
        motd: String,
    }
    mosaik::collection!(Jobs = mosaik::collections::WorkQueue<u8>, mosaik::UniqueId::zero());
    #[mosaik::function("root")]
    async fn root(request: i64) -> Result<f64, String>;

    let expected = r#"# The types that nodes exchange, for `mosaik::testing::assert_compatible!`.
# To update this file, run that test with MOSAIK_UPDATE_LOCK=1.
format 1

function "root"
  request: i64
  response: f64
  error: String

group "till"
  command: TillCommand
    enum TillCommand
      Add {..}
        _amount: u32
  response: TillReply
    enum TillReply
      Add(())
  state: Till
    struct Till
      total: u32
  query: TillQuery
    enum TillQuery
  answer: TillAnswer
    enum TillAnswer

stream "all \"forms\""
  id eb20b8444897bdcd72de05185bde25df8f474f1d80084dcaa0a376693486d053
  item: Forms
    struct Forms
      count | amount: u16 = 0x07
      lists: (Vec<String>, Set<u8>, Map<u64, ()>)
      tuples: ([u8; 32], [(); 0], (f64,))
      results: (Result, Result#2)
      shape: Option<Shape> = None
    enum Result
      Ok(u8)
      Err(struct(u8, bool))
    enum Result#2
      Ok(struct(Vec<^2>))
      Err(Set#2)
    struct Set#2 deny_unknown_fields
      next: Option<Set#2> = None
    enum Shape
      Dot | Point
      Circle(f32)
      Line(i8, i128)
      Empty {..}
      Text {..}
        größe%20in%20%25: char
      Unknown other

struct "world"
  field scores: map
    key: String
    value: u64
  field motd: cell
    value: String

work queue "Jobs"
  id 0000000000000000000000000000000000000000000000000000000000000000
  value: u8
"#;
    assert_eq!(
        Lock::of(&list!([World, Jobs, forms::Forms as stream, root, Till])).text(),
        expected
    );
}

/// The name of a type is part of the file and not of a verdict. So after a rename, the layouts that were
/// read from the file must convert without a difference.
#[test]
fn every_form_is_read_back() {
    let list = list!([forms::Forms as stream, forms::Forms as group]);
    let lock = Lock::of(&list);
    fs::write(&lock.file, lock.text().replace("Forms", "Earlier")).unwrap();
    let changes = lock.run(&list, "1").unwrap();
    assert_eq!(changes.matches("deploy in any order").count(), 2, "{changes}");
}

#[test]
fn type_with_an_unknown_part_stays_while_its_neighbours_change() {
    let old = function!((a: Picky, b: u8) -> u32);
    assert!(Lock::of(&old).text().contains("fingerprint"));
    assert_change(&old, &function!((a: Picky, b: u8) -> u64), CALLERS_FIRST);
}

#[test]
fn line_ends_byte_order_mark_and_comments_make_no_difference() {
    let (old, new) = (plain(), noted());
    let lock = Lock::of(&old);
    let stale = lock.run(&new, "");
    let text = format!("\u{feff}{}\r\n# ours\r\n", lock.text().replace('\n', " \r\n"));
    fs::write(&lock.file, &text).unwrap();
    assert_eq!((lock.run(&old, ""), lock.run(&old, "1")), (Ok(String::new()), Ok(String::new())));
    assert_eq!((lock.run(&new, ""), lock.text()), (stale, text));
}

#[test]
fn damaged_file_is_replaced_only_by_force() {
    let list = list!([Prices]);
    let lock = Lock::of(&list);
    let sound = lock.text();
    let damages = [
        (format!("{sound}<<<<<<< HEAD\n").into_bytes(), "line 7 cannot be read"),
        (sound.replace("u64", "Vec<u64").into(), "line 6 cannot be read"),
        (sound.replace("u64", &"Vec<".repeat(100_000)).into(), "line 6 cannot be read"),
        (sound.replace("  item", "      item").into(), "line 6 cannot be read"),
        (sound.replace("  item: u64", "").into(), "line 5 cannot be read"),
        (sound.replace("format 1", "format 2").into(), "does not begin with `format 1`"),
        (Vec::new(), "does not begin with `format 1`"),
        (vec![0xff, 0xfe], "utf-8"),
    ];
    for (damaged, reason) in damages {
        fs::write(&lock.file, damaged).unwrap();
        let message = lock.run(&list, "1").unwrap_err();
        assert!(message.contains(reason) && message.contains("restore the file"), "{message}");
        lock.run(&list, "force").unwrap();
        assert_eq!(lock.text(), sound);
    }
}

#[test]
fn file_that_lacks_any_letter_fails_with_a_message() {
    let list = list!([forms::Forms as group]);
    let lock = Lock::of(&list);
    let sound = lock.text();
    let body = sound.find("format 1").unwrap();
    for (at, _) in sound.char_indices().filter(|(at, it)| *at >= body && !" \n,".contains(*it)) {
        let mut damaged = sound.clone();
        damaged.remove(at);
        fs::write(&lock.file, &damaged).unwrap();
        assert!(lock.run(&list, "").is_err(), "{damaged}");
    }
}

/// Runs itself as a child process, since a test cannot set a variable.
#[test]
fn macro_follows_the_environment() {
    const FILE: &str = "LOCK_FILE_OF_THE_CHILD";
    if let Some(file) = env::var_os(FILE) {
        return mosaik::testing::assert_compatible!(file, [Prices, Till,],);
    }
    let lock = Lock::missing();
    let run = |request: &str| {
        let mut child = Command::new(env::current_exe().unwrap());
        child.arg("macro_follows_the_environment").env(FILE, &lock.file);
        let output = child.env("MOSAIK_UPDATE_LOCK", request).output().unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    for (request, part) in [("", "schemas.lock: the file is missing"), ("yes", "`1` or `force`")] {
        let (has_passed, output) = run(request);
        assert!(!has_passed && output.contains(part) && !lock.file.exists(), "{output}");
    }
    assert!(run("1").0 && run("").0);
    assert_eq!(lock.text(), Lock::of(&list!([Prices, Till])).text());
}
