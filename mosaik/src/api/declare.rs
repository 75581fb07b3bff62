//! Function-like forms of the attribute macros, for types that already exist.
//!
//! The crate root exports the attributes, and a module can hold only one macro of each name.

/// Declares a stream of an existing type under a name of its own.
///
/// ```text
/// stream!(ATTR* VIS? (producer | consumer)? NAME GENERICS? = ITEM (, ID)? (, ENTRY)* ,?)
/// ```
///
/// `NAME` becomes a type without values, with the constructors of
/// [`#[stream]`](macro@crate::stream): `producer`, `consumer`, `online_producer`,
/// `online_consumer`. With a side in front of the name only that side is declared.
/// [`Streams::producer_for`](crate::streams::Streams::producer_for) and `consumer_for` return builders
/// with the declared options.
///
/// `ID` is a string literal (hashed at compile time; 64 hexadecimal digits are the id itself) or
/// an expression that converts into a [`StreamId`](crate::StreamId); without one the item's own
/// is used.
///
/// `ENTRY` is `(producer | consumer)? KEY: EXPR`:
///
/// | Key | Configures |
/// |---|---|
/// | `require: \|peer\| …` | what a peer must satisfy. The side in front names *who must satisfy it*: `consumer require` is checked by the producer. Without one both sides check. Repeatable; all must hold |
/// | `require_ticket: validator` | what the tickets of a peer must pass; the side in front names *who must have them*, as with `require` |
/// | `zone: "billing"` | the trust zone that it is in: a name that `network.zones()` knows, or a `TrustZone` |
/// | `online_when: \|c\| …` | when the side is online; without a side in front, both |
/// | `max_consumers: 8`, `buffer_size: 1024` | the producer |
/// | `disconnect_lagging: true` | the producer: a consumer that is further behind is cut (`true`) or skips (`false`); without it the producer waits |
/// | `backoff: …` | the consumer: the pauses between its attempts |
///
/// ```
/// use mosaik::{StreamId, declare, unique_id};
///
/// const PRICES: StreamId = unique_id!("prices");
///
/// declare::stream!(
///     /// Prices in cents.
///     pub Prices = u64, PRICES,
///     producer online_when: |c| c.minimum_of(2),
///     max_consumers: 8,
/// );
/// declare::stream!(pub consumer PricesIn = u64, "prices");
///
/// assert_eq!(PricesIn::STREAM_ID, PRICES);
/// ```
pub use crate::__declare_stream as stream;

pub use crate::collection;

/// Declares a named function over existing types, separately from its implementation.
///
/// ```text
/// function!(ATTR* VIS? (handler | caller)? NAME GENERICS? = REQUEST -> RESPONSE (, ID)? (, ENTRY)* ,?)
/// ```
///
/// `NAME` becomes a type without values that is a [`FunctionHandler`](crate::functions::FunctionHandler) and a
/// [`FunctionCaller`](crate::functions::FunctionCaller). With a side in front of the name only that side is
/// declared. A response that is written `Result<T, E>` has an error of the function's own; any other type is all that it
/// returns.
///
/// `ID` is a string literal (hashed at compile time; 64 hexadecimal digits are the id itself) or an expression that
/// converts into a [`FunctionId`](crate::functions::FunctionId); without one it follows from the names of the types,
/// which is good within one build.
///
/// `ENTRY` is `(handler | caller)? KEY: EXPR`:
///
/// | Key | Configures |
/// |---|---|
/// | `require: \|peer\| …` | what a peer must satisfy. The side in front names *who must satisfy it*: `caller require` is checked by the handler. Without one both sides check. Repeatable; all must hold |
/// | `require_ticket: validator` | what the tickets of the side in front must pass, or of both. Repeatable |
/// | `zone: "billing"` | the trust zone that it is in: a name that `network.zones()` knows, or a `TrustZone` |
/// | `online_when: \|c\| …` | when the caller is online |
/// | `timeout: duration` | how long a call takes at most |
/// | `max_concurrent: 8` | how many calls a handler takes at once |
///
/// ```
/// use mosaik::{Network, declare, functions::{FunctionCaller, FunctionHandler}};
///
/// declare::function!(
///     /// A number's square root, if it has one.
///     pub Root = i64 -> Result<f64, String>, "numbers.root",
///     max_concurrent: 8,
/// );
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let here = Network::builder("declared-function").offline().build().await?;
/// # let there = Network::builder("declared-function").offline().build().await?;
/// let _serving = Root::handler(&here, async |number, _| match number {
///     0.. => Ok((number as f64).sqrt()),
///     _ => Err(format!("{number} has none")),
/// })?;
/// assert_eq!(Root::caller(&there).call(9).await?, 3.0);
/// # Ok(())
/// # }
/// ```
pub use crate::__declare_function as function;
