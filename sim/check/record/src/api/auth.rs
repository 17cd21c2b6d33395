//! Requests about users and roles.

use serde::{Deserialize, Serialize};

use crate::blob::Blob;

/// A request about users and roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthCall {
    Enable,
    Disable,
    Status,
    UserAdd { user: String, password: String },
    UserDelete { user: String },
    UserPassword { user: String, password: String },
    UserGrant { user: String, role: String },
    UserRevoke { user: String, role: String },
    RoleAdd { role: String },
    RoleDelete { role: String },
    RoleGrant { role: String, right: Right, key: Blob, range_end: Blob },
    RoleRevoke { role: String, key: Blob, range_end: Blob },
    UserGet { user: String },
    UserList,
    RoleGet { role: String },
    RoleList,
}

impl AuthCall {
    /// Whether the request only reads.
    pub const fn is_read(&self) -> bool {
        use AuthCall::{RoleGet, RoleList, Status, UserGet, UserList};
        matches!(self, Status | UserGet { .. } | UserList | RoleGet { .. } | RoleList)
    }
}

/// What a role grants; fields as in etcd's `Permission`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Permission {
    pub key: Blob,
    pub range_end: Blob,
    pub right: Right,
}

/// What a role may do with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Right {
    Read,
    Write,
    ReadWrite,
}

impl Right {
    /// All variants in the order of their declaration, with their scenario keywords. etcd's names
    /// are these in upper case.
    pub const WORDS: [(&'static str, Right); 3] =
        [("read", Right::Read), ("write", Right::Write), ("readwrite", Right::ReadWrite)];

    /// The scenario keyword.
    pub fn word(self) -> &'static str {
        let (word, _) = Right::WORDS[self as usize];
        word
    }
}
