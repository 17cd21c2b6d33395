//! Tests of the hub against a fully recorded history: scripts for every rule, and long random runs
//! in which each watcher is compared with that history.

mod conversation;
mod random;
mod rules;
mod scale;
mod tape;
