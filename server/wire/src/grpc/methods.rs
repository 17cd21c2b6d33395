//! The methods of etcd's services (contract-api.md, section 1.2).

use bytes::Bytes;
use detcd::api::{AuthRequest, AuthResponse, Request, Response, nesting};
use detcd::config::CompatVersion;
use detcd::member::io::{StreamItem, StreamKind, StreamMessage};
use detcd::proto::{etcdserverpb as pb, v3electionpb, v3lockpb};
use prost::{DecodeError, Message};

use super::message::{Framed, frame, frame_in_parts};

/// Why a path names no method, in the words of grpc-go.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownMethod {
    /// The path is not of the form `/service/method`.
    #[error("malformed method name: {0:?}")]
    Malformed(String),
    /// No service has this name.
    #[error("unknown service {0}")]
    Service(String),
    /// The service exists but lacks the method.
    #[error("unknown method {method} for service {service}")]
    Method { method: String, service: String },
}

/// A method with one request and one response.
#[derive(Debug)]
pub struct Unary {
    /// `/package.Service/Method`.
    pub path: &'static str,
    /// Decodes the request.
    pub decode: fn(Bytes) -> Result<Request, DecodeError>,
    /// Decodes the response.
    pub read: fn(Bytes) -> Result<Response, DecodeError>,
}

/// A method that streams requests or responses.
#[derive(Debug)]
pub struct Streaming {
    /// `/package.Service/Method`.
    pub path: &'static str,
    /// The kind of stream to open in the member.
    pub kind: StreamKind,
    /// Server streaming: the client sends a single request, which opens the stream.
    pub has_single_request: bool,
    /// Decodes a request message.
    pub decode: fn(Bytes) -> Result<StreamMessage, DecodeError>,
}

