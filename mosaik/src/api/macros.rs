//! The bang macros at the crate's root. They are `macro_rules!` so that `$crate` tells the
//! procedural ones where this crate is, however it was renamed.

/// The [`UniqueId`](crate::UniqueId) of a string literal, hashed at compile time.
///
/// 64 hexadecimal digits are the id itself; other text, of at most 1,024 bytes, is hashed, as
/// `UniqueId::from` does at run time.
///
/// ```
/// use mosaik::{UniqueId, unique_id};
///
/// const PRICES: UniqueId = unique_id!("prices");
/// assert_eq!(PRICES, UniqueId::from("prices"));
/// ```
#[macro_export]
macro_rules! unique_id {
    ($($text:tt)*) => { $crate::private::__id!($crate, unique_id, $($text)*) };
}

/// The [`Tag`](crate::Tag) of a string literal. It is hashed at compile time, or at run time if it
/// interpolates variables as `format!` does.
///
/// ```
/// use mosaik::{Tag, tag};
///
/// const MATCHER: Tag = tag!("matcher");
/// assert_eq!(MATCHER, Tag::from("matcher"));
///
/// let zone = "eu";
/// assert_eq!(tag!("zone={zone}"), Tag::from("zone=eu"));
/// ```
#[macro_export]
macro_rules! tag {
    ($($text:tt)*) => { $crate::private::__id!($crate, tag, $($text)*) };
}

/// Declares a collection under a name: what it is, and how it is opened.
///
/// ```text
/// collection!(ATTR* VIS? (reader | writer)? NAME GENERICS? = TYPE, ID (, OPTION: VALUE)* ,?)
/// ```
///
/// | Option | Meaning |
/// |---|---|
/// | `require_ticket: validator` | what the tickets of all members must pass; repeatable |
/// | `zone: "billing"` | the trust zone that it is in |
/// | `ready: false` | the node's [readiness](crate::network::Readiness) does not depend on it |
/// | `keep: "7d"` | a limit on the items of a [`Topic`](crate::collections::Topic), as for an outbox; repeatable |
/// | `upgrade: "by-hand"` | the [switch](crate::guide::upgrading) to compatible newer types waits for an operator |
/// | `version: 1` | raised by one for each migration; 0 if not given |
/// | `migrate: Map<u32, u64> => from_v0` | the previous type, and a function from its state to the next; repeatable, oldest first |
///
/// `NAME` becomes a type without values, whose `reader`, `online_reader`, `writer` and `online_writer`
/// open the collection. With a side in front of the name, other crates can open only that side.
/// Unless that side is `reader`, [`ConnectStruct`](crate::collections::ConnectStruct) adds `client`.
///
/// `ID` is a string literal (hashed at compile time; 64 hexadecimal digits are the id itself) or an
/// expression that is a [`UniqueId`](crate::UniqueId).
///
/// ```
/// use mosaik::{Network, collection, collections::Map};
///
/// collection!(
///     /// The score of each player.
///     pub Scores = Map<String, u64>, "game.scores"
/// );
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("collection-docs").offline().build().await?;
/// let scores = Scores::online_writer(&network).await;
/// scores.insert("alice".into(), 100).await?;
/// assert_eq!(Scores::reader(&network).len(), 1);
/// # Ok(())
/// # }
/// ```
#[macro_export]
macro_rules! collection {
    ($($declaration:tt)*) => { $crate::private::__declare_collection!($crate, $($declaration)*); };
}
