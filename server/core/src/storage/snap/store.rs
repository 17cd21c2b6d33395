//! Reads the v2 store in a raft snapshot. etcd up to 3.5 takes its membership from there, and keeps
//! the keys, users and roles of its v2 API beside it.

use std::collections::BTreeMap;

use serde::Deserialize;
use thiserror::Error;

use super::v2_data::{self, V2Data};
use crate::id::MemberId;
use crate::membership::{Downgrade, MemberInfo, Membership, json};
use crate::version::Version;

/// The content of a v2 store. The default is the store before the first log entry.
#[derive(Clone, Debug, Default)]
pub struct V2Store {
    /// The members, the removed IDs and the cluster version. A downgrade is not recorded here.
    pub membership: Membership,
    /// The data that clients of the v2 API have written.
    pub data: V2Data,
}

/// A v2 store that no etcd writes.
#[derive(Debug, Error)]
#[error("invalid v2 store in the raft snapshot: {path}: {problem}")]
pub struct V2StoreError {
    path: String,
    problem: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Store {
    root: DecodedNode,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DecodedNode {
    path: String,
    /// RFC 3339; the year 1 for a permanent node.
    expire_time: String,
    value: String,
    /// `None` for a key.
    children: Option<BTreeMap<String, DecodedNode>>,
}

impl V2Store {
    /// Parses the data of a raft snapshot.
    ///
    /// # Errors
    ///
    /// If the data is not the JSON of a v2 store, or a member or an expiry time in it is malformed.
    pub fn parse(data: &[u8]) -> Result<V2Store, V2StoreError> {
        let Store { root } = serde_json::from_slice(data)
            .map_err(|error| V2StoreError { path: "/".to_owned(), problem: error.to_string() })?;
        let membership = match root.child("0") {
            Some(cluster) => cluster.membership()?,
            None => Membership::default(),
        };
        let mut data = V2Data::default();
        let mut pending = vec![&root];
        while let Some(node) = pending.pop() {
            let expires: jiff::Timestamp = node.expire_time.parse().map_err(node.invalid())?;
            // An `i64` of nanoseconds spans the years 1677 to 2262. A time outside them, such as
            // the year 1 of a permanent node, becomes 0, which is etcd's value for no expiry.
            let expires_ns = v2_data::expiry(i64::try_from(expires.as_nanosecond()).unwrap_or(0));
            let is_directory = node.children.is_some();
            data.add(&node.path, v2_data::V2Node { is_directory, expires_ns });
            pending.extend(node.children());
        }
        Ok(V2Store { membership, data })
    }
}

impl DecodedNode {
    fn child(&self, name: &str) -> Option<&DecodedNode> {
        self.children.as_ref()?.get(name)
    }

    fn children(&self) -> impl Iterator<Item = &DecodedNode> {
        self.children.iter().flat_map(BTreeMap::values)
    }

    /// For `map_err`: turns a problem into an error that names this node.
    fn invalid<E: ToString>(&self) -> impl FnOnce(E) -> V2StoreError {
        |problem| V2StoreError { path: self.path.clone(), problem: problem.to_string() }
    }

    /// Reads the directory `/0`.
    fn membership(&self) -> Result<Membership, V2StoreError> {
        let below = |name| self.child(name).into_iter().flat_map(DecodedNode::children);
        let members: Vec<_> =
            below("members").map(DecodedNode::member).collect::<Result<_, _>>()?;
        let removed: Vec<_> =
            below("removed_members").map(DecodedNode::id).collect::<Result<_, _>>()?;
        let version = match self.child("version") {
            Some(node) => Some(Version::parse(&node.value).map_err(node.invalid())?),
            None => None,
        };
        Ok(Membership::from_parts(members, removed, version, Downgrade::default()))
    }

    /// Reads a member's directory, whose two keys each hold a part of the member's JSON.
    fn member(&self) -> Result<MemberInfo, V2StoreError> {
        let Some(raft) = self.child("raftAttributes") else {
            return Err(self.invalid()("raftAttributes is missing"));
        };
        let MemberInfo { peer_urls, is_learner, .. } = raft.member_part()?;
        // A member has attributes only once it has started and published them.
        let published = match self.child("attributes") {
            Some(attributes) => attributes.member_part()?,
            None => MemberInfo::default(),
        };
        Ok(MemberInfo { id: self.id()?, peer_urls, is_learner, ..published })
    }

    fn member_part(&self) -> Result<MemberInfo, V2StoreError> {
        json::decode_member(self.value.as_bytes()).map_err(self.invalid())
    }

    fn id(&self) -> Result<MemberId, V2StoreError> {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        u64::from_str_radix(name, 16).map(MemberId).map_err(self.invalid())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::snap::MembersImage;

    fn membership() -> Membership {
        let member = |id: u64| MemberInfo {
            id: MemberId(id),
            peer_urls: vec![format!("http://h{id}:1")],
            ..MemberInfo::default()
        };
        let client_urls = vec!["http://h:2".to_owned()];
        let named = MemberInfo { name: "a".to_owned(), client_urls, ..member(0xa) };
        let learner = MemberInfo { is_learner: true, ..member(u64::MAX) };
        let version = Some(Version::new(3, 5, 0));
        Membership::from_parts([named, learner], [MemberId(0xd)], version, Downgrade::default())
    }

    #[test]
    fn what_we_write_reads_back() {
        for membership in [membership(), Membership::default()] {
            let store = V2Store::parse(&MembersImage::of(&membership).to_json()).unwrap();
            assert_eq!(store.membership, membership);
            assert_eq!(store.data.summary(), None);
        }
    }

    #[test]
    fn an_error_names_the_node() {
        let json = String::from_utf8(MembersImage::of(&membership()).to_json().into()).unwrap();
        let error = |from, to| V2Store::parse(json.replace(from, to).as_bytes()).unwrap_err();
        assert_eq!(
            error("3.5.0", "3.5").to_string(),
            "invalid v2 store in the raft snapshot: /0/version: 3.5 is not in dotted-tri format"
        );
        assert_eq!(error("\"raftAttributes\"", "\"other\"").problem, "raftAttributes is missing");
        assert_eq!(error("removed_members/d", "removed_members/x").path, "/0/removed_members/x");
        assert_eq!(error("\"Root\"", "\"Other\"").path, "/");
    }
}
