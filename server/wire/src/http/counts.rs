//! Counts JSON gateway calls in the gRPC metrics, as etcd does: its gateway is a gRPC client.

use detcd::api::Code;

use crate::grpc::{CallLog, Framed, Handled, Method};
use crate::tally::Tally;

/// The calls of a connection, for the metrics.
#[derive(Debug, Default)]
pub struct CallCounts {
    /// The method path of the call in progress.
    open: Option<&'static str>,
    pub log: CallLog,
    pub(crate) tally: Tally,
}

impl CallCounts {
    pub(super) fn start(&mut self, method: Method) {
        self.open = Some(method.path());
        self.log.started.push(method.path());
        self.tally.count_call(method.is_stream(), || None);
    }

    /// Counts a request by its size as protobuf.
    pub(super) fn received(&mut self, message: &[u8]) {
        if let Some(method) = self.open {
            let counts = self.tally.entry(method);
            counts.received += 1;
            counts.received_bytes += message.len() as u64;
        }
    }

    pub(super) fn sent(&mut self, message: &Framed) {
        if let Some(method) = self.open {
            self.tally.entry(method).count_sent(1, message.len());
        }
    }

    /// Ends the open call, if there is one.
    pub(super) fn end(&mut self, code: Code) {
        self.log.handled.extend(self.open.take().map(|path| Handled { path, code }));
    }
}
