//! Tests of the hub against a fully recorded history: scripts for every rule, and long random runs
//! in which each watcher is compared with that history.

mod conversation;
mod random;
mod rules;
mod scale;
mod tape;

use crate::member::io::{Output, Outputs};

impl Outputs {
    /// Like `drain`, with the items of each broadcast in its place.
    fn drain_items(&mut self) -> impl Iterator<Item = Output> {
        self.drain().flat_map(|output| match output {
            Output::Broadcast(all) => all.into_items().collect(),
            output => vec![output],
        })
    }
}
