//! Timeouts for calls (`Grpc-Timeout`) and for reading request heads.

use std::time::Duration;

use detcd::id::{RequestId, StreamId};
use detcd::member::io::Input;
use detcd::time::Monotonic;

use super::{Exchange, HttpConnection};
use crate::grpc::Status;

/// How long a head may take from its first byte (contract-api.md, section 8.1). As in etcd, bodies
/// and idle connections have no limit.
pub(super) const HEAD_TIMEOUT: Duration = Duration::from_secs(5 * 60);

impl HttpConnection {
    /// When `tick` is due. A call's `deadline` stays set until the next request, so it counts only
    /// during an exchange. A head is read only between exchanges, so at most one of the two runs.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.deadline.filter(|_| self.exchange.is_some()).or(self.head_deadline)
    }

    /// Fails the call or closes the connection if its deadline has passed.
    pub fn tick(&mut self, now: Monotonic, inputs: &mut Vec<Input>) {
        if self.next_deadline().is_none_or(|at| at > now) {
            return;
        }
        if self.head_deadline.take().is_some() {
            self.is_closing = true;
        } else if let Some(Exchange::Stream(..)) = self.exchange {
            inputs.push(Input::StreamClose(StreamId(self.id())));
            self.write_failure(&Status::DEADLINE_EXCEEDED);
            self.end_stream();
        } else {
            // Only gateway calls have a deadline, so the exchange is a unary call.
            inputs.push(Input::Cancel(RequestId(self.id())));
            self.exchange = None;
            self.fail(&Status::DEADLINE_EXCEEDED);
        }
    }
}
