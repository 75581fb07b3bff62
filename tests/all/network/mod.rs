//! Nodes: how they start, what they are reached by, how they end.

mod addresses;
mod ended;
mod first_hour;
mod identity;
mod lifetime;
mod limits;
mod loss;
mod paused;
mod platforms;
mod short_lived;
mod shutdown;
mod superseded;
mod threads;
mod topology;
