//! What `detsim bench`, `detsim bench process` and performance expectations have in common.
//!
//! [`Arrivals`] schedules the requests of an open loop, and [`Latencies`] and [`Requests`] hold
//! their results. [`statistics`] distinguishes real differences from noise, and [`benchmark`]
//! applies that to the runs of several servers or settings. [`alerts`] evaluates etcd's standard
//! alerts. [`disk`] and [`scrapes`] read measurements of real disks and members. [`saturation`] finds the rate that
//! overloads a cluster, and [`resources`] finds the bottleneck. [`comparison`] decides whether figures
//! have regressed, and [`outages`] which election timeout is best. This crate neither runs a cluster
//! nor renders reports.

pub mod alerts;
mod arrivals;
pub mod benchmark;
pub mod comparison;
pub mod disk;
pub mod headroom;
mod latencies;
pub mod outages;
mod recovery;
mod requests;
pub mod resources;
pub mod saturation;
pub mod scrapes;
pub mod statistics;

pub use arrivals::Arrivals;
pub use latencies::{Latencies, NEVER, WHOLE};
pub use requests::{Interval, Measurement, Requests, SERVED_PERCENT_MIN};
