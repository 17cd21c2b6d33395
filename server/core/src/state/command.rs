//! The commands that log entries apply to the replicated state.
//!
//! Every kind of entry is listed once, in `Command`. Commands are encoded as etcd's
//! `InternalRaftRequest`; 3.4 and 3.5 write a few kinds as v2 store requests instead
//! (contract-cluster.md, section 4.9).

use prost::Message as _;
use serde::Deserialize;

use super::nested::DeepTxn;
use crate::api::{AuthRequest, check, nesting};
use crate::auth::Caller;
use crate::exit;
use crate::id::MemberId;
use crate::membership::Downgrade;
use crate::proto::{etcdserverpb as pb, v2pb};
use crate::report::Stop;
use crate::storage::log::{EntryKind, LogEntry};
use crate::version::Version;

/// A change to the replicated state, as recorded in the log.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    /// Only an etcd peer proposes this, so it is never encoded here and has no local client.
    DeepTxn(DeepTxn),
    Compact(pb::CompactionRequest),
    LeaseGrant(pb::LeaseGrantRequest),
    LeaseRevoke(pb::LeaseRevokeRequest),
    LeaseCheckpoint(pb::LeaseCheckpointRequest),
    Alarm(pb::AlarmRequest),
    /// Sets the cluster version. The string is parsed when the command is applied.
    ClusterVersion(String),
    /// A member publishes its name and client URLs.
    Attributes(MemberId, pb::Attributes),
    Downgrade(Downgrade),
    /// etcd's test entry that requires a given version. It has no effect.
    VersionTest(String),
    /// Issues a token to a user whose password has been verified.
    Authenticate(pb::InternalAuthenticateRequest),
    Auth(Box<AuthRequest>),
    /// Reads and other v2 store requests, which are recognized but have no effect.
    NoOp,
    /// A request from a newer etcd version.
    Unknown,
}

/// The decoded payload of a log entry.
#[derive(Debug, PartialEq)]
pub struct Proposal {
    /// The request ID, by which the proposer finds the waiting request.
    pub id: u64,
    /// The identity of the requester.
    pub caller: Caller,
    /// The command to apply.
    pub command: Command,
}

/// An entry that cannot be decoded.
#[derive(Debug, PartialEq, Eq)]
pub struct Unreadable(String);

impl From<Unreadable> for Stop {
    /// A member cannot skip a committed entry.
    fn from(Unreadable(reason): Unreadable) -> Stop {
        exit::panic(reason)
    }
}

impl Proposal {
    /// Decodes an entry's payload.
    ///
    /// # Errors
    ///
    /// If the payload is neither a v3 request with an ID nor a known v2 request.
    pub fn decode(data: &bytes::Bytes) -> Result<Proposal, Unreadable> {
        // Try a v3 request, then one that is nested too deeply for that, then a v2 request.
        let (id, header, command) = match nesting::decode::<pb::InternalRaftRequest>(data.clone()) {
            // The field `v2` has the number of a v2 request's method. A v2 request that is really
            // wrapped in that field is not supported, and is reported as unreadable.
            Ok(request) if request.v2.is_some() => return Proposal::decode_v2(data),
            Ok(mut request) => {
                // Old entries have no header, and carry their ID in the request itself.
                let header = request.header.take().unwrap_or_default();
                let id = if request.id == 0 { header.id } else { request.id };
                (id, header, Command::from_request(request))
            }
            Err(_) => match DeepTxn::decode(data) {
                Some((header, txn)) => (header.id, header, Command::DeepTxn(txn)),
                None => return Proposal::decode_v2(data),
            },
        };
        if id == 0 {
            return Err(Unreadable("applyEntryNormal, could not find a header".to_owned()));
        }
        let caller = Caller { user: header.username, revision: header.auth_revision };
        Ok(Proposal { id, caller, command })
    }

