//! The examples on turmoil.

#[cfg(test)]
mod applications;

use detsim_turmoil as library;
use tokio::time;
