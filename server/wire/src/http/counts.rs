//! Calls of the gateway count as gRPC calls, because etcd's gateway is a client of its gRPC server.

use detcd::api::Code;

use crate::grpc::Handled;

/// The calls of a connection, for the metrics.
#[derive(Debug, Default)]
pub struct CallCounts {
    open: Option<&'static str>,
    started: Vec<&'static str>,
    handled: Vec<Handled>,
}

impl CallCounts {
    pub(super) fn start(&mut self, method: &'static str) {
        self.open = Some(method);
        self.started.push(method);
    }

    /// Ends the open call, if there is one.
    pub(super) fn end(&mut self, code: Code) {
        self.handled.extend(self.open.take().map(|method| (method, code)));
    }

    /// Calls that began, and those that ended, since this was last asked.
    pub fn take(&mut self) -> (Vec<&'static str>, Vec<Handled>) {
        (std::mem::take(&mut self.started), std::mem::take(&mut self.handled))
    }
}
