//! The examples on madsim.

#[cfg(test)]
mod applications;

use detsim_madsim as library;
use madsim::time;
