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
//! | `format.rs` | the way between a client's types and the agreed ones |
//! | `sender.rs` | sends a client's calls, as `worker/proposer.rs` does for a member |
//! | `handle.rs` | [`Client`] |

mod connection;
mod format;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod handle;
pub(super) mod protocol;
mod sender;
mod server;

pub use self::handle::Client;
pub(crate) use self::{
    connection::{ClientConnection, ReadError},
    sender::{ClientHandle, start},
    server::{ClientAccess, serve, serve_queries},
};
