//! A driver runs a member, in production or in simulation. This module has the logic that all
//! drivers share: it turns a member's outputs into disk jobs and peer traffic. Only `open` and the
//! workers do I/O, and nothing reads a clock.

pub mod disk;
pub mod node;
pub mod open;
pub mod peers;
pub mod roles;
#[cfg(test)]
mod tests;
pub mod turns;
pub mod workers;
