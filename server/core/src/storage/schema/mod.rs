//! etcd's database schema: its buckets, and the encoding and decoding of their rows
//! (contract-cluster.md, section 6.7).
//!
//! A row is written as a `BucketChange` and read from a `DatabaseImage`; both match etcd's
//! encodings byte for byte. For the file format, see `storage::bolt`.

mod alarm;
mod auth;
mod cluster;
mod error;
mod file;
mod hash;
mod image;
mod key;
mod lease;
mod members;
mod meta;
mod migration;
#[cfg(test)]
mod tests;

pub use alarm::{alarm_activated, alarm_deactivated};
pub use auth::{auth_enabled, auth_revision, role_deleted, role_saved, user_deleted, user_saved};
pub use cluster::{cluster_version, downgrade};
pub use error::{Problem, SchemaError};
pub use file::initialize;
pub use hash::{DatabaseHasher, HashScope, hash_file};
pub use image::{DatabaseImage, Rows};
pub use key::{change_recorded, change_removed, placed_rows, removed_rows};
pub use lease::{lease_revoked, lease_saved};
pub use members::{member_deleted, member_removed, member_saved, removal_deleted};
pub use meta::{
    conf_state, consistent, finished_compact_revision, scheduled_compact_revision, storage_version,
};
pub use migration::{UNWRITTEN_VERSION, downgrade_refusal, migration};

/// Names of buckets.
pub mod bucket {
    pub const ALARM: &str = "alarm";
    pub const AUTH: &str = "auth";
    pub const AUTH_ROLES: &str = "authRoles";
    pub const AUTH_USERS: &str = "authUsers";
    pub const CLUSTER: &str = "cluster";
    pub const KEY: &str = "key";
    pub const LEASE: &str = "lease";
    pub const MEMBERS: &str = "members";
    pub const MEMBERS_REMOVED: &str = "members_removed";
    pub const META: &str = "meta";

    /// The buckets of a new database, in order. Even empty buckets contribute to the database hash.
    pub const CREATED: [&str; 10] =
        [ALARM, AUTH, AUTH_ROLES, AUTH_USERS, CLUSTER, KEY, LEASE, MEMBERS, MEMBERS_REMOVED, META];

    /// The buckets of every etcd database that are not among the `present` ones.
    pub fn missing(present: &[bytes::Bytes]) -> Vec<&'static str> {
        CREATED.into_iter().filter(|name| present.iter().all(|other| other != name)).collect()
    }
}