/// The method that a path resolves to.
#[derive(Clone, Copy, Debug)]
pub enum Method {
    /// A unary method served by the member.
    Unary(&'static Unary),
    /// A streaming method served by the member.
    Streaming(&'static Streaming),
    /// `grpc.health.v1.Health/Check`.
    HealthCheck,
    /// `grpc.health.v1.Health/List`.
    HealthList,
    /// `grpc.health.v1.Health/Watch`.
    HealthWatch,
}

impl Method {
    /// Whether either side may send several messages.
    pub(crate) fn is_stream(self) -> bool {
        matches!(self, Method::Streaming(_) | Method::HealthWatch)
    }

    /// The method's path.
    pub fn path(self) -> &'static str {
        match self {
            Method::Unary(method) => method.path,
            Method::Streaming(method) => method.path,
            Method::HealthCheck => "/grpc.health.v1.Health/Check",
            Method::HealthList => "/grpc.health.v1.Health/List",
            Method::HealthWatch => "/grpc.health.v1.Health/Watch",
        }
    }
}

/// An encoded client request and the decoder for its response.
#[derive(Clone, Debug)]
pub struct EncodedRequest {
    /// `/package.Service/Method`.
    pub path: &'static str,
    /// The request, with its length prefix.
    pub message: Bytes,
    /// Decodes the response.
    pub read: fn(Bytes) -> Result<Response, DecodeError>,
}

fn status(answer: pb::StatusResponse) -> Response {
    Response::Status(Box::new(answer))
}

fn authenticated(answer: pb::AuthenticateResponse) -> Response {
    Response::Auth(AuthResponse::Authenticate(answer))
}

/// Handles all auth responses whose only field is the header.
fn header_only(answer: pb::AuthEnableResponse) -> AuthResponse {
    AuthResponse::Done(answer.header)
}

/// The function that decodes a method's messages: `prost`'s, unless another is given.
macro_rules! decoder {
    () => {
        Message::decode
    };
    ($decode:path) => {
        $decode
    };
}

/// A response's decoder. Its variant has the request's name unless a constructor is given.
macro_rules! reader {
    ($request:ident $(=> $decode:path)?) => {
        |bytes| decoder!($($decode)?)(bytes).map(Response::$request)
    };
    ($request:ident $answer:ident) => {
        |bytes| Message::decode(bytes).map($answer)
    };
    (auth: $answer:expr) => {
        |bytes| Message::decode(bytes).map($answer).map(Response::Auth)
    };
}

/// Defines `UNARY` and `encode_request`. A row has the path, the variant of `Request` with its
/// message, and optionally the constructor of the `Response` or the decoder of both messages.
macro_rules! unary {
    ($($path:literal $request:ident($message:ty) $($answer:ident)? $(=> $decode:path)?;)*) => {
        /// Unary methods, the most frequently called first.
        pub const UNARY: &[Unary] = &[$(Unary {
            path: $path,
            decode: |bytes| decoder!($($decode)?)(bytes).map(|it: $message| Request::$request(it)),
            read: reader!($request $($answer)? $(=> $decode)?),
        },)*];

        /// Encodes a request on the client side.
        pub fn encode_request(request: &Request) -> EncodedRequest {
            match request {
                $(Request::$request(message) => EncodedRequest {
                    path: $path,
                    message: frame(message),
                    read: reader!($request $($answer)? $(=> $decode)?),
                },)*
                Request::Auth(request) => encode_auth_request(request),
            }
        }
    };
}

/// Defines `AUTH` and `encode_auth_request`. A row has the method's name, the variant of
/// `AuthRequest`, and the constructor of the `AuthResponse`.
macro_rules! auth {
    ($($method:literal $request:ident $answer:expr;)*) => {
        const AUTH: &[Unary] = &[$(Unary {
            path: concat!("/etcdserverpb.Auth/", $method),
            decode: |bytes| {
                let request = AuthRequest::$request(Message::decode(bytes)?);
                Ok(Request::Auth(Box::new(request)))
            },
            read: reader!(auth: $answer),
        },)*];

        fn encode_auth_request(request: &AuthRequest) -> EncodedRequest {
            match request {
                $(AuthRequest::$request(message) => EncodedRequest {
                    path: concat!("/etcdserverpb.Auth/", $method),
                    message: frame(message),
                    read: reader!(auth: $answer),
                },)*
            }
        }
    };
}

macro_rules! streaming {
    ($($path:literal $kind:ident($message:ty), has_single_request: $single:literal;)*) => {
        &[$(Streaming {
            path: $path,
            kind: StreamKind::$kind,
            has_single_request: $single,
            decode: |bytes| <$message>::decode(bytes).map(StreamMessage::$kind),
        },)*]
    };
}

unary! {
    "/etcdserverpb.KV/Range" Range(pb::RangeRequest);
    "/etcdserverpb.KV/Put" Put(pb::PutRequest);
    "/etcdserverpb.KV/Txn" Txn(pb::TxnRequest) => nesting::decode;
    "/etcdserverpb.KV/DeleteRange" DeleteRange(pb::DeleteRangeRequest);
    "/etcdserverpb.KV/Compact" Compact(pb::CompactionRequest);
    "/etcdserverpb.Lease/LeaseGrant" LeaseGrant(pb::LeaseGrantRequest);
    "/etcdserverpb.Lease/LeaseRevoke" LeaseRevoke(pb::LeaseRevokeRequest);
    "/etcdserverpb.Lease/LeaseTimeToLive" LeaseTimeToLive(pb::LeaseTimeToLiveRequest);
    "/etcdserverpb.Lease/LeaseLeases" LeaseLeases(pb::LeaseLeasesRequest);
    "/etcdserverpb.Auth/Authenticate" Authenticate(pb::AuthenticateRequest) authenticated;
    "/etcdserverpb.Cluster/MemberAdd" MemberAdd(pb::MemberAddRequest);
    "/etcdserverpb.Cluster/MemberRemove" MemberRemove(pb::MemberRemoveRequest);
    "/etcdserverpb.Cluster/MemberUpdate" MemberUpdate(pb::MemberUpdateRequest);
    "/etcdserverpb.Cluster/MemberList" MemberList(pb::MemberListRequest);
    "/etcdserverpb.Cluster/MemberPromote" MemberPromote(pb::MemberPromoteRequest);
    "/etcdserverpb.Maintenance/Alarm" Alarm(pb::AlarmRequest);
    "/etcdserverpb.Maintenance/Status" Status(pb::StatusRequest) status;
    "/etcdserverpb.Maintenance/Defragment" Defragment(pb::DefragmentRequest);
    "/etcdserverpb.Maintenance/Hash" Hash(pb::HashRequest);
    "/etcdserverpb.Maintenance/HashKV" HashKv(pb::HashKvRequest);
    "/etcdserverpb.Maintenance/MoveLeader" MoveLeader(pb::MoveLeaderRequest);
    "/etcdserverpb.Maintenance/Downgrade" Downgrade(pb::DowngradeRequest);
    "/v3lockpb.Lock/Lock" Lock(v3lockpb::LockRequest);
    "/v3lockpb.Lock/Unlock" Unlock(v3lockpb::UnlockRequest);
    "/v3electionpb.Election/Campaign" Campaign(v3electionpb::CampaignRequest);
    "/v3electionpb.Election/Proclaim" Proclaim(v3electionpb::ProclaimRequest);
    "/v3electionpb.Election/Leader" Leader(v3electionpb::LeaderRequest);
    "/v3electionpb.Election/Resign" Resign(v3electionpb::ResignRequest);
}

auth! {
    "AuthEnable" Enable header_only;
    "AuthDisable" Disable header_only;
    "AuthStatus" Status AuthResponse::Status;
    "UserAdd" UserAdd header_only;
    "UserGet" UserGet AuthResponse::UserGet;
    "UserList" UserList AuthResponse::UserList;
    "UserDelete" UserDelete header_only;
    "UserChangePassword" UserChangePassword header_only;
    "UserGrantRole" UserGrantRole header_only;
    "UserRevokeRole" UserRevokeRole header_only;
    "RoleAdd" RoleAdd header_only;
    "RoleGet" RoleGet AuthResponse::RoleGet;
    "RoleList" RoleList AuthResponse::RoleList;
    "RoleDelete" RoleDelete header_only;
    "RoleGrantPermission" RoleGrantPermission header_only;
    "RoleRevokePermission" RoleRevokePermission header_only;
}

const STREAMING: &[Streaming] = streaming! {
    "/etcdserverpb.Watch/Watch" Watch(pb::WatchRequest),
        has_single_request: false;
    "/etcdserverpb.Lease/LeaseKeepAlive" KeepAlive(pb::LeaseKeepAliveRequest),
        has_single_request: false;
    "/etcdserverpb.Maintenance/Snapshot" Snapshot(pb::SnapshotRequest),
        has_single_request: true;
    "/etcdserverpb.KV/RangeStream" Range(pb::RangeRequest),
        has_single_request: true;
    "/v3electionpb.Election/Observe" Observe(v3electionpb::LeaderRequest),
        has_single_request: true;
};

/// Encodes a client's stream message with its length prefix; also returns its method.
pub fn encode_message(message: &StreamMessage) -> (&'static Streaming, Bytes) {
    let (kind, message) = match message {
        StreamMessage::Watch(message) => (StreamKind::Watch, frame(message)),
        StreamMessage::KeepAlive(message) => (StreamKind::KeepAlive, frame(message)),
        StreamMessage::Snapshot(message) => (StreamKind::Snapshot, frame(message)),
        StreamMessage::Range(message) => (StreamKind::Range, frame(message)),
        StreamMessage::Observe(message) => (StreamKind::Observe, frame(message)),
    };
    let method = STREAMING.iter().find(|method| method.kind == kind);
    (method.expect("every kind has a method"), message)
}

/// Decodes a stream response on the client side.
///
/// # Errors
///
/// If the bytes are not a response of this kind of stream.
pub fn read_item(kind: StreamKind, message: Bytes) -> Result<StreamItem, DecodeError> {
    match kind {
        StreamKind::Watch => Message::decode(message).map(StreamItem::Watch),
        StreamKind::KeepAlive => Message::decode(message).map(StreamItem::KeepAlive),
        StreamKind::Snapshot => Message::decode(message).map(StreamItem::Snapshot),
        StreamKind::Range => Message::decode(message).map(StreamItem::Range),
        StreamKind::Observe => Message::decode(message).map(StreamItem::Observe),
    }
}

/// The paths of all methods that an etcd of this version has.
pub fn method_paths(compat: CompatVersion) -> impl Iterator<Item = &'static str> {
    methods(compat).map(Method::path)
}

