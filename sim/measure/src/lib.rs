//! What `detsim bench`, `detsim bench process` and performance expectations have in common.
//!
//! [`Arrivals`] says when the requests of an open loop are due. [`Latencies`] and [`Requests`] hold
//! what they took. [`statistics`] tells differences from noise, and [`benchmark`] applies that to
//! the runs of several servers or settings. [`alerts`] evaluates etcd's standard alerts, and
//! [`disk`] reads the measurements of real disks. [`saturation`] finds the rate that is too much,
//! and [`resources`] says where the time went. Nothing here runs or renders anything.

pub mod alerts;
mod arrivals;
pub mod benchmark;
pub mod disk;
mod latencies;
mod requests;
pub mod resources;
pub mod saturation;
pub mod statistics;

pub use arrivals::Arrivals;
pub use latencies::{Latencies, NEVER, WHOLE};
pub use requests::{Interval, Measurement, Requests, SERVED_PERCENT_MIN};
