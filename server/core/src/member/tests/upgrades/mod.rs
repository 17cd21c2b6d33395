//! Tests of the cluster's version, as it rises and as it is lowered.

mod downgrades;
mod versions;
