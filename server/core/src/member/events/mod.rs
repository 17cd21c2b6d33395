//! Watchers, and the events that changes of keys produce for them. Both the watch hub and the
//! workers that run outside a step make events with this module.

pub(super) mod large;
pub(super) mod range;
pub(super) mod watcher;
