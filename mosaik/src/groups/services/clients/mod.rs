//! Clients: nodes that call a group without being members of it.
//!
//! Each member serves a few unlisted functions. A client finds the members by their records, and
//! greets one before it sends anything else, so that both have proved the key.
//!
//! | file | job |
//! |---|---|
//! | `protocol.rs` | the messages |
//! | `server.rs` | a member's side |
//! | `connection.rs` | a client's side: finds the leader, or a member to read from |
//! | `shared_attempt.rs` | one search or probe for all reads that wait |
//! | `format.rs` | the way between a client's types and the agreed ones |
//! | `sender.rs` | sends a client's calls, as `commands/proposer.rs` does for a member |
//! | `read.rs` | encodes a client's reads, and converts their types |
//! | `gather.rs`, `evaluate.rs` | a client's and a member's side of reads that share a request |
//! | `health.rs` | a client's readiness, log lines and metrics |
//! | `poll.rs` | requests that wait for news, on a member or a client |
//! | `relay.rs` | an unconfirmed member's calls to its leader |
//! | `query.rs` | runs a query on a member |

pub(crate) mod connection;
mod evaluate;
mod format;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod gather;
mod greeted;
mod health;
mod history;
mod poll;
pub(crate) mod protocol;
pub(crate) mod query;
mod query_times;
mod read;
mod relay;
mod route;
mod sender;
mod server;
mod shared_attempt;

pub use self::history::GroupHistory;
pub(crate) use self::{
    connection::{ClientConnection, ClientError, MemberContact, ReadError, exchange, malformed},
    gather::{ReadOptions, WeakReads},
    health::{ClientCounts, ClientHealth},
    poll::{Poller, poll_limit, wait_for_news, wait_until_current},
    read::{read_collection, read_query},
    relay::{RelayError, call_leader, relay_responses},
    sender::{ClientHandle, flush, start},
    server::{ClientAccess, execute_as, is_bonded, serve, serve_queries},
};
