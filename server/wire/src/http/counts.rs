//! Counts JSON gateway calls in the gRPC metrics, as etcd does: its gateway is a gRPC client.

use detcd::api::Code;

use crate::grpc::{Framed, Handled, Method};
use crate::tally::Tally;

/// The calls of a connection, for the metrics.
#[derive(Debug, Default)]
pub struct CallCounts {
    open: Option<&'static str>,
    started: Vec<&'static str>,
    handled: Vec<Handled>,
    pub(crate) tally: Tally,
}

impl CallCounts {
    pub(super) fn start(&mut self, method: Method) {
        self.open = Some(method.path());
        self.started.push(method.path());
        self.tally.call(method.is_stream(), || None);
    }

    /// Counts a request by its size as protobuf.
    pub(super) fn received(&mut self, message: &[u8]) {
        if let Some(method) = self.open {
            let counts = self.tally.of(method);
            counts.received += 1;
            counts.received_bytes += message.len() as u64;
        }
    }

    pub(super) fn sent(&mut self, message: &Framed) {
        if let Some(method) = self.open {
            self.tally.of(method).send(1, message.len());
        }
    }

    /// Ends the open call, if there is one.
    pub(super) fn end(&mut self, code: Code) {
        self.handled.extend(self.open.take().map(|method| (method, code)));
    }

    /// Takes the calls started and the calls finished since the last invocation.
    pub fn take(&mut self) -> (Vec<&'static str>, Vec<Handled>) {
        (std::mem::take(&mut self.started), std::mem::take(&mut self.handled))
    }
}