/// All methods that an etcd of this version has. The unary ones come first, so that a search finds
/// the most frequent ones early.
fn methods(compat: CompatVersion) -> impl Iterator<Item = Method> {
    let is_there = move |method: &&Streaming| {
        method.kind != StreamKind::Range || compat >= CompatVersion::V3_7
    };
    let unary = UNARY.iter().chain(AUTH).map(Method::Unary);
    let streaming = STREAMING.iter().filter(is_there).map(Method::Streaming);
    unary.chain(streaming).chain([Method::HealthCheck, Method::HealthList, Method::HealthWatch])
}

/// Looks up a path among the methods of this etcd version.
///
/// # Errors
///
/// If the path is malformed, or this version lacks the service or the method.
pub fn find_method(path: &str, compat: CompatVersion) -> Result<Method, UnknownMethod> {
    if let Some(method) = methods(compat).find(|method| method.path() == path) {
        return Ok(method);
    }
    let named = path.strip_prefix('/').and_then(|path| path.rsplit_once('/'));
    let Some((service, method)) = named else {
        return Err(UnknownMethod::Malformed(path.to_owned()));
    };
    let prefix = &path[..path.len() - method.len()];
    Err(if method_paths(compat).any(|path| path.starts_with(prefix)) {
        UnknownMethod::Method { method: method.to_owned(), service: service.to_owned() }
    } else {
        UnknownMethod::Service(service.to_owned())
    })
}

