//! The messages of `grpc.health.v1.Health`. As in etcd, only the server as a whole has a status.

use bytes::Bytes;
use detcd::api::Code;
use prost::Message;

use super::call::unreadable;
use super::message::frame;
use super::methods::Method;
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

/// `grpc.health.v1.HealthListResponse`.
#[derive(Clone, PartialEq, Message)]
struct HealthList {
    #[prost(message, repeated, tag = "1")]
    statuses: Vec<HealthEntry>,
}

/// An entry of the map `HealthList::statuses`. Go encodes its key even if it is empty.
#[derive(Clone, PartialEq, Message)]
struct HealthEntry {
    #[prost(string, optional, tag = "1")]
    service: Option<String>,
    #[prost(message, optional, tag = "2")]
    status: Option<HealthResponse>,
}

/// The status `SERVICE_UNKNOWN`.
const SERVICE_UNKNOWN: i32 = 3;

/// The request of a call to the health service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Question {
    /// The status of the server.
    Server,
    /// The status of a named service. A watch waits for the service to appear, which never happens.
    Service,
    /// All statuses.
    List,
}

impl Question {
    /// Reads the request of one of the service's methods. `Check` fails with `NotFound` if the
    /// request names a service.
    pub fn of(method: Method, message: Bytes) -> Result<Question, Status> {
        if let Method::HealthList = method {
            return <()>::decode(message).map(|()| Question::List).map_err(unreadable);
        }
        if HealthRequest::decode(message).map_err(unreadable)?.service.is_empty() {
            Ok(Question::Server)
        } else if let Method::HealthWatch = method {
            Ok(Question::Service)
        } else {
            Err(Status::new(Code::NotFound, "unknown service"))
        }
    }

    /// The response, with its length prefix.
    pub fn answer(self, health: Health) -> Bytes {
        let own = HealthResponse { status: health as i32 };
        match self {
            Question::Server => frame(&own),
            Question::Service => frame(&HealthResponse { status: SERVICE_UNKNOWN }),
            Question::List => frame(&HealthList {
                statuses: vec![HealthEntry { service: Some(String::new()), status: Some(own) }],
            }),
        }
    }
}
