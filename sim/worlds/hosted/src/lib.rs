//! A simulated etcd cluster on the hosts of another simulator, beside the user's own code. This is
//! what the crates `detsim-turmoil` and `detsim-madsim` share; `README.md` says how it works.
//!
//! A [`Simulator`] and a scenario make a [`HostedWorld`], which the ordinary runner drives. A
//! [`Test`] does that for many seeds, and gives the application a [`Cluster`].

mod channel;
mod cluster;
mod pipes;
mod relay;
mod simulator;
mod test;
mod world;

pub use channel::{Channel, ChannelOptions};
pub use cluster::{Cluster, InvalidAction};
pub use detsim::record::words::panic_message;
pub use detsim::seed::Draw;
pub use simulator::{HostResult, Runtime, Simulator, run_once};
pub use test::{Failure, Test};
pub use world::HostedWorld;