/// Encodes a response.
pub(super) fn encode_response(response: Response) -> Framed {
    macro_rules! encode_with_small {
        ($($kind:ident)*) => {
            match response {
                Response::Range(message) => frame_in_parts(message),
                Response::DeleteRange(message) => frame_in_parts(message),
                Response::Txn(message) => frame_in_parts(message),
                Response::LeaseTimeToLive(message) => frame_in_parts(message),
                $(Response::$kind(message) => frame(&message).into(),)*
                Response::Status(message) => frame(&*message).into(),
                Response::Auth(message) => encode_auth_response(&message).into(),
            }
        };
    }
    // These responses hold no list of keys, so each is encoded in one piece.
    encode_with_small! {
        Put Compact LeaseGrant LeaseRevoke LeaseLeases MemberAdd
        MemberRemove MemberUpdate MemberPromote MemberList Alarm Defragment Hash HashKv MoveLeader
        Downgrade Lock Unlock Campaign Proclaim Leader Resign
    }
}

/// A unary response in protobuf's encoding, without the prefix of gRPC.
pub fn response_payload(response: Response) -> Vec<u8> {
    let (_, parts) = encode_response(response).into_payload();
    parts.collect::<Vec<_>>().concat()
}

fn encode_auth_response(response: &AuthResponse) -> Bytes {
    match response {
        // These responses all encode alike: their only field is the header.
        AuthResponse::Done(header) => frame(&pb::AuthEnableResponse { header: *header }),
        AuthResponse::Status(message) => frame(message),
        AuthResponse::Authenticate(message) => frame(message),
        AuthResponse::UserGet(message) => frame(message),
        AuthResponse::UserList(message) => frame(message),
        AuthResponse::RoleGet(message) => frame(message),
        AuthResponse::RoleList(message) => frame(message),
    }
}

/// Encodes a stream response.
pub(crate) fn framed_item(item: StreamItem) -> Framed {
    match item {
        StreamItem::Watch(message) => frame_in_parts(message),
        StreamItem::KeepAlive(message) => frame(&message).into(),
        StreamItem::Range(message) => frame_in_parts(message),
        StreamItem::Snapshot(message) => frame(&message).into(),
        StreamItem::Observe(message) => frame(&message).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_resolve_or_report_the_unknown_service_or_method() {
        let refusal = |path| find_method(path, CompatVersion::V3_6).unwrap_err().to_string();
        assert!(matches!(
            find_method("/etcdserverpb.KV/Put", CompatVersion::V3_6),
            Ok(Method::Unary(_))
        ));
        let newer = find_method("/etcdserverpb.KV/RangeStream", CompatVersion::V3_7);
        assert!(matches!(newer, Ok(Method::Streaming(_))));
        assert_eq!(
            refusal("/etcdserverpb.KV/RangeStream"),
            "unknown method RangeStream for service etcdserverpb.KV"
        );
        assert_eq!(refusal("/no.Such/Method"), "unknown service no.Such");
        assert_eq!(refusal("Put"), "malformed method name: \"Put\"");
    }

    #[test]
    fn paths_are_unique_and_unary_methods_decode_an_empty_message() {
        let all = UNARY.iter().chain(AUTH);
        let mut paths: Vec<&str> = all.clone().map(|method| method.path).collect();
        paths.extend(STREAMING.iter().map(|method| method.path));
        let count = paths.len();
        paths.sort_unstable();
        paths.dedup();
        assert_eq!(paths.len(), count);
        for method in all {
            assert!((method.decode)(Bytes::new()).is_ok(), "{}", method.path);
        }
    }
}
