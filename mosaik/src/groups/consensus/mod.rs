//! Agreement between members: Raft, the links that carry it, and the decisions on who takes part.

pub(crate) mod autopilot;
pub(crate) mod bonds;
pub(crate) mod formation;
pub(crate) mod grid;
pub(crate) mod pacing;
pub(crate) mod raft;
