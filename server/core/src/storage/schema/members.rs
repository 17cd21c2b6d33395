//! Buckets `members` and `members_removed`: the current members, and the IDs that may never rejoin.

use super::bucket::{MEMBERS, MEMBERS_REMOVED};
use super::error::{Problem, SchemaError};
use super::image::DatabaseImage;
use crate::id::MemberId;
use crate::membership::{MemberInfo, json};
use crate::storage::database::BucketChange;

/// A member was added or changed.
pub fn member_saved(member: &MemberInfo) -> BucketChange {
    BucketChange::put(MEMBERS, member.id.to_string(), json::encode_member(member))
}

/// A member was permanently removed.
pub fn member_removed(id: MemberId) -> [BucketChange; 2] {
    [member_deleted(id), BucketChange::put(MEMBERS_REMOVED, id.to_string(), "removed")]
}

/// Deletes a member's row without banning its ID.
pub fn member_deleted(id: MemberId) -> BucketChange {
    BucketChange::delete(MEMBERS, id.to_string())
}

/// Deletes the record that an ID was removed.
pub fn removal_deleted(id: MemberId) -> BucketChange {
    BucketChange::delete(MEMBERS_REMOVED, id.to_string())
}

impl DatabaseImage {
    /// All members, ordered by their IDs as strings.
    pub fn members(&self) -> impl Iterator<Item = Result<MemberInfo, SchemaError>> {
        self.rows(MEMBERS).map(|(key, value)| {
            let invalid_row = |problem| SchemaError::new(MEMBERS, key, problem);
            let id = member_id(MEMBERS, key)?;
            let member = json::decode_member(value)
                .map_err(|error| invalid_row(Problem::Text(error.to_string())))?;
            if member.id != id {
                return Err(invalid_row(Problem::OtherMember(member.id.0)));
            }
            Ok(member)
        })
    }

    /// All removed IDs, ordered as strings.
    pub fn removed_members(&self) -> impl Iterator<Item = Result<MemberId, SchemaError>> {
        self.rows(MEMBERS_REMOVED).map(|(key, _)| member_id(MEMBERS_REMOVED, key))
    }
}

fn member_id(bucket: &'static str, key: &[u8]) -> Result<MemberId, SchemaError> {
    let text = std::str::from_utf8(key).ok();
    let id = text.and_then(|text| u64::from_str_radix(text, 16).ok());
    id.map(MemberId).ok_or_else(|| SchemaError::new(bucket, key, Problem::MemberId))
}
