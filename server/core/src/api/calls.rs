//! The unary calls of the client API, as one enum of requests and one of responses.

use crate::proto::etcdserverpb as pb;
use crate::proto::{v3electionpb, v3lockpb};

/// A unary client request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compact(pb::CompactionRequest),
    LeaseGrant(pb::LeaseGrantRequest),
    LeaseRevoke(pb::LeaseRevokeRequest),
    LeaseTimeToLive(pb::LeaseTimeToLiveRequest),
    LeaseLeases(pb::LeaseLeasesRequest),
    MemberAdd(pb::MemberAddRequest),
    MemberRemove(pb::MemberRemoveRequest),
    MemberUpdate(pb::MemberUpdateRequest),
    MemberPromote(pb::MemberPromoteRequest),
    MemberList(pb::MemberListRequest),
    Alarm(pb::AlarmRequest),
    Status(pb::StatusRequest),
    Defragment(pb::DefragmentRequest),
    Hash(pb::HashRequest),
    HashKv(pb::HashKvRequest),
    MoveLeader(pb::MoveLeaderRequest),
    Downgrade(pb::DowngradeRequest),
    Auth(Box<AuthRequest>),
    Authenticate(pb::AuthenticateRequest),
    Lock(v3lockpb::LockRequest),
    Unlock(v3lockpb::UnlockRequest),
    Campaign(v3electionpb::CampaignRequest),
    Proclaim(v3electionpb::ProclaimRequest),
    Leader(v3electionpb::LeaderRequest),
    Resign(v3electionpb::ResignRequest),
}

impl Request {
    /// Whether it belongs to the Lock or the Election service.
    pub fn is_lock_or_election(&self) -> bool {
        matches!(
            self,
            Request::Lock(_)
                | Request::Unlock(_)
                | Request::Campaign(_)
                | Request::Proclaim(_)
                | Request::Leader(_)
                | Request::Resign(_)
        )
    }
}

/// An Auth service request other than `Authenticate`. All go through the log, even reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AuthRequest {
    Enable(pb::AuthEnableRequest),
    Disable(pb::AuthDisableRequest),
    Status(pb::AuthStatusRequest),
    UserAdd(pb::AuthUserAddRequest),
    UserGet(pb::AuthUserGetRequest),
    UserList(pb::AuthUserListRequest),
    UserDelete(pb::AuthUserDeleteRequest),
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    RoleAdd(pb::AuthRoleAddRequest),
    RoleGet(pb::AuthRoleGetRequest),
    RoleList(pb::AuthRoleListRequest),
    RoleDelete(pb::AuthRoleDeleteRequest),
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
}

/// The response to the request of the same name. `Auth` also answers `Authenticate`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    Range(pb::RangeResponse),
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    Compact(pb::CompactionResponse),
    LeaseGrant(pb::LeaseGrantResponse),
    LeaseRevoke(pb::LeaseRevokeResponse),
    LeaseTimeToLive(pb::LeaseTimeToLiveResponse),
    LeaseLeases(pb::LeaseLeasesResponse),
    MemberAdd(pb::MemberAddResponse),
    MemberRemove(pb::MemberRemoveResponse),
    MemberUpdate(pb::MemberUpdateResponse),
    MemberPromote(pb::MemberPromoteResponse),
    MemberList(pb::MemberListResponse),
    Alarm(pb::AlarmResponse),
    Status(Box<pb::StatusResponse>),
    Defragment(pb::DefragmentResponse),
    Hash(pb::HashResponse),
    HashKv(pb::HashKvResponse),
    MoveLeader(pb::MoveLeaderResponse),
    Downgrade(pb::DowngradeResponse),
    Auth(AuthResponse),
    Lock(v3lockpb::LockResponse),
    Unlock(v3lockpb::UnlockResponse),
    Campaign(v3electionpb::CampaignResponse),
    Proclaim(v3electionpb::ProclaimResponse),
    Leader(v3electionpb::LeaderResponse),
    Resign(v3electionpb::ResignResponse),
}

/// A response of the Auth service.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AuthResponse {
    /// Any response that consists only of a header.
    Done(Option<pb::ResponseHeader>),
    Status(pb::AuthStatusResponse),
    Authenticate(pb::AuthenticateResponse),
    UserGet(pb::AuthUserGetResponse),
    UserList(pb::AuthUserListResponse),
    RoleGet(pb::AuthRoleGetResponse),
    RoleList(pb::AuthRoleListResponse),
}

impl AuthResponse {
    /// The response header.
    pub fn header_mut(&mut self) -> &mut Option<pb::ResponseHeader> {
        match self {
            AuthResponse::Done(header) => header,
            AuthResponse::Status(response) => &mut response.header,
            AuthResponse::Authenticate(response) => &mut response.header,
            AuthResponse::UserGet(response) => &mut response.header,
            AuthResponse::UserList(response) => &mut response.header,
            AuthResponse::RoleGet(response) => &mut response.header,
            AuthResponse::RoleList(response) => &mut response.header,
        }
    }
}
