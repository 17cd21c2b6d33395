//! The logic shared by all drivers, whatever their threads, clocks and files: the rules that turn a
//! member's outputs into disk jobs and peer traffic. Only `open` and the workers do I/O, and
//! nothing reads a clock.

pub mod disk;
pub mod node;
pub mod open;
pub mod peers;
pub mod roles;
#[cfg(test)]
mod tests;
pub mod workers;
