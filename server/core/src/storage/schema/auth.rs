//! Buckets `auth`, `authUsers` and `authRoles`: whether authentication is enabled, and the users
//! and roles, keyed by name.

use bytes::Bytes;
use prost::Message;

use super::bucket::{AUTH, AUTH_ROLES, AUTH_USERS};
use super::error::{Problem, SchemaError, decode_number};
use super::image::DatabaseImage;
use crate::proto::authpb::{Role, User};
use crate::storage::database::BucketChange;

const ENABLED: &str = "authEnabled";
const REVISION: &str = "authRevision";

/// Stores whether authentication is enabled. The row is absent until the first change.
pub fn auth_enabled(is_enabled: bool) -> BucketChange {
    BucketChange::put(AUTH, ENABLED, vec![u8::from(is_enabled)])
}

/// Stores the auth revision, which counts changes to users and roles, starting at 1.
pub fn auth_revision(revision: u64) -> BucketChange {
    BucketChange::put(AUTH, REVISION, Bytes::copy_from_slice(&revision.to_be_bytes()))
}

/// The only row of a new member's database.
pub(super) fn first_auth_revision() -> BucketChange {
    auth_revision(1)
}

/// Creates or updates a user.
pub fn user_saved(user: &User) -> BucketChange {
    BucketChange::put(AUTH_USERS, user.name.clone(), user.encode_to_vec())
}

/// Deletes a user.
pub fn user_deleted(name: Bytes) -> BucketChange {
    BucketChange::delete(AUTH_USERS, name)
}

/// Creates or updates a role.
pub fn role_saved(role: &Role) -> BucketChange {
    BucketChange::put(AUTH_ROLES, role.name.clone(), role.encode_to_vec())
}

/// Deletes a role.
pub fn role_deleted(name: Bytes) -> BucketChange {
    BucketChange::delete(AUTH_ROLES, name)
}

impl DatabaseImage {
    /// All users.
    pub fn users(&self) -> impl Iterator<Item = Result<User, SchemaError>> {
        self.messages(AUTH_USERS, "User")
    }

    /// All roles.
    pub fn roles(&self) -> impl Iterator<Item = Result<Role, SchemaError>> {
        self.messages(AUTH_ROLES, "Role")
    }

    fn messages<M: Message + Default>(
        &self,
        bucket: &'static str,
        name: &'static str,
    ) -> impl Iterator<Item = Result<M, SchemaError>> {
        self.rows(bucket).map(move |(key, value)| {
            let unreadable = |_| SchemaError::new(bucket, key, Problem::Message(name));
            // Decoding a slice copies the fields. They would otherwise stay in the mapped file, and
            // change with it.
            M::decode(&value[..]).map_err(unreadable)
        })
    }

    /// Whether authentication is switched on.
    ///
    /// # Errors
    ///
    /// If the row is not one byte long.
    pub fn auth_enabled(&self) -> Result<bool, SchemaError> {
        match self.get(AUTH, ENABLED).map(|value| &value[..]) {
            None => Ok(false),
            // As in etcd, any byte other than 1 means that authentication is off.
            Some([flag]) => Ok(*flag == 1),
            Some(other) => {
                let problem = Problem::Length { expected: 1, found: other.len() };
                Err(SchemaError::new(AUTH, ENABLED.as_bytes(), problem))
            }
        }
    }

    /// The auth revision, or `None` in a database that no member has opened.
    ///
    /// # Errors
    ///
    /// If the row is not an eight-byte number.
    pub fn auth_revision(&self) -> Result<Option<u64>, SchemaError> {
        let value = self.get(AUTH, REVISION);
        value.map(|value| decode_number(AUTH, REVISION.as_bytes(), value)).transpose()
    }
}