    /// Decodes a v2 store request, as written by 3.4 and 3.5.
    fn decode_v2(data: &bytes::Bytes) -> Result<Proposal, Unreadable> {
        let unreadable = |why: String| Unreadable(format!("unmarshal should never fail ({why})"));
        let request =
            v2pb::Request::decode(data.clone()).map_err(|error| unreadable(error.to_string()))?;
        let path = request.path();
        let member = path
            .strip_prefix("/0/members/")
            .and_then(|rest| rest.strip_suffix("/attributes"))
            .and_then(|hex| u64::from_str_radix(hex, 16).ok());
        let command = match (request.method(), member) {
            ("PUT", Some(id)) => {
                let parsed: Result<V2Attributes, _> = serde_json::from_str(request.val());
                let V2Attributes { name, client_urls } =
                    parsed.map_err(|error| Unreadable(format!("failed to unmarshal: {error}")))?;
                Command::Attributes(MemberId(id), pb::Attributes { name, client_urls })
            }
            ("PUT", None) if path == "/0/version" => {
                Command::ClusterVersion(request.val().to_owned())
            }
            ("SYNC" | "QGET" | "DELETE" | "POST" | "PUT", _) => Command::NoOp,
            (method, _) => return Err(unreadable(format!("unknown method {method:?}"))),
        };
        Ok(Proposal { id: request.id(), caller: Caller::default(), command })
    }

    /// The minimum etcd version that an entry requires; see `Command::min_version`. An unreadable
    /// entry requires none: it stops the member when it is applied.
    pub fn min_version(entry: &LogEntry) -> Option<Version> {
        match entry.kind {
            EntryKind::Normal => Proposal::decode(&entry.data).ok()?.command.min_version(),
            EntryKind::ConfChange => None,
        }
    }

    /// Encodes an entry's payload.
    pub fn encode(self) -> Vec<u8> {
        let Caller { user: username, revision: auth_revision } = self.caller;
        let header = pb::RequestHeader { id: self.id, username, auth_revision };
        let mut request = self.command.into_request();
        request.header = Some(header);
        request.encode_to_vec()
    }
}

impl Command {
    /// The command in a request. A valid request has only one.
    fn from_request(mut request: pb::InternalRaftRequest) -> Command {
        if let Some(set) = request.cluster_version_set {
            Command::ClusterVersion(set.ver)
        } else if let Some(set) = request.cluster_member_attr_set {
            let attributes = set.member_attributes.unwrap_or_default();
            Command::Attributes(MemberId(set.member_id), attributes)
        } else if let Some(set) = request.downgrade_info_set {
            Command::Downgrade(Downgrade { enabled: set.enabled, target: set.ver })
        } else if let Some(alarm) = request.alarm {
            Command::Alarm(alarm)
        } else if let Some(put) = request.put {
            Command::Put(put)
        } else if let Some(delete) = request.delete_range {
            Command::DeleteRange(delete)
        } else if let Some(txn) = request.txn {
            Command::Txn(txn)
        } else if let Some(compaction) = request.compaction {
            Command::Compact(compaction)
        } else if let Some(grant) = request.lease_grant {
            Command::LeaseGrant(grant)
        } else if let Some(revoke) = request.lease_revoke {
            Command::LeaseRevoke(revoke)
        } else if let Some(checkpoint) = request.lease_checkpoint {
            Command::LeaseCheckpoint(checkpoint)
        } else if let Some(test) = request.downgrade_version_test {
            Command::VersionTest(test.ver)
        } else if let Some(login) = request.authenticate {
            Command::Authenticate(*login)
        } else if let Some(auth) = take_auth(&mut request) {
            Command::Auth(Box::new(auth))
        } else if request.range.is_some() {
            Command::NoOp
        } else {
            Command::Unknown
        }
    }

