//! The messages of `grpc.health.v1.Health`. As in etcd, only the server as a whole has a status.

use bytes::Bytes;
use detcd::api::Code;
use prost::Message;

use super::call::unreadable;
use super::message::frame;
use super::status::Status;

/// The status of the server, with its number in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// `SERVING`.
    Serving = 1,
    /// `NOT_SERVING`.
    NotServing = 2,
}

/// `grpc.health.v1.HealthCheckRequest`.
#[derive(Clone, PartialEq, Message)]
struct HealthRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// `grpc.health.v1.HealthCheckResponse`.
#[derive(Clone, PartialEq, Message)]
struct HealthResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

impl Health {
    /// The response, with its length prefix.
    pub(super) fn response(self, compresses: bool) -> Bytes {
        frame(&HealthResponse { status: self as i32 }, compresses)
    }
}

/// Refuses a request that names a service.
pub(super) fn check_request(message: Bytes) -> Result<(), Status> {
    if HealthRequest::decode(message).map_err(unreadable)?.service.is_empty() {
        return Ok(());
    }
    Err(Status::new(Code::NotFound, "unknown service"))
}
