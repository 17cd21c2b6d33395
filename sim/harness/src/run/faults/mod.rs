//! Faults: when they are due, whom they hit, how they are injected and healed, and which are
//! active.

pub(super) mod actions;
pub(super) mod active_faults;
mod damage;
pub(super) mod detached;
mod names;
pub(super) mod nemesis;
mod targets;
