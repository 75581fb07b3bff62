//! The parts of a web service that stand between mosaik and [axum] 0.8. The routes stay yours. See the
//! [guide](crate::guide::http).
//!
//! | to | use |
//! |---|---|
//! | return an error of mosaik from a handler | [`Problem`] |
//! | apply a repeated request once | [`IdempotencyKey`] |
//! | send an outbox or a topic to browsers | [`EventFeed`], [`LastEventId`] |
//! | serve until the node has drained | [`serve`] |
//! | answer probes and scrapes | [`health_routes`], [`metrics_route`] |

// A module named `axum` or `http` would make that crate ambiguous after `use mosaik::*`.

mod cache;
mod errors;
mod events;
mod extract;
mod problem;
mod server;

pub use self::{
    events::{EventFeed, EventStream},
    extract::{IdempotencyKey, LastEventId},
    problem::Problem,
    server::{health_routes, metrics_route, serve},
};