    /// The request without a header. It is empty for the commands that a member never proposes.
    fn into_request(self) -> pb::InternalRaftRequest {
        let mut request = pb::InternalRaftRequest::default();
        match self {
            Command::Put(put) => request.put = Some(put),
            Command::DeleteRange(delete) => request.delete_range = Some(delete),
            Command::Txn(txn) => request.txn = Some(txn),
            Command::Compact(compaction) => request.compaction = Some(compaction),
            Command::LeaseGrant(grant) => request.lease_grant = Some(grant),
            Command::LeaseRevoke(revoke) => request.lease_revoke = Some(revoke),
            Command::LeaseCheckpoint(checkpoint) => request.lease_checkpoint = Some(checkpoint),
            Command::Alarm(alarm) => request.alarm = Some(alarm),
            Command::ClusterVersion(ver) => {
                request.cluster_version_set = Some(pb::ClusterVersionSetRequest { ver });
            }
            Command::Attributes(member, attributes) => {
                request.cluster_member_attr_set = Some(Box::new(pb::ClusterMemberAttrSetRequest {
                    member_id: member.0,
                    member_attributes: Some(attributes),
                }));
            }
            Command::Downgrade(Downgrade { enabled, target }) => {
                request.downgrade_info_set =
                    Some(pb::DowngradeInfoSetRequest { enabled, ver: target });
            }
            Command::VersionTest(ver) => {
                let test = pb::DowngradeVersionTestRequest { ver };
                request.downgrade_version_test = Some(Box::new(test));
            }
            Command::Authenticate(login) => request.authenticate = Some(Box::new(login)),
            Command::Auth(auth) => put_auth(&mut request, *auth),
            Command::DeepTxn(_) | Command::NoOp | Command::Unknown => {}
        }
        request
    }

    /// The command's quota cost; 0 if it needs no space.
    pub fn cost(&self) -> u64 {
        match self {
            Command::Put(put) => check::put_cost(put),
            Command::Txn(txn) => check::txn_cost(txn),
            Command::DeepTxn(txn) => txn.cost(),
            Command::LeaseGrant(_) => check::LEASE_GRANT_COST,
            _ => 0,
        }
    }

    /// The minimum etcd version that the command requires, if newer than the oldest supported one.
    /// A cluster never proposes commands that its version does not support.
    fn min_version(&self) -> Option<Version> {
        let Command::VersionTest(text) = self else { return None };
        // The test entry itself exists since 3.6, whatever version it names.
        let introduced = Version::new(3, 6, 0);
        match Version::parse(text) {
            Ok(named) => Some(named.max(introduced)),
            Err(_) => Some(introduced),
        }
    }
}

/// A member's attributes as encoded in the v2 store.
#[derive(Deserialize)]
struct V2Attributes {
    #[serde(default)]
    name: String,
    #[serde(default, rename = "clientURLs")]
    client_urls: Vec<String>,
}

macro_rules! auth_fields {
    ($($kind:ident $field:ident;)*) => {
        /// Extracts the Auth service request, if there is one.
        fn take_auth(request: &mut pb::InternalRaftRequest) -> Option<AuthRequest> {
            $(if let Some(auth) = request.$field.take() {
                return Some(AuthRequest::$kind(*auth));
            })*
            None
        }

        fn put_auth(request: &mut pb::InternalRaftRequest, auth: AuthRequest) {
            match auth {
                $(AuthRequest::$kind(auth) => request.$field = Some(Box::new(auth)),)*
            }
        }
    };
}

auth_fields! {
    Enable auth_enable;
    Disable auth_disable;
    Status auth_status;
    UserAdd auth_user_add;
    UserGet auth_user_get;
    UserList auth_user_list;
    UserDelete auth_user_delete;
    UserChangePassword auth_user_change_password;
    UserGrantRole auth_user_grant_role;
    UserRevokeRole auth_user_revoke_role;
    RoleAdd auth_role_add;
    RoleGet auth_role_get;
    RoleList auth_role_list;
    RoleDelete auth_role_delete;
    RoleGrantPermission auth_role_grant_permission;
    RoleRevokePermission auth_role_revoke_permission;
}
