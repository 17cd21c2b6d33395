//! Lets another protocol share an HTTP/2 connection with gRPC.

use std::any::Any;
use std::fmt::Debug;

use detcd::member::io::Input;
use detcd::time::Monotonic;

use super::CallLog;
use crate::h2::{self, Event};
use crate::tally::Tally;

/// Serves the streams of a connection that are not gRPC. The only implementation is `Bridge`. The
/// trait exists because the HTTP module depends on this one, so this one cannot name that type.
pub(crate) trait OtherStreams: Any + Debug {
    /// Whether no request is open.
    fn is_empty(&self) -> bool;

    /// The earliest request deadline.
    fn next_deadline(&self) -> Option<Monotonic>;

    /// Handles an event unless it is for the gRPC layer. Returns whether it did.
    fn try_handle(
        &mut self,
        event: &Event,
        frames: &mut h2::Connection,
        now: Monotonic,
        inputs: &mut Vec<Input>,
    ) -> bool;

    /// Sends the available parts of all responses.
    fn flush(
        &mut self,
        frames: &mut h2::Connection,
        events: &mut Vec<Event>,
        inputs: &mut Vec<Input>,
    );

    /// Drops requests whose streams have closed, and collects the call counts of all requests.
    fn sweep(
        &mut self,
        is_open: &dyn Fn(u32) -> bool,
        log: &mut CallLog,
        tally: &mut Tally,
        inputs: &mut Vec<Input>,
    );

    /// Ends the requests whose deadlines have passed.
    fn tick(&mut self, now: Monotonic, inputs: &mut Vec<Input>);
}
