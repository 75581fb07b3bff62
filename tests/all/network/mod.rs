//! Node startup, addresses and shutdown.

mod addresses;
mod ended;
mod first_hour;
mod identity;
mod lifetime;
mod limits;
mod loss;
mod paused;
mod short_lived;
mod shutdown;
mod superseded;
mod threads;
mod topology;
